package partition

import (
	"slices"
	"sync"
	"sync/atomic"

	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/rate"
	"tidewater/internal/limit/shrink"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Budget bounds the memory of all partitions of a broker. It has two limits. pendingMax is for
// bytes that are not in a segment yet, committed or not: above it appends queue, up to a quarter of
// pendingMax in total. Clients share both amounts fairly. Only modest users and the broker's own
// appends may pass pendingMax. cacheMax is for the cache of the newest batches: above
// it the oldest cached batches are evicted, whichever partition owns them. Pending batches take
// room from the cache, so that both together stay below the larger limit. Budget is safe for
// concurrent use.
type Budget struct {
	pendingMax           int64
	batchMax             int64 // see LimitHugeBatches
	decompressionLimiter decompressionLimiter
	endings              atomic.Int64       // ended transactions that partitions remember (openings)
	waiting              *fair.Limit        // bytes of appends in the queues of all partitions
	queued               *fair.Limit        // see shard_queue.go
	shared               *fair.Limit        // shares pendingMax out
	producers            *fair.StorageLimit // see producer_memory.go
	searches             *fair.Capped
	short                func() bool // see LimitHugeBatches
	retained             retainedTotals
	writers              map[fair.Client]*writer

	mu       sync.Mutex
	queues   map[queueKey]*fair.Share   // what the clients hold of waiting
	huge     map[fair.Owner]rate.Bucket // see hugeBatchRate
	pending  int64
	cached   int64
	cacheMax int64
	order    []cachedBatches // oldest first
	gone     int             // how many at the front of order are forgotten
}

// adminShare of pendingMax is for administrators.
const adminShare = 16

// cachedBatches are batches in memory that one WriteSegments has written.
type cachedBatches struct {
	owner *Partition
	next  record.Offset // exclusive end
	bytes int64
}

// queueKey is what one client has in the queue of one partition. It is the connection of
// fair.Limit: a client that waits for one partition can still wait for another.
type queueKey struct {
	owner  *Partition
	client fair.Client
}

// NewBudget returns a budget with limits for pending and cached bytes.
func NewBudget(pendingMax, cacheMax int64) *Budget {
	return &Budget{
		pendingMax: pendingMax, batchMax: pendingMax, cacheMax: cacheMax, decompressionLimiter: newDecompressionLimiter(),
		waiting: fair.New(fair.Config{Max: max(pendingMax/4, 1)}), queues: map[queueKey]*fair.Share{},
		shared: fair.New(fair.Config{Max: pendingMax, Reserve: pendingMax / adminShare}), writers: map[fair.Client]*writer{},
		queued:    fair.New(fair.Config{Max: max(pendingMax/4, queuedBytesMin), Overdraft: true}),
		producers: fair.NewStorageLimit(1 << 50), searches: fair.NewTurns(searchesMax, searchesPerClient), huge: map[fair.Owner]rate.Bucket{},
	}
}

// Use returns the pending and the cached bytes.
func (b *Budget) Use() (pending, cached int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.pending, b.cached
}

// Overfull reports whether the pending bytes exceed their limit.
func (b *Budget) Overfull() bool {
	pending, _ := b.Use()
	return pending > b.pendingMax
}

// unwrittenBatches are the pending batches of a partition, from the oldest to the newest: how many
// bytes in a row are of the same client. Those that another broker's leader sent are of the zero
// client. Budget.mu guards it.
type unwrittenBatches struct {
	runs []run
	// admitted is the client that room admitted last. The next batch is its own if next is true.
	admitted *writer
	next     bool
	// early are bytes that were removed before they were added. Batches enter the log before they are
	// added here, and the partition can be closed in between.
	early int64
}

type run struct {
	of    *writer
	bytes int64
}

// writer is a client with pending batches in any partition.
type writer struct {
	client fair.Client
	share  fair.Share
	refs   int // runs and partitions that name it
}

// writer returns a client's writer, with one more reference. It needs mu.
func (b *Budget) writer(c fair.Client) *writer {
	w := b.writers[c]
	if w == nil {
		w = &writer{client: c}
		b.shared.Join(&w.share, c)
		b.writers[c] = w
	}
	w.refs++
	return w
}

func (b *Budget) unref(w *writer) {
	if w == nil {
		return
	}
	if w.refs--; w.refs == 0 {
		w.share.Leave()
		delete(b.writers, w.client)
	}
}

// room returns errPending if n more pending bytes do not fit, and errShare if only this client may
// not have them: one with many partitions must not take all room while the disk or the followers
// are slow. After nil, the batch that is added next to the partition is the client's.
func (b *Budget) room(owner *Partition, r *logio.AppendRequest, n int64) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	u := &owner.unwritten
	if u.admitted == nil || u.admitted.client != r.Client {
		old := u.admitted
		u.admitted = b.writer(r.Client)
		b.unref(old)
	}
	full := b.pending+n > b.pendingMax
	switch {
	case r.Internal:
		// Entries of other leaders count, too, and may take all of pendingMax while this disk is slower
		// than theirs. The broker's own appends must go on then: coordinators depend on them. They are
		// few, and multiraft.Memory limits them.
	case !full && b.pending <= (b.pendingMax-b.pendingMax/adminShare)/8*7:
		// A client may have seven times what is free. Up to seven eighths of the limit without the
		// reserve, even a client that has everything stays within that, so the shares need not be asked.
	case b.passesUnowned(u.admitted, n):
	case full:
		return errPending
	default:
		if !u.admitted.share.TryTake(n) {
			return errShare
		}
		u.admitted.share.Add(-n)
	}
	u.next = true
	return nil
}

// append adds a pending batch.
func (b *Budget) append(owner *Partition, n int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pending += n
	u := &owner.unwritten
	early := min(u.early, n)
	u.early -= early
	if n -= early; n == 0 {
		return
	}
	var w *writer
	if u.next {
		w = u.admitted
		w.refs++
	} else {
		w = b.writer(fair.Client{})
	}
	u.next = false
	w.share.Add(n)
	if last := len(u.runs) - 1; last >= 0 && u.runs[last].of == w {
		u.runs[last].bytes += n
		w.refs--
	} else {
		u.runs = append(u.runs, run{w, n})
	}
}

// truncate removes the newest pending batches.
func (b *Budget) truncate(owner *Partition, n int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	slices.Reverse(owner.unwritten.runs)
	b.remove(owner, n)
	slices.Reverse(owner.unwritten.runs)
}

// remove removes the oldest pending batches. It needs mu.
func (b *Budget) remove(owner *Partition, n int64) {
	b.pending -= n
	u := &owner.unwritten
	gone := 0
	for ; gone < len(u.runs) && n > 0; gone++ {
		r := &u.runs[gone]
		some := min(n, r.bytes)
		r.of.share.Add(-some)
		n -= some
		if r.bytes -= some; r.bytes > 0 {
			break
		}
		b.unref(r.of)
	}
	u.runs = shrink.Slice(slices.Delete(u.runs, 0, gone))
	u.early += n
}

// waitingBytes is what an append counts while it waits. Even a tiny one keeps its request.
func waitingBytes(r *logio.AppendRequest) int { return max(len(r.Batch), 512) }

// wait reserves memory for a client's append that waits for room in a partition. It returns false
// if too many bytes wait already, or if too many of them are the client's. waited releases the
// memory, and reports the end of the wait to the append's sender.
func (b *Budget) wait(owner *Partition, r *logio.AppendRequest) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	q := queueKey{owner, r.Client}
	share := b.queues[q]
	if share == nil {
		share = new(fair.Share)
		b.waiting.Join(share, r.Client)
	}
	if !share.TryTake(int64(waitingBytes(r))) {
		if share.Used() == 0 {
			share.Leave()
		}
		return false
	}
	b.queues[q] = share
	return true
}

func (b *Budget) waited(owner *Partition, r *logio.AppendRequest) {
	if r.Waits != nil {
		r.Waits(-waitingBytes(r))
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	q := queueKey{owner, r.Client}
	share := b.queues[q]
	share.Add(-int64(waitingBytes(r)))
	if share.Used() == 0 {
		share.Leave()
		delete(b.queues, q)
	}
}

// written moves bytes of owner up to next from pending to cached. If the cache is then too large,
// the oldest batches are removed, whichever partition owns them. extra bytes count only as cached.
func (b *Budget) written(owner *Partition, next record.Offset, bytes, extra int64) {
	b.mu.Lock()
	b.remove(owner, bytes)
	b.cached += bytes + extra
	b.order = append(b.order, cachedBatches{owner, next, bytes + extra})
	b.evictAndUnlock()
}

// ResizeCache sets the limit of the cached bytes, and evicts what exceeds it.
func (b *Budget) ResizeCache(cacheMax int64) {
	b.mu.Lock()
	b.cacheMax = cacheMax
	b.evictAndUnlock()
}

func (b *Budget) evictAndUnlock() {
	room := min(b.cacheMax, max(b.pendingMax, b.cacheMax)-b.pending)
	n := b.gone
	for ; n < len(b.order) && b.cached > room; n++ {
		b.cached -= b.order[n].bytes
	}
	gone := slices.Clone(b.order[b.gone:n])
	b.gone = n
	b.close(len(b.order) / 2)
	b.mu.Unlock()
	// forget locks the partition's mu. Other callers lock mu first and then b.mu, so b.mu must be free
	// here.
	for _, c := range gone {
		c.owner.forget(c.next)
	}
}

// close deletes the removed runs from order if there are more than most. It needs mu.
func (b *Budget) close(most int) {
	if b.gone > most {
		b.order = slices.Delete(b.order, 0, b.gone)
		b.gone = 0
	}
}

// trimmed subtracts what an owner had cached below next.
func (b *Budget) trimmed(owner *Partition, next record.Offset) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.close(0)
	b.order = slices.DeleteFunc(b.order, func(c cachedBatches) bool {
		below := c.owner == owner && c.next <= next
		if below {
			b.cached -= c.bytes
		}
		return below
	})
}

// drop subtracts everything of owner; pending is its part that is in no segment.
func (b *Budget) drop(owner *Partition, pending int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.remove(owner, pending)
	b.unref(owner.unwritten.admitted)
	owner.unwritten.admitted, owner.unwritten.next = nil, false
	b.close(0)
	b.order = slices.DeleteFunc(b.order, func(c cachedBatches) bool {
		if c.owner == owner {
			b.cached -= c.bytes
		}
		return c.owner == owner
	})
}
