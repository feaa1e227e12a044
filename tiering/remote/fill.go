package remote

import "slices"

const (
	// scanChunks is how many chunks a reader must read without a jump to count as a scan.
	scanChunks = 64
	// skippedMin and skippedMax bound how many skipped chunks are remembered. Between them, it is as
	// many as the disk cache can hold.
	skippedMin, skippedMax = 1 << 10, 32 << 10
)

// scans reports whether a reader has continued for long, and no other reader of the partition is
// behind it. The caller holds the lock.
func (m *memory) scans(s *stream) bool {
	if s.read < scanChunks*s.p.cfg.ChunkBytes {
		return false
	}
	now := m.now()
	return !slices.ContainsFunc(s.p.streams, func(other *stream) bool {
		return other.next < s.next && now.Sub(other.touched) < streamIdleMax
	})
}

// skip reports whether chunks that were read ahead for a scan stay off the disk. They do unless one
// of them was skipped before. Most scans are the only reader of their bytes. Writing these would
// cost a fifth of the CPU time of the read, take bandwidth from the journal, and evict the chunks
// of other readers.
func (c *Cache) skip(keys []string) bool {
	if slices.ContainsFunc(keys, c.skipped.Contains) {
		return false
	}
	for _, k := range keys {
		c.skipped.Add(k, struct{}{})
	}
	return true
}

// queue schedules a background write of a span to the disk. It returns false if the queue is full,
// the span has left memory, or the cache has no background work.
func (c *Cache) queue(s *span) bool {
	m := c.memory
	m.mu.Lock()
	defer m.mu.Unlock()
	if !c.holds(s.bytes) {
		return true // too large for the disk cache
	}
	if m.wake == nil || s.place == nil || m.filling+s.bytes > m.bytesMax*fillShare/4 {
		return false
	}
	s.filling = true
	m.filling += s.bytes
	m.fills = append(m.fills, s)
	m.wake(Fill)
	return true
}

// fillOne writes the span that has waited longest. It returns false if there is none.
func (c *Cache) fillOne() bool {
	m := c.memory
	m.mu.Lock()
	if len(m.fills) == 0 {
		m.mu.Unlock()
		return false
	}
	s := m.fills[0]
	m.fills[0] = nil
	m.fills = m.fills[1:]
	m.mu.Unlock()
	// The span stays marked as filling during the write, so its bytes stay in the memory budget.
	c.put(s.keys, s.cuts, s.body)
	m.mu.Lock()
	defer m.mu.Unlock()
	s.filling = false
	m.filling -= s.bytes
	m.room(0) // the memory may have shrunk during the write
	return true
}
