package partition

import "time"

// Uncommitted returns for how long the oldest entry that is not committed has been in a replica's
// log, 0 if all are committed. On the leader, a producer with acks=all waits for that entry.
func (p *Partition) Uncommitted() time.Duration {
	nowMs := p.nowMs()
	p.mu.Lock()
	defer p.mu.Unlock()
	n := p.tail.upTo(p.committed)
	if n == len(p.tail.entries) {
		return 0
	}
	return time.Duration(max(nowMs-p.tail.entries[n].atMs, 0)) * time.Millisecond
}
