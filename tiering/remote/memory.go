package remote

import (
	"container/list"
	"context"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"tidewater/internal/logio"
	"tidewater/internal/objstore"
)

// span holds the adjacent chunks of one request, in memory or being fetched. memory.mu guards its
// fields, except those that never change (keys, cuts, bytes), and body, which does not change from
// the release of done until the last user has left.
type span struct {
	keys  []string // of its chunks
	cuts  []int64  // where each chunk begins in body, and the end of the last
	bytes int64    // counted from the request until the span leaves memory
	body  []byte   // checked; nil while it is fetched, or if that failed
	// buffer is the memory of body, which other spans get when no user is left. The users are the
	// memory itself until it drops the span, and each read that waits for body or refers to it.
	buffer []byte
	users  int
	// done is held during the fetch. Readers wait for it.
	done    *semaphore.Weighted
	waiters int
	// cancel cancels the fetch of a span that is read ahead.
	cancel context.CancelFunc
	// stream is the reader for which the span was read ahead, until it reads it. Until then, no other
	// bytes replace the span.
	stream  *stream
	filling bool          // waits to be written to disk, and stays in memory until then
	place   *list.Element // in memory.order, nil while it is fetched
}

// part returns the bytes of a chunk.
func (s *span) part(i int) []byte { return s.body[s.cuts[i]:s.cuts[i+1]:s.cuts[i+1]] }

// loadedBytes is bytes from the bucket or the disk, and the buffer that contains them.
type loadedBytes struct{ bytes, buffer []byte }

// spanSlot is the place of a chunk in a span.
type spanSlot struct {
	span *span
	i    int
}

// memory holds the chunks that were read last, or will be read next, within a strict budget: a span
// counts before it is fetched. It also tracks the sequential readers and the background work for
// them.
type memory struct {
	alone   bool
	now     func() time.Time
	wake    func(TaskKind)
	buffers buffers

	mu       sync.Mutex
	bytesMax int64
	bytes    int64 // of all spans, those being fetched included
	unread   int64 // of these, the bytes that were read ahead and not yet read
	byKey    map[string]spanSlot
	order    *list.List // of *span with a body, most recently used first
	ahead    *list.List // of *stream for which chunks were read ahead
	hungry   []*stream  // readers for which more has to be read ahead
	fills    []*span    // spans that have to be written to disk
	filling  int64      // bytes of them
}

// MemoryBytes returns the bytes of the chunks in memory, with those that are being fetched.
func (c *Cache) MemoryBytes() int64 {
	c.memory.mu.Lock()
	defer c.memory.mu.Unlock()
	return c.memory.bytes
}

// ResizeMemory replaces CacheConfig.MemoryBytesMax, and evicts at once. Chunks that are being
// fetched or wait for the disk are evicted when that ends. It waits for no I/O.
func (c *Cache) ResizeMemory(bytes int64) {
	m := c.memory
	m.mu.Lock()
	defer m.mu.Unlock()
	m.bytesMax = bytes
	m.buffers.resize(bytes * spareShare / 4)
	// A reader loses what was read ahead only once for each resize. Its next window fits the new
	// size.
	for m.unread > bytes*unreadShare/4 && m.ahead.Len() > 0 {
		m.giveUp(m.ahead.Front().Value.(*stream))
	}
	m.room(0)
}

// unreadShare and fillShare are quarters of the memory. They limit what is read ahead, and what
// waits for the disk. The rest is for chunks that are read now.
const unreadShare, fillShare = 3, 1

func newMemory(cfg CacheConfig) *memory {
	return &memory{
		bytesMax: max(cfg.MemoryBytesMax, 0), alone: cfg.Alone, now: cfg.Now, wake: cfg.Wake,
		byKey: map[string]spanSlot{}, order: list.New(), ahead: list.New(),
		buffers: buffers{bytesMax: cfg.MemoryBytesMax * spareShare / 4},
	}
}

// find returns the place of a chunk, and makes the caller a user of its span. The span is nil if
// memory does not have the chunk. If the span is still being fetched, the caller must call wait.
func (m *memory) find(key string) (at spanSlot, coming bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	at, ok := m.byKey[key]
	if !ok {
		return spanSlot{}, false
	}
	// With a single goroutine, waiting for another caller's fetch would deadlock.
	if at.span.body == nil && m.alone {
		return spanSlot{}, false
	}
	at.span.users++
	if at.span.body == nil {
		// A waiter keeps giveUp from cancelling the fetch. The caller must call wait, which undoes this.
		at.span.waiters++
		return at, true
	}
	m.order.MoveToFront(at.span.place)
	return at, false
}

// wait waits for a span that another caller fetches, and reports whether the fetch succeeded.
func (m *memory) wait(ctx context.Context, at spanSlot) (bool, error) {
	err := at.span.done.Acquire(ctx, 1)
	m.mu.Lock()
	defer m.mu.Unlock()
	at.span.waiters--
	if err != nil {
		if at.span.waiters == 0 && at.span.stream == nil && at.span.cancel != nil {
			at.span.cancel() // its reader is gone, and this was the last caller that waited
		}
		return false, fmt.Errorf("wait for %s: %w: %w", at.span.keys[at.i], objstore.ErrUnavailable, err)
	}
	// done only signals the end of the fetch. Pass it on to the next waiter.
	at.span.done.Release(1)
	return at.span.body != nil, nil
}

// keep ends the fetch of a span from begin, and returns it. If begin has returned nil, keep returns
// a span that is not in memory, and whose only user is the caller.
func (m *memory) keep(s *span, body loadedBytes) *span {
	if s == nil {
		return &span{buffer: body.buffer, users: 1}
	}
	m.finish(s, body)
	return s
}

// leave ends one use of each span.
func (m *memory) leave(spans ...*span) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range spans {
		m.unuse(s)
	}
}

// unuse ends one use of a span. The caller holds the lock.
func (m *memory) unuse(s *span) {
	if s.users--; s.users == 0 {
		m.buffers.put(s.buffer)
		s.buffer, s.body = nil, nil
	}
}

// begin reserves memory for a span that the caller will fetch. It returns nil if there is no
// memory, or if a chunk of the span is in memory or being fetched. The caller must call finish, and
// is a user of the span.
func (m *memory) begin(keys []string, cuts []int64) *span {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.beginFor(nil, keys, cuts)
	if s != nil {
		s.users++
	}
	return s
}

// beginFor is begin for a reader, but does not make the caller a user. The caller holds the lock.
func (m *memory) beginFor(r *stream, keys []string, cuts []int64) *span {
	s := &span{keys: keys, cuts: cuts, bytes: cuts[len(keys)], stream: r, users: 1, done: semaphore.NewWeighted(1)}
	for _, k := range keys {
		if _, there := m.byKey[k]; there {
			return nil
		}
	}
	// room cannot evict spans that were read ahead and are still unread. Limit their share, so that
	// they cannot take all the memory.
	if r != nil && m.unread+s.bytes > m.bytesMax*unreadShare/4 || !m.room(s.bytes) {
		return nil
	}
	// The semaphore is new, so this succeeds. finish releases it.
	s.done.TryAcquire(1)
	m.bytes += s.bytes
	if r != nil {
		m.unread += s.bytes
	}
	for i, k := range keys {
		m.byKey[k] = spanSlot{s, i}
	}
	return s
}

// room makes space by dropping the least recently used spans.
func (m *memory) room(bytes int64) bool {
	for e := m.order.Back(); m.bytes+bytes > m.bytesMax && e != nil; {
		s := e.Value.(*span)
		e = e.Prev()
		// Keep spans that wait for the disk, and those that their reader has not read yet.
		if !s.filling && s.stream == nil {
			m.drop(s)
		}
	}
	return m.bytes+bytes <= m.bytesMax
}

// finish ends the fetch of a span, which takes over the buffer of body. body is nil if it failed.
func (m *memory) finish(s *span, body loadedBytes) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s.cancel = nil
	if s.body, s.buffer = body.bytes, body.buffer; s.body == nil {
		m.drop(s)
	} else {
		s.place = m.order.PushFront(s)
		m.room(0) // the memory may have shrunk during the fetch
	}
	s.done.Release(1)
}

// drop removes a span from memory. The caller holds the lock. Readers that use the span can
// continue.
func (m *memory) drop(s *span) {
	for i, k := range s.keys {
		if m.byKey[k] == (spanSlot{s, i}) {
			delete(m.byKey, k)
		}
	}
	if s.place != nil {
		m.order.Remove(s.place)
		s.place = nil
	}
	m.disown(s)
	m.bytes -= s.bytes
	m.unuse(s)
}

// disown ends the claim of a reader on a span. The caller holds the lock.
func (m *memory) disown(s *span) {
	if s.stream == nil {
		return
	}
	m.unread -= s.bytes
	s.stream.ahead -= s.bytes
	s.stream = nil
}

// has reports whether a chunk is in memory or being fetched.
func (m *memory) has(key string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, ok := m.byKey[key]
	return ok
}

// lease is the spans to which the batches of a read refer. Without a release, their buffers are
// never used again, and the garbage collector frees them.
type lease struct {
	memory *memory
	spans  []*span
	bytes  int // of the chunks that the read has used
}

// passTo lets a result release the spans. A small batch can share its chunk with a large one, so a
// result that is much smaller than its chunks gets a copy instead.
func (l *lease) passTo(res *logio.ReadResult) {
	if len(l.spans) > 0 {
		res.Release = l.release
	}
	if l.bytes > largeChunkBytes {
		res.Shrink(l.bytes)
	}
}

func (l *lease) release() {
	l.memory.leave(l.spans...)
	l.spans = nil
}
