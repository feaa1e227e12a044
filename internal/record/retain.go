package record

import (
	"encoding/binary"
	"fmt"
	"math"
)

// RetainBytesMax is the largest decompressed body that Retain can always rewrite.
const RetainBytesMax = 4 * PromptBytes

// Retain returns the batch with only the records that keep accepts, for compaction. Each record
// keeps its offset, timestamp and bytes. The header keeps the base offset, last offset and producer
// fields, so offsets have no gap and the producer's sequence is preserved. If all records are kept,
// the result is b itself; if none is, only a header. r is a Reader that the caller can reuse.
// keep gets the records as Reader.Records yields them. A result far larger than b is ErrLarge.
func (b Batch) Retain(r *Reader, keep func(*Record) bool) (Batch, error) {
	return b.retain(r, b.BaseOffset(), keep)
}

// retain is Retain for a result that begins at base. keep must refuse the records below it.
func (b Batch) retain(r *Reader, base Offset, keep func(*Record) bool) (Batch, error) {
	defer r.borrow(b)()
	if r.err != nil {
		return nil, r.err
	}
	var body []byte
	if b.Codec() != None {
		body = r.body[:0] // the kept records move down, over those that were read already
	}
	count, newest := int32(0), int64(-1)
	for {
		rest := r.body
		if !r.Next() {
			break
		}
		if one := r.Record(); keep(one) {
			if raw := rest[:len(rest)-len(r.body)]; base == b.BaseOffset() {
				body = append(body, raw...)
			} else {
				body = appendWithDelta(body, raw, int64(one.Offset-base))
			}
			newest = max(newest, one.Timestamp)
			count++
		}
	}
	if r.Err() != nil {
		return nil, r.Err()
	}
	if count == b.RecordCount() && base == b.BaseOffset() {
		return b, nil
	}
	// A producer with a larger window can compress 200 MiB that this encoder cannot.
	if len(body) > RetainBytesMax && b.Codec() != None {
		if _, fits := estimateCompressed(body, b.Codec(), len(b)+4*PromptBytes); !fits {
			return nil, fmt.Errorf("batch at offset %d: %w: it would grow by more than %d bytes", b.BaseOffset(), ErrLarge, 4*PromptBytes)
		}
	}
	return b.with(base, body, count, newest)
}

// with returns the batch with other records, fewer than it had; newest is their
// greatest timestamp.
func (b Batch) with(base Offset, body []byte, count int32, newest int64) (Batch, error) {
	out := make(Batch, HeaderBytes, min(HeaderBytes+len(body), len(b)))
	copy(out, b[:HeaderBytes])
	out.SetBaseOffset(base)
	binary.BigEndian.PutUint32(out[23:], uint32(b.LastOffset()-base))
	if b.ProducerEpoch() == gapsAtSource { // the new gaps are not
		binary.BigEndian.PutUint16(out[51:], math.MaxUint16)
	}
	if count == 0 {
		// No codec reads an empty body.
		binary.BigEndian.PutUint16(out[21:], b.attributes()&^attrCodec)
	} else {
		packed, err := Compress(out, body, b.Codec())
		if err != nil {
			return nil, fmt.Errorf("batch at offset %d: %w", b.BaseOffset(), err)
		}
		out = packed
		if !b.LogAppendTime() && newest >= 0 { // retention would delete a batch without a time at once
			binary.BigEndian.PutUint64(out[35:], uint64(newest))
		}
	}
	binary.BigEndian.PutUint32(out[8:], uint32(len(out)-lengthEnd))
	binary.BigEndian.PutUint32(out[57:], uint32(count))
	out.SetCRC()
	return out, nil
}

// Committed returns a copy of a transactional batch that is not transactional any
// more, for one whose transaction was committed long ago.
func (b Batch) Committed() Batch {
	out := append(Batch(nil), b...)
	binary.BigEndian.PutUint16(out[21:], b.attributes()&^attrTransactional)
	out.SetCRC()
	return out
}

// HoleOffsetsMax is how many offsets one hole can stand for.
const HoleOffsetsMax = math.MaxInt32

// NewHole makes a batch without records and without a producer. It stands for
// offsets [base, next), at least one, whose records compaction has removed, so
// that the batches of a log follow each other without a gap.
func NewHole(base, next Offset, epoch LeaderEpoch) Batch {
	out := make(Batch, HeaderBytes)
	out.SetBaseOffset(base)
	binary.BigEndian.PutUint32(out[8:], HeaderBytes-lengthEnd)
	out.SetEpoch(epoch)
	out[16] = 2
	binary.BigEndian.PutUint32(out[23:], uint32(next-base-1))
	for _, at := range []int{27, 35, 43} { // timestamps and producer id
		binary.BigEndian.PutUint64(out[at:], math.MaxUint64)
	}
	binary.BigEndian.PutUint16(out[51:], math.MaxUint16)
	binary.BigEndian.PutUint32(out[53:], math.MaxUint32)
	out.SetCRC()
	return out
}

// Hole reports whether the batch says nothing but that its offsets are used.
func (b Batch) Hole() bool { return b.RecordCount() == 0 && b.ProducerID() < 0 }
