package partition

import "tidewater/internal/record"

// InMemory returns the first offset that a replica reads from memory, and the bytes that it has
// there.
func (p *Partition) InMemory() (start record.Offset, bytes int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.tail.start(p.live.next), p.tail.cachedBytes + p.tail.pendingBytes
}
