package multiraft

import (
	"sync/atomic"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/record"
)

// Reads while a shard's loop is stalled.
//
// A leader may serve reads only while no other replica can lead. The lease of an active leader ends
// by itself. But a quiesced leader depends on messages that wake it, and the loop of its shard
// processes those. Reads are served on other goroutines. If the loop is blocked, for example by a
// slow flush, or if the whole process was suspended, they would go on although the leader was
// replaced.
//
// So readers check Unconfirmed. After a loop stalled, its quiesced leaders wake without a lease.
// For them, Unconfirmed stays true until the loop has done this (owes). They stay Ready: an
// overloaded loop stalls often, and refused producers would add their retries to the load.
//
// Only the leader of an essential group loses Ready until a majority confirms it.

// stalledTicks is how long a message may wait before its loop counts as stalled. It is shorter than
// the shortest time between a leader's last heartbeat and the election of another leader.
const stalledTicks = electionTicks - heartbeatTicks - 1

// loopLag shows readers on other goroutines how far a shard's loop is behind.
type loopLag struct {
	// since is the arrival time of the oldest item in the inbox, pass that of the oldest item that the
	// loop is processing. Both are times of Host.now, 0 if there is none.
	since, pass atomic.Int64
	// owes: the loop was stalled, and its quiesced leaders have not lost their leases yet.
	owes atomic.Bool
}

// begin records that the loop starts to process the inbox: all of it, or only what needs no space
// in the journal. The order of the writes matters. begin sets pass before it clears since, and
// stalled reads since before pass. So stalled always finds the time in at least one of them.
func (p *loopLag) begin(now int64, all bool) {
	since := p.since.Load()
	if since == 0 {
		since = now
	}
	p.pass.Store(since)
	if all {
		p.since.Store(0)
	}
}

func (p *loopLag) stalled(now, limit int64) bool {
	since := p.since.Load()
	pass := p.pass.Load()
	return p.owes.Load() || since != 0 && now-since > limit || pass != 0 && now-pass > limit
}

// now is the time since the host was opened in nanoseconds, at least 1.
func (h *Host) now() int64 { return max(int64(time.Since(h.opened)), 1) }

func (h *Host) stalledAfter() int64 { return stalledTicks * int64(h.cfg.TickEvery) }

// Unconfirmed reports whether another replica may lead without this one's knowledge. Before a read
// is served, check Leadership.Ready first and then Unconfirmed. It is true if the group's lease has
// ended (lease.go). For a quiesced leader, it is also true if the loop of its shard is stalled, and
// after the whole process was suspended.
// A broker or a replica without others is never unconfirmed.
func (h *Host) Unconfirmed(id record.PartitionID) bool {
	if !h.unconfirmed(id) {
		return false
	}
	if l := h.leaseOf(id); l != nil && l.dozing.Load() {
		h.disturb(id, fair.Client{User: "all readers"}, awakeSteps, (*Group).stayAwake)
	}
	return true
}

// unconfirmed is Unconfirmed for a reader that waits, and so needs no further attempt.
func (h *Host) unconfirmed(id record.PartitionID) bool {
	if _, alone := h.cfg.Transport.(noTransport); alone {
		return false
	}
	l := h.leaseOf(id)
	if l != nil && l.single.Load() {
		return false
	}
	now, limit := h.now(), h.stalledAfter()
	// If the clock's loop has not run for this long, the process was suspended.
	stalled := now-h.clock.Load() > limit || h.loop(id).inbox.pace.stalled(now, limit)
	if l == nil || h.cfg.Fault.StaleReads {
		return stalled
	}
	if l.holds(now) && l.answersWhileQuiesced(&h.cfg) {
		// The leader may have begun to doze since the first check. It shortens its lease before it
		// clears the brokers, so the lease must be read once more after them.
		return stalled && l.quiesced.Load() != nil || !l.holds(now)
	}
	if l.tellRefused() {
		_ = h.loop(id).inbox.put(item{call: func(s *shard) { s.run(id, (*Group).refused) }}, 0)
	}
	return true
}

// beat records that the clock's loop runs. If it did not run for a long time, the process was
// suspended, and every loop was stalled.
func (h *Host) beat() {
	now := h.now()
	if now-h.clock.Load() > h.stalledAfter() {
		for _, l := range h.loops {
			h.markStalled(l)
		}
	}
	// Only now: until all loops are marked as stalled, the old time makes Unconfirmed return true.
	h.clock.Store(now)
}

// markStalled marks a loop as stalled, and ends the leases of its quiesced leaders on that loop. A
// closed host needs neither.
func (h *Host) markStalled(l *shardLoop) {
	// If the loop was marked before, the task is in its queue already.
	if l.inbox.pace.owes.Swap(true) {
		return
	}
	_ = l.inbox.put(item{call: func(s *shard) {
		s.resumeAfterStall()
		l.resumed = true
	}}, 0)
}

// ended records that the loop has processed what it took from the inbox, and checks whether that
// took too long.
func (h *Host) ended(l *shardLoop) {
	p := &l.inbox.pace
	// The task of markStalled ran in this pass, so the leases protect the readers again.
	if l.resumed {
		l.resumed = false
		p.owes.Store(false)
	}
	if began := p.pass.Load(); began != 0 && h.now()-began > h.stalledAfter() {
		h.markStalled(l)
	}
	p.pass.Store(0)
}

// resumeAfterStall ends the leases that rest on the answers of brokers. Their leaders serve readers
// again when a majority of their members has answered.
func (s *shard) resumeAfterStall() {
	for _, g := range s.order {
		// A follower that agreed to quiesce before the stall may have elected another leader since.
		g.quiescence.asked = 0
		if g.stopped != nil || !g.lead.Leading || g.single() {
			continue
		}
		g.handle()
		switch {
		case g.stopped != nil || !g.lead.Leading:
		case g.essential:
			g.doubt()
		case g.lease.quiesced.Load() != nil:
			g.rouse()
		}
	}
}
