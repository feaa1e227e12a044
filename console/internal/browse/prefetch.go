package browse

import (
	"cmp"
	"context"
	"math"
	"slices"
)

const (
	// prefetchPartitionsMax limits one call of Log.FetchMany, and prefetchBytesMax all results that
	// wait for their turn.
	prefetchPartitionsMax = 64
	prefetchBytesMax      = 16 << 20
)

// prefetched is the result of a fetch before its partition's turn. It may have no batches.
type prefetched struct {
	FetchResult
	offset int64
}

// prefetch fetches the next window of p together with those of the partitions whose turns follow.
// The broker then reads them from the bucket at the same time.
func (r *pageReader) prefetch(ctx context.Context, p *partition) {
	// With Skip, the next offset of a partition is not known before its turn.
	if r.Skip != nil || !r.prefetches(p) {
		return
	}
	var next []*partition
	room := prefetchBytesMax
	for _, other := range r.order {
		if r.prefetches(other) {
			next = append(next, other)
		} else if other.ahead != nil {
			room -= max(len(other.ahead.Batches), int(other.fetchBytes))
		}
	}
	slices.SortStableFunc(next, func(a, b *partition) int { return cmp.Compare(a.rank, b.rank) })
	var wanted []Position
	for _, other := range next[:min(len(next), prefetchPartitionsMax)] {
		if room -= int(other.fetchBytes); room >= 0 {
			wanted = append(wanted, Position{other.id, other.windowStart(r.Backward), other.fetchBytes})
		}
	}
	if len(wanted) < 2 {
		return
	}
	for i, got := range r.log.FetchMany(ctx, wanted) {
		r.parts[wanted[i].Partition].ahead = &prefetched{got, wanted[i].Offset}
	}
}

// prefetches reports whether the next window of a partition will probably be read. A page needs the
// first window of each partition, and a search needs all of them.
func (r *pageReader) prefetches(p *partition) bool {
	return p.ahead == nil && r.open(p) && (p.rank == math.MinInt64 || r.Match != nil) && p.windowStart(r.Backward) < p.stable
}
