package partition

import (
	"maps"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/rate"
	"tidewater/internal/logio"
)

const (
	// A user is modest while it has at most one part in modestShare of the pending bytes' limit.
	modestShare = 32
	// Uploads, searches and followers copy a batch whole, in no pool. That matters from this size on.
	hugeBatchBytes = 4 << 20
)

// hugeBatchRate limits the bytes of a user's huge batches while memory is short.
var hugeBatchRate = rate.Limit{PerSecond: 8 << 20}

// LimitHugeBatches sets the largest batch of a client, and what reports that the broker's memory is
// short. Call it before the first partition opens. short must not block.
func (b *Budget) LimitHugeBatches(bytesMax int64, short func() bool) {
	b.batchMax, b.short = min(bytesMax, b.pendingMax), short
}

// batchBytesMax returns the limit for an append. A link cannot send smaller batches than its source
// has. But one above pendingMax would never find room, and be sent again for ever.
func (b *Budget) batchBytesMax(r *logio.AppendRequest) int64 {
	if r.Mirrored {
		return b.pendingMax
	}
	return b.batchMax
}

// admitLarge returns errShare if a batch that has room must still wait, because its client writes
// much. pairCrowded is from Group.PairCrowded.
func (b *Budget) admitLarge(r *logio.AppendRequest, pairCrowded bool, now func() time.Time) error {
	n := int64(len(r.Batch))
	paced := b.paces(r)
	if r.Internal || !pairCrowded && !paced {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	w := b.writer(r.Client)
	defer b.unref(w)
	if pairCrowded && !b.modest(w, n) || paced && b.huge[r.Client.Owner()].Debt(now()) > 0 {
		return errShare
	}
	return nil
}

// modest reports whether a writer's user is still modest with n more bytes.
func (b *Budget) modest(w *writer, n int64) bool {
	return w.share.OwnerUsed()+n <= b.pendingMax/modestShare
}

// passesUnowned reports whether a modest user has room for n bytes, if those of coordinators and of
// other leaders do not count. A hostile user can cause these. The sum may then exceed pendingMax by
// a quarter, which multiraft.Memory still has. It needs mu.
func (b *Budget) passesUnowned(w *writer, n int64) bool {
	unowned, sum := b.writers[fair.Client{}], b.pending+n
	return unowned != nil && sum <= b.pendingMax/4*5 && sum-unowned.share.Used() <= b.pendingMax-b.pendingMax/adminShare && b.modest(w, n)
}

func (b *Budget) paces(r *logio.AppendRequest) bool {
	return len(r.Batch) > hugeBatchBytes && !r.Internal && b.short != nil && b.short()
}

// countHuge counts a batch that was appended toward hugeBatchRate.
func (b *Budget) countHuge(r *logio.AppendRequest, now func() time.Time) {
	if !b.paces(r) {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	maps.DeleteFunc(b.huge, func(_ fair.Owner, old rate.Bucket) bool { return old.Debt(now()) == 0 })
	bucket := b.huge[r.Client.Owner()]
	bucket.Take(now(), float64(len(r.Batch)), hugeBatchRate)
	b.huge[r.Client.Owner()] = bucket
}
