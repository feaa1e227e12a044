package remote

import "fmt"

// Audit checks what memory must be at any moment: within its budget, and
// counted right. It returns the bytes read ahead and not read.
func (c *Cache) Audit() (unread int64, err error) {
	m := c.memory
	m.mu.Lock()
	defer m.mu.Unlock()
	var bytes, filling int64
	seen := map[*span]bool{}
	for _, at := range m.byKey {
		if seen[at.span] {
			continue
		}
		seen[at.span] = true
		bytes += at.span.bytes
		if at.span.stream != nil {
			unread += at.span.bytes
		}
		if (at.span.place == nil) != (at.span.body == nil) || at.span.waiters < 0 || at.span.users < 1+at.span.waiters {
			return 0, fmt.Errorf("span %+v", at.span)
		}
	}
	for _, f := range m.fills {
		filling += f.bytes
	}
	if spare := c.Scribble(); spare > m.bytesMax*spareShare/4 {
		return 0, fmt.Errorf("%d bytes of spare buffers with a budget of %d", spare, m.bytesMax)
	}
	switch {
	case m.bytes != bytes || m.unread != unread || m.filling < filling:
		return 0, fmt.Errorf("counted %d bytes, %d unread, %d to fill; it holds %d, %d, %d", m.bytes, m.unread, m.filling, bytes, unread, filling)
	case bytes > m.bytesMax || unread > m.bytesMax*unreadShare/4 || m.filling > m.bytesMax*fillShare/4:
		return 0, fmt.Errorf("%d bytes, %d unread, %d to fill of %d", bytes, unread, m.filling, m.bytesMax)
	}
	return unread, nil
}

// Scribble overwrites the spare buffers, as their next use would, and returns their size.
func (c *Cache) Scribble() (size int64) {
	b := &c.memory.buffers
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, p := range b.spare {
		p = p[:cap(p)]
		p[0] = 0xEE
		for n := 1; n < len(p); n *= 2 {
			copy(p[n:], p[:n])
		}
		size += int64(len(p))
	}
	return size
}
