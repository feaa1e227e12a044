package coldread

import (
	"context"
	"slices"
	"sync"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

const (
	// ReadBytes is the least memory that a read reserves. Even a small result keeps a whole chunk of
	// tiering/remote in memory.
	ReadBytes = 1 << 20
	// readBytesMax limits one read, apart from its last chunk.
	readBytesMax = 8 << 20
	// readsMax limits the reads of a connection. At 50 ms each, they deliver over 1 GB/s.
	readsMax = 64
)

// Log is a partition whose older records are in the bucket. Its values must be comparable.
type Log interface {
	Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error)
}

// Request is a read that its log has just answered with ReadResult.Cold.
type Request struct {
	logio.ReadRequest
	ID  record.PartitionID
	Log Log
	// Offsets are those of that answer.
	Offsets logio.Offsets
	// PartitionBytes is how much the client accepts from the partition if the answer has room.
	PartitionBytes int
}

// Reader has the reads of one connection. Its methods have one caller at a time.
type Reader struct {
	memory  *fair.Share
	wake    chan<- struct{}
	running sync.WaitGroup

	queued  []Request          // since the last Start
	last    record.PartitionID // of the read that started last
	pending bool               // since the last Start, Read has found a read that still runs
	active  bool               // the present Fetch has asked for one of the reads

	mu      sync.Mutex // guards what follows, and the fields of each read that change
	reads   map[record.PartitionID]*read
	largest int  // the size of the last result that exceeded its reservation; it decays
	waiting bool // a read waits for memory. Its goroutine is in no pool, so no second one may.
	starved bool
}

// New returns a Reader that reserves from memory. It sends to wake, a channel of size one, when a
// read ends.
func New(memory *fair.Share, wake chan<- struct{}) *Reader {
	return &Reader{memory: memory, wake: wake, reads: map[record.PartitionID]*read{}}
}

// Read returns the batches for q, or the error of their read. If the result is Cold, the caller
// calls Start, and asks again after a wake. The batches stay valid until the result's Release, and
// Read returns them again until Served is called.
//
// The caller can keep the batches for longer than their read has its reservation. So Read calls
// q.Reserve for a first batch above q.BytesMax. It waits only in that case.
func (r *Reader) Read(ctx context.Context, q Request) (logio.ReadResult, error) {
	res, err := r.ready(q)
	size := res.Size()
	if size <= q.BytesMax || q.Reserve == nil {
		return res, err
	}
	if res.Drop(); !q.Reserve(ctx, size) {
		return res, nil
	}
	if r.Has(q.ID) {
		return r.ready(q)
	}
	// The result has expired during the wait, and so could each later one. The caller has the memory
	// now, so it reads the batch itself.
	q.Bucket = logio.WaitForBucket
	return q.Log.Read(ctx, q.ReadRequest)
}

// ready is Read without a reservation.
func (r *Reader) ready(q Request) (logio.ReadResult, error) {
	q.Reserve = nil // a read outlasts its request, and must not keep it
	r.mu.Lock()
	defer r.mu.Unlock()
	one := r.reads[q.ID]
	if one != nil && !one.answers(&q) {
		r.drop(one)
		one = nil
	}
	switch {
	case one == nil:
		r.queued = append(r.queued, q)
	case !one.done:
		r.active, r.pending = true, true
	case len(one.result.Batches) == 0:
		// The read has failed, or a read replica still looks for the end of a transaction.
		r.drop(one)
		return logio.ReadResult{Offsets: q.Offsets}, one.err
	default:
		r.active = true
		return one.slice(&q), nil
	}
	return logio.ReadResult{Offsets: q.Offsets, Cold: true}, nil
}

// Has reports whether a partition has a read or a result.
func (r *Reader) Has(id record.PartitionID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.reads[id] != nil
}

// Starved reports, once, that a read was dropped before the client came back for it. The Fetch must
// then wait for its read. Otherwise a client that asks rarely and never waits would get nothing.
func (r *Reader) Starved() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	starved := r.starved
	r.starved = false
	return starved
}

// Served records that the client gets the records of a partition below next. With readAhead, the
// next Start may read the records that follow.
func (r *Reader) Served(id record.PartitionID, next record.Offset, readAhead bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	one := r.reads[id]
	if one == nil || !one.done {
		return
	}
	scarce := r.mustYield()
	if one.used = time.Now(); next < one.end() && !scarce {
		return
	}
	r.drop(one)
	if q := one.request; readAhead && !scarce && next < min(q.Offsets.LocalLogStart, q.Offsets.End(q.Isolation)) {
		q.Offset = next
		r.queued = append(r.queued, q)
	}
}

// mustYield reports whether the connection should keep no result for later. The last quarter of the
// memory is for reads that a Fetch waits for, and the clients that hold most make room for them.
func (r *Reader) mustYield() bool {
	limit := r.memory.Limit()
	return limit.Used() > limit.Max()/4*3 && r.memory.Excessive()
}

// Start begins the reads that Read and Served have queued, until the connection has reserved about
// window bytes, and forgets the others. The reads end with ctx. Start reports whether a wake will
// follow for a partition that was Cold since the last call.
func (r *Reader) Start(ctx context.Context, window int) (pending bool) {
	queued := r.queued
	pending, r.pending, r.queued = r.pending, false, nil // an idle connection must not keep a long list
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(queued) == 0 || r.active && r.full(window) {
		return pending
	}
	if r.full(window) && len(r.reads) > 0 {
		// The client has paused or given up all partitions that have reads.
		r.dropAll()
		r.starved = true
	}
	each := min(max(window/(len(queued)+len(r.reads)), ReadBytes), readBytesMax)
	for _, q := range inTurn(queued, r.last) {
		if r.reads[q.ID] != nil {
			continue // it was queued twice
		}
		one := &read{request: *q, bytesMax: min(q.PartitionBytes, each)}
		need := int64(max(one.bytesMax, ReadBytes, r.largest))
		// The first read takes its turn among the clients, and waits for it in its goroutine.
		if !r.full(window) && r.memory.TryTake(need) {
			one.reserved = need
		} else if r.active || r.waiting {
			return pending || r.waiting
		} else {
			r.waiting = true
		}
		reading, cancel := context.WithCancel(ctx)
		one.cancel, r.reads[q.ID] = cancel, one
		r.last, r.active, pending = q.ID, true, true
		r.running.Go(func() { r.run(reading, one, need) })
	}
	return pending
}

// inTurn orders requests by partition, beginning after last. The order of a Fetch would not do: a
// client without a session may always send the same one.
func inTurn(queued []Request, last record.PartitionID) []*Request {
	order := make([]*Request, len(queued))
	for i := range queued {
		order[i] = &queued[i]
	}
	slices.SortFunc(order, func(a, b *Request) int { return a.ID.Compare(b.ID) })
	first := max(slices.IndexFunc(order, func(q *Request) bool { return q.ID.Compare(last) > 0 }), 0)
	return slices.Concat(order[first:], order[:first])
}

// full reports whether the connection may start no further read.
func (r *Reader) full(window int) bool {
	return len(r.reads) >= readsMax || r.memory.Used() >= int64(window) || r.memory.Over(r.memory.Limit().Max()/2)
}

// EndFetch ends the calls for one Fetch. Its reads go on.
func (r *Reader) EndFetch() { r.queued, r.pending, r.active = nil, false, false }

// Close cancels all reads, waits for them, and releases their memory.
func (r *Reader) Close() {
	r.mu.Lock()
	r.dropAll()
	r.mu.Unlock()
	r.running.Wait()
}

func (r *Reader) dropAll() {
	for _, one := range r.reads { // the order does not matter
		r.drop(one)
	}
}

// drop forgets a read. One that still runs keeps its memory until it ends. The caller holds mu.
func (r *Reader) drop(one *read) {
	delete(r.reads, one.request.ID)
	one.cancel()
	if one.done {
		r.free(one)
	}
}

func (r *Reader) free(one *read) {
	r.memory.Add(-one.reserved)
	one.users.release()
}
