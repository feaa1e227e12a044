package partition

import "tidewater/internal/record"

// InMemory returns the first offset that a replica reads from memory.
func (p *Partition) InMemory() record.Offset {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.tail.start(p.live.next)
}
