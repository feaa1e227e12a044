package logio

import "encoding/binary"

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
	if len(b) < 16 {
		return TieredSize{}, false
	}
	s := TieredSize{BucketBytes: int64(binary.BigEndian.Uint64(b)), WaitingBytes: int64(binary.BigEndian.Uint64(b[8:]))}
	if len(b) >= 24 { // older builds end before it
		s.TailBytes = int64(binary.BigEndian.Uint64(b[16:]))
	}
	return s, true
}
