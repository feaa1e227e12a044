package coldread

import (
	"context"
	"sort"
	"sync/atomic"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/loop"
	"tidewater/internal/record"
)

const (
	// idleMax is how long a result waits for its client, and pressedIdleMax how long while the
	// memory is short.
	idleMax        = 30 * time.Second
	pressedIdleMax = 500 * time.Millisecond
)

// read is one read of a partition, and then its result.
type read struct {
	request  Request
	bytesMax int
	cancel   context.CancelFunc
	reserved int64 // of Reader.memory; it belongs to the read's goroutine until done

	done   bool
	result logio.ReadResult
	err    error
	used   time.Time   // when the read ended, or a part was served
	users  *batchUsers // nil until done
}

// batchUsers counts the Reader and the answers that refer to the batches of a read. It is no part
// of read, so that a slowly sent answer does not keep a deleted log in memory.
type batchUsers struct {
	count atomic.Int32
	free  func() // may be nil
}

// run reads, and then watches the result until it is dropped.
func (r *Reader) run(ctx context.Context, one *read, need int64) {
	if one.reserved == 0 {
		r.await(ctx, one, need)
	}
	res, err := r.load(ctx, one)
	// The log announces only large chunks, so the result can still exceed the reservation. It must not
	// wait for memory while it holds the batches.
	if size := res.Size(); !r.tryGrow(one, size) {
		if res.Drop(); r.grow(ctx, one, size) {
			res, err = r.load(ctx, one)
		}
	}
	r.finish(one, res, err)
	loop.Wake(r.wake)
	for loop.Sleep(ctx, pressedIdleMax) == nil {
		r.expire(one)
	}
}

func (r *Reader) load(ctx context.Context, one *read) (logio.ReadResult, error) {
	if err := ctx.Err(); err != nil {
		return logio.ReadResult{}, err
	}
	q := &one.request
	res, err := q.Log.Read(ctx, logio.ReadRequest{Offset: q.Offset, Isolation: q.Isolation, Follower: q.Follower, CurrentEpoch: -1,
		BytesMax: one.bytesMax, MinOne: true, Bucket: logio.WholeChunks,
		Reserve: func(ctx context.Context, bytes int) bool { return r.tryGrow(one, bytes) || r.grow(ctx, one, bytes) }})
	if err != nil {
		res.Drop()
	}
	return res, err
}

// tryGrow raises the reservation of a read to at least bytes, if that needs no wait.
func (r *Reader) tryGrow(one *read, bytes int) bool {
	extra := int64(bytes) - one.reserved
	if extra <= 0 {
		return true
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.largest = bytes // later reads reserve as much from their start
	if !r.memory.TryTake(extra) {
		return false
	}
	one.reserved += extra
	return true
}

// grow waits for a reservation of so many bytes. If another read of the connection waits already,
// it drops this one, which the next Fetch starts again.
func (r *Reader) grow(ctx context.Context, one *read, bytes int) bool {
	r.mu.Lock()
	second := r.waiting
	if r.waiting = true; second && r.reads[one.request.ID] == one {
		r.drop(one)
	}
	r.mu.Unlock()
	if second {
		return false
	}
	r.memory.Add(-one.reserved) // two reads must not wait for each other
	r.await(ctx, one, int64(bytes))
	return one.reserved > 0
}

// await waits for the whole reservation of a read. The caller has set r.waiting.
func (r *Reader) await(ctx context.Context, one *read, bytes int64) {
	one.reserved, _ = r.memory.Take(ctx, bytes, bytes)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.waiting = false
}

// finish stores the result of a read, and corrects its reservation.
func (r *Reader) finish(one *read, res logio.ReadResult, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	one.done, one.result, one.err, one.used = true, res, err, time.Now()
	one.users = &batchUsers{free: res.Release}
	one.users.count.Store(1)
	if r.reads[one.request.ID] != one {
		r.free(one)
		return
	}
	size := max(res.Size(), ReadBytes)
	r.largest -= max(r.largest-size, 0) / 8
	r.memory.Add(int64(size) - one.reserved)
	one.reserved = int64(size)
}

// expire drops a result for which the client has not come in time.
func (r *Reader) expire(one *read) {
	r.mu.Lock()
	defer r.mu.Unlock()
	idle := time.Since(one.used)
	if r.reads[one.request.ID] == one && (idle >= idleMax || idle >= pressedIdleMax && (r.memory.Blocks() || r.mustYield())) {
		r.drop(one)
		r.starved = true
	}
}

// release ends one use of the batches.
func (u *batchUsers) release() {
	if u.count.Add(-1) == 0 && u.free != nil {
		u.free()
	}
}

// end returns the offset after the result, 0 if that has no batches.
func (one *read) end() record.Offset {
	if n := len(one.result.Batches); n > 0 {
		return record.Batch(one.result.Batches[n-1]).NextOffset()
	}
	return 0
}

// answers reports whether the read has, or will have, the first batch for q.
func (one *read) answers(q *Request) bool {
	began := &one.request
	// In another leader epoch, the log may have other records at the same offsets.
	if began.Log != q.Log || began.Offsets.Epoch != q.Offsets.Epoch || began.Isolation != q.Isolation {
		return false
	}
	return q.Offset == began.Offset || began.Offset < q.Offset && q.Offset < one.end()
}

// slice returns the part of the result that q selects.
func (one *read) slice(q *Request) logio.ReadResult {
	res := logio.ReadResult{Offsets: q.Offsets}
	all := one.result.Batches
	all = all[sort.Search(len(all), func(i int) bool { return record.Batch(all[i]).NextOffset() > q.Offset }):]
	size, next := 0, q.Offset
	for i, b := range all {
		end := record.Batch(b).NextOffset()
		if end > q.Offsets.End(q.Isolation) || size+len(b) > q.BytesMax && !(q.MinOne && i == 0) {
			break
		}
		res.Batches, size, next = all[:i+1:i+1], size+len(b), end
	}
	if size == 0 {
		return res
	}
	// A consumer skips a producer's records until it sees the abort marker. So a transaction whose
	// marker was in an earlier part must not be listed: it would hide committed records.
	for _, t := range one.result.Aborted {
		if t.LastOffset >= q.Offset && t.FirstOffset < next {
			res.Aborted = append(res.Aborted, t)
		}
	}
	// The metrics count the part for the source of most of the result.
	most := 0
	for source, n := range one.result.Bytes {
		if n > one.result.Bytes[most] {
			most = source
		}
	}
	res.Bytes[most] = int64(size)
	one.users.count.Add(1)
	res.Release = one.users.release
	res.Shrink(int(one.reserved)) // the answer can outlast the reservation
	return res
}
