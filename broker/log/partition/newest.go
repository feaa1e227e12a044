package partition

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// findNewest finds the first record in [log start, end) with the greatest timestamp (KIP-734), on
// this disk and in the bucket.
func (s *search) findNewest(ctx context.Context) (logio.FoundOffset, error) {
	o, end := &s.marks, s.end
	local, err := s.newestLocal(ctx, max(o.LogStart, o.LocalLogStart), end)
	if err != nil {
		return local, fmt.Errorf("%w: find newest record of %s: %w", logio.ErrStorage, s.name, err)
	}
	if s.remote == nil || o.LogStart >= o.LocalLogStart {
		return local, nil
	}
	cold, err := s.remote.FindMax(ctx, o.LogStart, min(end, o.LocalLogStart), local.Timestamp)
	if err != nil {
		return cold, fmt.Errorf("%w: find newest record in the bucket of %s: %w", logio.ErrStorage, s.name, err)
	}
	if cold.Offset >= 0 && cold.Timestamp >= local.Timestamp { // if both are equal, the lower offset
		return cold, nil
	}
	return local, nil
}

// searchRange is a part of the log; none of its records has a timestamp above top.
type searchRange struct {
	base, next record.Offset
	top        int64
	batch      bool // it is one batch of the tail, not a segment
}

// newestLocal is findNewest for segments and memory. It searches their parts by the greatest
// timestamp, until the remaining ones cannot have a newer record.
func (s *search) newestLocal(ctx context.Context, from, end record.Offset) (logio.FoundOffset, error) {
	turn := s.turns.Reserve(ctx, fair.ClientOf(ctx), 1)
	if turn == nil {
		return logio.FoundOffset{Offset: -1}, ctx.Err()
	}
	defer turn.Release()
	// Memory comes first: what is removed from it afterwards is in segments. A search can take long,
	// so it keeps none of these batches.
	var parts []searchRange
	for _, data := range s.inMemory(from, end) {
		if b := record.Batch(data); !b.Control() && b.MaxTimestamp() >= 0 {
			parts = append(parts, searchRange{b.BaseOffset(), b.NextOffset(), b.MaxTimestamp(), true})
		}
	}
	for _, in := range s.segments.Segments() {
		if in.MaxTimestamp >= 0 && in.Next > from && in.Base < end {
			parts = append(parts, searchRange{in.Base, in.Next, in.MaxTimestamp, false})
		}
	}
	slices.SortStableFunc(parts, func(a, b searchRange) int { return cmp.Compare(b.top, a.top) })
	best := logio.FoundOffset{Offset: -1, Timestamp: -1, Epoch: -1}
	for _, part := range parts {
		if part.top < best.Timestamp || part.top == best.Timestamp && part.base > best.Offset {
			continue // nothing in it is newer, or as new and earlier
		}
		one, err := s.newestIn(ctx, part, from, end)
		if err != nil {
			return best, err
		}
		best = newer(best, one)
	}
	return best, nil
}

// newestIn searches one part. In a segment, the index leads to the record. If that record is
// outside [from, end), all of the segment is read.
func (s *search) newestIn(ctx context.Context, part searchRange, from, end record.Offset) (logio.FoundOffset, error) {
	lo, hi := max(part.base, from), min(part.next, end)
	if !part.batch {
		at, _, ok, err := s.segments.Find(ctx, part.top)
		if err != nil {
			return logio.FoundOffset{Offset: -1}, err
		}
		if ok && at >= from && at < end {
			lo, hi = at, at+1
		}
	}
	best := logio.FoundOffset{Offset: -1, Timestamp: -1, Epoch: -1}
	for next := lo; next < hi; {
		g := readState{at: next, limit: end, left: findBytesMax, minOne: true}
		if hi == lo+1 || part.batch {
			g.left = 0 // the one batch
		}
		if err := s.gather(ctx, &g); err != nil {
			return best, err
		}
		if g.at == next {
			break
		}
		one, err := newestOf(ctx, g.batches, lo, hi)
		if err != nil {
			return best, err
		}
		best, next = newer(best, one), g.at
	}
	return best, nil
}

func newestOf(ctx context.Context, raw [][]byte, from, end record.Offset) (logio.FoundOffset, error) {
	batches := make([]record.Batch, len(raw))
	for i, b := range raw {
		batches[i] = b
	}
	at, ms, epoch, err := record.Newest(ctx, batches, from, end)
	return logio.FoundOffset{Offset: at, Timestamp: ms, Epoch: epoch}, err
}

// newer returns the newer of two records, or the first in the log if their timestamps are equal.
func newer(a, b logio.FoundOffset) logio.FoundOffset {
	if b.Timestamp > a.Timestamp || b.Timestamp == a.Timestamp && b.Offset < a.Offset {
		return b
	}
	return a
}
