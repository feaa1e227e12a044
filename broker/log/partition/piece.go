package partition

import (
	"fmt"

	"tidewater/broker/log/segment"
	"tidewater/internal/record"
)

// clip cuts a piece from another replica, so that it continues after the position after, and ends
// at to at the latest. Each replica compacts for itself, so its pieces begin and end at other
// entries than those here. But batches that have records are never cut: their ends are ends of
// entries on all replicas. Only holes can be cut.
func clip(one *segment.CompactedRange, after, to segment.Position) (*segment.CompactedRange, error) {
	out := &segment.CompactedRange{First: one.First, Last: one.Last, LastTerm: one.LastTerm, Base: one.Base, Next: one.Next}
	if one.First <= after.Index {
		out.First, out.Base = after.Index+1, after.Next
	}
	if one.Last > to.Index {
		out.Last, out.Next, out.LastTerm = to.Index, to.Next, to.Term
	}
	if out.First > out.Last || out.Base > out.Next || out.Base < one.Base || out.Next > one.Next {
		return nil, fmt.Errorf("%w: entries %d to %d, offsets [%d, %d) do not hold what lies between entry %d, offset %d, and entry %d, offset %d", ErrCorrupt,
			one.First, one.Last, one.Base, one.Next, after.Index, after.Next, to.Index, to.Next)
	}
	term := after.Term
	for _, raw := range one.Batches {
		b := record.Batch(raw)
		if len(b) < record.HeaderBytes {
			return nil, fmt.Errorf("%w: batch of %d bytes", ErrCorrupt, len(b))
		}
		if b.NextOffset() <= out.Base || b.BaseOffset() >= out.Next {
			continue
		}
		if b.BaseOffset() < out.Base || b.NextOffset() > out.Next {
			if !b.Hole() {
				return nil, fmt.Errorf("%w: batch of offsets [%d, %d) does not end where this log does, at %d or %d",
					ErrCorrupt, b.BaseOffset(), b.NextOffset(), out.Base, out.Next)
			}
			b = record.NewHole(max(b.BaseOffset(), out.Base), min(b.NextOffset(), out.Next), b.Epoch())
		}
		term = max(term, uint64(uint32(b.Epoch())))
		out.Batches = append(out.Batches, b)
	}
	if out.LastTerm == 0 {
		out.LastTerm = term // only the term of the last batch is known, which is enough
	}
	return out, nil
}

// compactionBuffer collects what compaction leaves of entries, in pieces that are large enough for
// a write. The zero value is empty.
type compactionBuffer struct {
	piece segment.CompactedRange
	bytes int64
	hole  struct {
		base, next record.Offset // equal if there is no hole
		last       record.Batch  // the header of its last batch
	}
}

// pieceGrowthMax limits how much larger compaction makes a piece, which it must hold in memory. A
// producer can compress each of its batches far better than the broker does.
// grownPieceBytesMax limits what several passes make of a piece.
const (
	pieceGrowthMax     = record.RetainBytesMax
	grownPieceBytesMax = 2 * pieceGrowthMax
)

// addPiece adds what stays of each batch of a piece.
func (r *compactionBuffer) addPiece(one *segment.CompactedRange, stays func(record.Batch) (record.Batch, error)) error {
	before := 0
	for _, b := range one.Batches {
		before += len(b)
	}
	grown, grownMax := 0, min(pieceGrowthMax, max(grownPieceBytesMax-before, 0))
	for _, b := range one.Batches {
		after, err := stays(b)
		if err != nil {
			return err
		}
		if grown += len(after) - len(b); grown > grownMax {
			return fmt.Errorf("the batches from offset %d on grow by more than %d MiB when they are compressed again; produce the current values "+
				"of the keys below offset %d again with another codec, then delete the records below that offset", one.Base, grownMax>>20, one.Next)
		}
		r.add(b, after)
	}
	r.end(one)
	return nil
}

// add adds what is left of batch b, nil for nothing. Removed batches that follow each other become
// one hole, if they have the same leader epoch: clients compare their position with the ends of
// epochs.
func (r *compactionBuffer) add(b, left record.Batch) {
	h := &r.hole
	if left == nil && h.base < h.next && h.last.Epoch() == b.Epoch() && b.NextOffset()-h.base <= record.HoleOffsetsMax {
		h.next, h.last = b.NextOffset(), append(h.last[:0], b[:record.HeaderBytes]...)
		return
	}
	r.fill()
	if left == nil {
		h.base, h.next, h.last = b.BaseOffset(), b.NextOffset(), append(h.last[:0], b[:record.HeaderBytes]...)
		return
	}
	r.put(append([]byte(nil), left...)) // left may share memory with the segment that is being read
}

// fill adds the current hole to the piece.
func (r *compactionBuffer) fill() {
	if h := &r.hole; h.base < h.next {
		r.put(h.last.HoleFrom(h.base))
		h.base = h.next
	}
}

func (r *compactionBuffer) put(b []byte) {
	r.piece.Batches = append(r.piece.Batches, b)
	r.bytes += int64(len(b))
}

// end must be called when all batches of the piece one were added.
func (r *compactionBuffer) end(one *segment.CompactedRange) {
	if r.piece.First == 0 {
		r.piece.First, r.piece.Base = one.First, one.Base
	}
	r.piece.Last, r.piece.LastTerm, r.piece.Next = one.Last, one.LastTerm, one.Next
}

// take returns what was collected, nil if there is nothing, and begins a new piece.
func (r *compactionBuffer) take() *segment.CompactedRange {
	if r.piece.First == 0 {
		return nil
	}
	r.fill()
	one := r.piece
	*r = compactionBuffer{}
	return &one
}
