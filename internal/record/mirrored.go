package record

import "encoding/binary"

// A batch that a cluster link has copied has no producer id, so clients ignore the other two fields
// of the producer:
//
//	base sequence    the batch's leader epoch at the source, or -1
//	producer epoch   gapsAtSource if the batch had offsets without a record when it arrived, or -1
const gapsAtSource = -2

// Mirrored returns a copy of a source's batch that belongs to no producer and no transaction.
func (b Batch) Mirrored() Batch {
	out := append(Batch(nil), b...)
	binary.BigEndian.PutUint16(out[21:], b.attributes()&^attrTransactional)
	from := NoProducer
	if from.Sequence = max(int32(b.Epoch()), -1); b.HasGaps() {
		from.Epoch = gapsAtSource
	}
	out.setProducer(from)
	out.SetCRC()
	return out
}

// NewMirroredHole returns a hole for offsets at which a source has no committed record. The source
// had passed them in its leader epoch source, at the time ms. Both may be -1.
func NewMirroredHole(base, next Offset, source LeaderEpoch, ms int64) Batch {
	out := NewHole(base, next, source)
	binary.BigEndian.PutUint64(out[27:], uint64(ms)) // searches and retention use the other timestamp
	return out.Mirrored()
}

// SourceEpoch returns the leader epoch that a mirrored batch had at its source, or -1.
func (b Batch) SourceEpoch() LeaderEpoch { return LeaderEpoch(max(b.BaseSequence(), -1)) }

// HasGaps reports whether some offsets of the batch have no record.
func (b Batch) HasGaps() bool { return b.RecordCount() <= b.LastOffsetDelta() }

// Compacted reports whether the batch has lost records, other than at the source of a link.
func (b Batch) Compacted() bool { return b.HasGaps() && b.ProducerEpoch() != gapsAtSource }

// HoleFrom returns the hole that compaction leaves for the offsets from base to the end of b. It
// needs only the header. The source epoch stays, because a link continues with it.
func (b Batch) HoleFrom(base Offset) Batch {
	out := NewHole(base, b.NextOffset(), b.Epoch())
	if b.ProducerID() < 0 && b.SourceEpoch() >= 0 {
		out.setProducer(Producer{ID: -1, Epoch: -1, Sequence: b.BaseSequence()})
		out.SetCRC()
	}
	return out
}

func (b Batch) setProducer(p Producer) {
	binary.BigEndian.PutUint64(b[43:], uint64(p.ID))
	binary.BigEndian.PutUint16(b[51:], uint16(p.Epoch))
	binary.BigEndian.PutUint32(b[53:], uint32(p.Sequence))
}

// From returns the part of the batch that begins at base, which is one of its offsets. The records
// keep their offsets and timestamps. The errors are those of Retain.
func (b Batch) From(r *Reader, base Offset) (Batch, error) {
	return b.retain(r, base, func(one *Record) bool { return one.Offset >= base })
}

// appendWithDelta is AppendWithValue for a smaller offset delta. The record does not grow, so raw
// may follow body in the same array.
func appendWithDelta(body, raw []byte, delta int64) []byte {
	c := cursor{b: raw}
	c.varint() // length
	fields := c.b
	c.take(1)  // attributes
	c.varint() // timestamp delta
	before := fields[:len(fields)-len(c.b)]
	c.varint()
	var encoded [binary.MaxVarintLen64]byte
	size := len(before) + binary.PutVarint(encoded[:], delta) + len(c.b)
	body = append(binary.AppendVarint(body, int64(size)), before...)
	return append(binary.AppendVarint(body, delta), c.b...)
}
