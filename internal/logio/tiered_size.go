package logio

import (
	"encoding/binary"

	"tidewater/internal/wire"
)

// TieredSizeTag is a tagged field of DescribeLogDirs, whose own fields only have local sizes. A
// client that sets the tag in its request gets a TieredSize under the same tag in each tiered
// partition that the broker leads. Kafka's tags count up from 0, so they never reach it.
const TieredSizeTag = 10000

// TieredSize says how much of a tiered partition is in the bucket, in bytes of batches.
type TieredSize struct {
	// BucketBytes are in segments in the bucket; -1 until the leader has read the manifest.
	BucketBytes int64
	// WaitingBytes are in no segment of the bucket yet.
	WaitingBytes int64
	// TailBytes is the part of WaitingBytes that tail objects have, so that a restore finds it.
	TailBytes int64
}

// StoredBytes returns what a restore finds in the bucket, in segments and in tail objects.
// Commands, console and metrics all show this figure.
func (s TieredSize) StoredBytes() int64 { return max(s.BucketBytes, 0) + s.TailBytes }

// MissingBytes returns what only the brokers have.
func (s TieredSize) MissingBytes() int64 { return s.WaitingBytes - s.TailBytes }

// Encode returns the value of TieredSizeTag: the three numbers, big-endian, in 8 bytes each.
func (s TieredSize) Encode() []byte {
	var b []byte
	for _, n := range []int64{s.BucketBytes, s.WaitingBytes, s.TailBytes} {
		b = binary.BigEndian.AppendUint64(b, uint64(n))
	}
	return b
}

// DecodeTieredSize reads the result of Encode, and returns false if b is too short. It ignores
// further bytes, so that a later build can add fields.
func DecodeTieredSize(b []byte) (TieredSize, bool) {
	r := wire.NewReader(b)
	s := TieredSize{BucketBytes: r.Int64(), WaitingBytes: r.Int64(), TailBytes: r.Int64()}
	return s, r.Err() == nil
}
