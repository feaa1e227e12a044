package record

import (
	"cmp"
	"context"
	"slices"
)

// Newest returns the first record with the greatest timestamp among those of
// [from, end) in batches, which are whole and in offset order: its offset, its
// timestamp (milliseconds since the Unix epoch) and its batch's epoch, all -1
// if there is none. Control records do not count.
//
// It decodes the batch whose header claims the greatest timestamp, and others
// only where that one has no such record inside the bounds. The error is that of ctx.
func Newest(ctx context.Context, batches []Batch, from, end Offset) (at Offset, ms int64, epoch LeaderEpoch, _ error) {
	var look []Batch
	for _, b := range batches {
		if !b.Control() && b.MaxTimestamp() >= 0 && b.NextOffset() > from && b.BaseOffset() < end {
			look = append(look, b)
		}
	}
	slices.SortStableFunc(look, func(a, b Batch) int { return cmp.Compare(b.MaxTimestamp(), a.MaxTimestamp()) })
	at, ms, epoch = -1, -1, -1
	var r Reader
	for _, b := range look {
		if claim := b.MaxTimestamp(); claim < ms || claim == ms && b.BaseOffset() > at {
			continue // nothing in it is newer, or as new and earlier
		}
		o, t := newestOf(ctx, &r, b, from, end)
		if t > ms || t == ms && o < at {
			at, ms, epoch = o, t, b.Epoch()
		}
	}
	return at, ms, epoch, ctx.Err()
}

// newestOf is Newest for one batch.
func newestOf(ctx context.Context, r *Reader, b Batch, from, end Offset) (at Offset, ms int64) {
	at, ms = -1, -1
	for one := range r.Heads(ctx, b) {
		if one.Offset >= from && one.Offset < end && one.Timestamp > ms {
			at, ms = one.Offset, one.Timestamp
		}
	}
	return at, ms
}
