package partition

import (
	"time"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/limit/fair"
)

// awaitProposal waits until a client may propose so many bytes. It returns at once unless
// replication is overloaded.
func (p *Partition) awaitProposal(c fair.Client, bytes int) {
	if p.cfg.Admit == nil {
		return
	}
	now := p.nowMs()
	p.lockForClient()
	pause := time.Duration(now-p.clientStepMs) * time.Millisecond
	p.clientStepMs = now
	p.mu.Unlock()
	p.TakeSteps(c, multiraft.ProposalSteps(bytes, pause))
}

// TakeSteps waits until a client may cause as much work on this leader as so many tiny proposals.
// It returns at once unless replication is overloaded.
func (p *Partition) TakeSteps(c fair.Client, steps int) {
	// The steps are taken one by one. So a small batch does not wait for all steps of a large one, and
	// a wait ends early if the overload ends, or if the broker stops and hands its partitions over.
	for left := steps; left > 0 && p.cfg.Admit != nil; left-- {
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
