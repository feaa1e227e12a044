package remote

import (
	"container/list"
	"slices"
	"time"

	"tidewater/internal/record"
)

// stream is the state of a sequential reader. memory.mu guards its fields.
type stream struct {
	p    *Partition
	next record.Offset // where its next read begins, if it continues
	runs int           // how often it has continued
	// read is the number of bytes read without a jump. The read-ahead window grows with it.
	read    int64
	touched time.Time
	// frontier is the offset at which read-ahead continues.
	frontier record.Offset
	spans    []aheadSpan // in the order of the log
	ahead    int64       // bytes of them
	hungry   bool        // in memory.hungry, or its next span is being chosen
	place    *list.Element
}

// aheadSpan is a span that was read ahead, with the offset after it.
type aheadSpan struct {
	*span
	next record.Offset
}

const (
	// streamsMax is how many readers of a partition are remembered.
	streamsMax = 8
	// After streamIdleMax without a read, a reader counts as gone.
	streamIdleMax = 10 * time.Second
	// aheadParts is the least number of requests for the window of a reader. They overlap.
	aheadParts = 4
	// partChunksMax limits one of these requests. A cloud store sends under 100 MB/s for each, and the
	// reader waits for its last byte.
	partChunksMax = 3
)

// window returns how many bytes are read ahead for a reader: twice as many as it has read, but no
// more than twice Config.AheadMax chunks, or an equal part of the memory. For a reader of less than
// half a chunk it is 0.
func (s *stream) window() int64 {
	m := s.p.cfg.Cache.memory
	equal := m.bytesMax * unreadShare / 4 / int64(max(m.ahead.Len(), 1))
	most := min(2*int64(s.p.cfg.AheadMax)*s.p.cfg.ChunkBytes, max(equal, s.p.cfg.ChunkBytes))
	if w := 2 * s.read; w >= s.p.cfg.ChunkBytes {
		return min(w, most)
	}
	return 0
}

// part returns how many bytes one read-ahead request fetches.
func (s *stream) part() int64 {
	return min(max(s.window()/aheadParts, s.p.cfg.ChunkBytes), partChunksMax*s.p.cfg.ChunkBytes)
}

// seen returns the reader that stopped at o, or a new one. The caller owns the stream until it
// calls stopped.
func (p *Partition) seen(o record.Offset) *stream {
	m := p.cfg.Cache.memory
	m.mu.Lock()
	defer m.mu.Unlock()
	for i, s := range p.streams {
		if s.next == o {
			// Take the stream off the list, so that a concurrent read of the same offset gets its own.
			p.streams = slices.Delete(p.streams, i, i+1)
			s.runs++
			// A consumer of many partitions returns to each one rarely. Sweep would drop what is read ahead.
			if m.wake != nil && m.now().Sub(s.touched) >= streamIdleMax {
				s.runs = 0
			}
			return s
		}
	}
	return &stream{p: p, next: o}
}

// stopped records that a reader stopped at o, after it got this many bytes, in a chunk that ends
// before end. After an error, read-ahead pauses until the reader gets data again. If there are too
// many readers, stopped drops the one that was idle for longest.
func (p *Partition) stopped(s *stream, o, end record.Offset, bytes int, trouble error) {
	m := p.cfg.Cache.memory
	m.mu.Lock()
	defer m.mu.Unlock()
	s.next, s.frontier = o, max(s.frontier, end)
	s.read += int64(bytes)
	if trouble != nil {
		s.read = 0
	}
	if m.now != nil {
		s.touched = m.now()
	}
	// The reader has passed these spans. They become evictable and leave its window.
	for len(s.spans) > 0 && s.spans[0].next <= o {
		m.disown(s.spans[0].span)
		s.spans = s.spans[1:]
	}
	if len(s.spans) == 0 && s.place != nil {
		m.ahead.Remove(s.place)
		s.place = nil
	}
	if len(p.streams) == streamsMax {
		m.giveUp(p.streams[0])
		p.streams = slices.Delete(p.streams, 0, 1)
	}
	p.streams = append(p.streams, s)
	// A single read does not show that the reader is sequential. Read ahead from the second on.
	if s.runs > 0 {
		m.feed(s)
	}
}

// feed queues a reader for read-ahead if its window has space for another request. The caller holds
// the lock.
func (m *memory) feed(s *stream) {
	if m.wake == nil || s.hungry || s.window() == 0 || s.window()-s.ahead < s.part() {
		return
	}
	s.hungry = true
	m.hungry = append(m.hungry, s)
	m.wake(Ahead)
}

// giveUp drops everything that was read ahead for a reader. It cancels its requests, unless another
// reader waits for them. The caller holds the lock.
func (m *memory) giveUp(s *stream) {
	for _, one := range s.spans {
		if one.stream == nil {
			continue
		}
		m.disown(one.span)
		switch {
		case one.place == nil && one.waiters == 0 && one.cancel != nil:
			// Still being fetched, and no reader waits. finish releases the memory.
			one.cancel()
		case one.place != nil && !one.filling:
			m.drop(one.span)
		case one.place != nil:
			// The span must stay until it is on the disk. Make it the first to be evicted after that.
			m.order.MoveToBack(one.place)
		}
	}
	if s.place != nil {
		m.ahead.Remove(s.place)
		s.place = nil
	}
	s.spans, s.read, s.frontier = nil, 0, 0
}

// Sweep forgets readers that have not returned for streamIdleMax, and frees buffers that no read
// needs. Call it every few seconds.
func (c *Cache) Sweep() {
	m := c.memory
	m.buffers.sweep()
	if m.now == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	now := m.now()
	for e := m.ahead.Front(); e != nil; {
		s := e.Value.(*stream)
		e = e.Next()
		if now.Sub(s.touched) >= streamIdleMax {
			m.giveUp(s)
		}
	}
}
