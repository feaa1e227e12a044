package partition

import (
	"time"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/limit/fair"
)

// takeSteps waits until a client may propose so many bytes. It returns at once unless replication
// is overloaded.
func (p *Partition) takeSteps(c fair.Client, bytes int) {
	if p.cfg.Admit == nil {
		return
	}
	now := p.nowMs()
	p.lockForClient()
	pause := time.Duration(now-p.clientStepMs) * time.Millisecond
	p.clientStepMs = now
	p.mu.Unlock()
	// The steps are taken one by one. So a small batch does not wait for all steps of a large one, and
	// a wait ends early if the overload ends, or if the broker stops and hands its partitions over.
	for left := multiraft.ProposalSteps(bytes, pause); left > 0; left-- {
		p.cfg.Admit(c)
		p.lockForClient()
		leads := p.lead.Leading && !p.closed
		p.mu.Unlock()
		if !leads {
			return
		}
	}
}

// lockForClient locks mu for a request. Thousands of them can wait, and the shard loop locks mu
// several times for each append. So requests wait at the gate, and only one of them is ahead of
// the loop.
func (p *Partition) lockForClient() {
	p.gate.Lock()
	p.mu.Lock()
	p.gate.Unlock()
}
