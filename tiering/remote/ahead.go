package remote

import (
	"context"
	"fmt"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// TaskKind is a kind of background work.
type TaskKind int

const (
	// Ahead reads ahead for one reader.
	Ahead TaskKind = iota
	// Fill writes the chunks of one request to the disk.
	Fill
	// TaskKindCount is the number of kinds.
	TaskKindCount
)

// Do does one piece of work. It returns false if there was none. It reports no errors: a reader
// that needs the bytes reads from the bucket itself, and gets the error there.
func (c *Cache) Do(ctx context.Context, w TaskKind) bool {
	if w == Fill {
		return c.fillOne()
	}
	m := c.memory
	m.mu.Lock()
	if len(m.hungry) == 0 {
		m.mu.Unlock()
		return false
	}
	s := m.hungry[0]
	m.hungry[0] = nil
	m.hungry = m.hungry[1:]
	from, part, scan := s.frontier, s.part(), m.scans(s)
	if s.window() == 0 { // the reader is gone
		s.hungry = false
		m.mu.Unlock()
		return true
	}
	// choose may read from the bucket, so it runs without the lock. s.hungry stays set meanwhile, which
	// keeps feed from queuing the stream a second time.
	m.mu.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r, err := s.p.choose(ctx, from, part)
	if r == nil || err != nil {
		m.mu.Lock()
		s.hungry = false // until its next read
		m.mu.Unlock()
		return true
	}
	if one := m.start(s, from, r, cancel); one != nil {
		s.p.bring(ctx, one, r, scan)
	}
	return true
}

// chunkRange is a range of chunks [c, end) of an entry.
type chunkRange struct {
	e      *manifest.Entry
	x      *index
	c, end int
	onDisk bool // a single chunk that the disk cache has
}

// next returns the offset after the stretch.
func (r *chunkRange) next() record.Offset { return chunkEnd(r.e, r.x, r.end-1) }

// keys and cuts describe the stretch in the form of a span.
func (r *chunkRange) keys() (keys []string, cuts []int64) {
	from, to := r.x.span(r.c)
	for i := r.c; i < r.end; i++ {
		var lo int64
		lo, to = r.x.span(i)
		keys, cuts = append(keys, chunkKey(r.e, r.x, i)), append(cuts, lo-from)
	}
	return keys, append(cuts, to-from)
}

// choose returns what to read ahead: about bytesMax from an offset on, nil if there is nothing. It
// may read an index and a manifest page from the bucket.
func (p *Partition) choose(ctx context.Context, from record.Offset, bytesMax int64) (*chunkRange, error) {
	list := p.Manifest()
	c := p.cfg.Cache
	for list != nil && from < list.End {
		e, ok, err := p.entryAt(ctx, list, from)
		if err != nil || !ok {
			return nil, err
		}
		x, err := p.indexOf(ctx, &e)
		if err != nil {
			return nil, err
		}
		r := &chunkRange{e: &e, x: x, c: x.chunkOf(max(from, e.Base))}
		// Skip chunks that are in memory or already being fetched.
		for r.c < len(x.chunks) && c.memory.has(chunkKey(&e, x, r.c)) {
			r.c++
		}
		if r.c == len(x.chunks) {
			from = e.Next()
			continue
		}
		// A chunk on the disk is loaded by itself. A request to the bucket covers adjacent chunks, up to
		// bytesMax or the first chunk that is already cached.
		r.end = r.c + 1
		if r.onDisk = c.has(chunkKey(&e, x, r.c)); r.onDisk {
			return r, nil
		}
		lo, _ := x.span(r.c)
		for ; r.end < len(x.chunks); r.end++ {
			key := chunkKey(&e, x, r.end)
			if _, hi := x.span(r.end); hi-lo > bytesMax || c.memory.has(key) || c.has(key) {
				break
			}
		}
		return r, nil
	}
	return nil, nil
}

// start reserves memory for a chosen stretch. It returns nil if the reservation fails, or if the
// reader has moved or is gone.
func (m *memory) start(s *stream, from record.Offset, r *chunkRange, cancel context.CancelFunc) *span {
	keys, cuts := r.keys()
	m.mu.Lock()
	defer m.mu.Unlock()
	s.hungry = false
	// The lock was released during choose, so the stretch may be out of date.
	if s.frontier != from || s.window() == 0 {
		m.feed(s) // its reader has moved
		return nil
	}
	one := m.beginFor(s, keys, cuts)
	if one == nil {
		return nil
	}
	one.cancel = cancel
	s.frontier = r.next()
	s.spans = append(s.spans, aheadSpan{one, s.frontier})
	s.ahead += one.bytes
	if s.place == nil {
		s.place = m.ahead.PushBack(s)
	}
	// Queue the stream again before this fetch begins, so that its requests overlap.
	m.feed(s)
	return one
}

// bring fetches a span ahead of its reader, which may be a scan.
func (p *Partition) bring(ctx context.Context, one *span, r *chunkRange, scan bool) {
	c := p.cfg.Cache
	if r.onDisk {
		if body, ok := c.get(one.keys[0], r.x, r.c); ok {
			c.memory.finish(one, body)
			return
		}
		// The chunk was evicted or is damaged. Fetch it from the bucket.
	}
	body, err := p.fetchChunks(ctx, r)
	if err != nil {
		c.memory.failed(one)
		return
	}
	c.memory.finish(one, body)
	if scan && c.skip(one.keys) {
		return
	}
	// Unlike demand, do not write to the disk here if the queue is full. The span then stays in memory
	// only.
	c.queue(one)
}

// failed removes a span that could not be fetched. Reading ahead continues after the next
// successful read of the reader.
func (m *memory) failed(one *span) {
	m.mu.Lock()
	if s := one.stream; s != nil {
		// read = 0 closes the window, so feed does not retry against a failing bucket.
		s.read, s.frontier = 0, 0
	}
	m.mu.Unlock()
	m.finish(one, loadedBytes{})
}

// fetchChunks fetches a stretch from the bucket, and checks it.
func (p *Partition) fetchChunks(ctx context.Context, r *chunkRange) (loadedBytes, error) {
	from, _ := r.x.span(r.c)
	_, to := r.x.span(r.end - 1)
	cache := p.cfg.Cache
	// Cap the weight: a request larger than the whole limit could never acquire the semaphore.
	weight := min(to-from, cache.cfg.FetchBytesMax)
	if err := cache.fetches.Acquire(ctx, weight); err != nil {
		return loadedBytes{}, fmt.Errorf("wait to read %s: %w: %w", r.e.Key, objstore.ErrUnavailable, err)
	}
	defer cache.fetches.Release(weight)
	cache.fetchBytes.Add(weight)
	defer cache.fetchBytes.Add(-weight)
	// Take the buffer only now, so that the limit covers it: any number of reads may be waiting.
	body := cache.memory.buffers.take(to - from)
	if err := p.fetchInto(ctx, r, body); err != nil {
		cache.memory.buffers.put(body)
		return loadedBytes{}, err
	}
	// The disk cache writes whole blocks. Keep the bytes of the buffer's last use out of its file.
	clear(wholeBlocks(body)[len(body):])
	return loadedBytes{body, body}, nil
}

// fetchInto fills body with the bytes of a stretch, and checks them.
func (p *Partition) fetchInto(ctx context.Context, r *chunkRange, body []byte) error {
	from, _ := r.x.span(r.c)
	lo, _ := r.x.blockRange(r.c)
	_, hi := r.x.blockRange(r.end - 1)
	check := blockVerifier{x: r.x, lo: lo, hi: hi, next: lo, body: body}
	n, err := objstore.GetInto(ctx, p.cfg.Store, r.e.Key, r.e.Position+from, body, check.arrived)
	if err != nil {
		return err
	}
	if err := check.finish(n); err != nil {
		return fmt.Errorf("read %s at %d: %w", r.e.Key, r.e.Position+from, err)
	}
	return nil
}
