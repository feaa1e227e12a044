package remote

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
	return true
}
