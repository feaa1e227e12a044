package multiraft

import (
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/record"
)

// Idle groups on overloaded brokers.
//
// A leader quiesces only if its followers agree between two heartbeats, and each stall of its loop
// wakes it (unconfirmed.go). So in an overload all groups would stay awake. The heartbeats of a few
// thousand groups can keep up that overload long after its cause has ended.
//
// Instead, an idle leader dozes. It asks its followers to quiesce, and stops its own clock without
// waiting for them:
//
//	leader                                    follower
//	  ├─ quiesce? ─────────────────────────────►│ stops its clock, or wakes the leader
//	  │ stops its clock                         │
//	  ⋮ dozeTicks, or until a reader waits      ⋮
//	  ├─ heartbeat, quiesce? ──────────────────►│ answers, and stops its clock again
//	  │◄──────────────────────────────── answer ┤
//	  │ readers that came before the heartbeat are served
//
// A dozing leader relies on no broker. It has only the lease that its members have promised, as if
// it were awake and its heartbeats were lost. So dozing cannot cause a stale read. If its followers
// agree as fast as without an overload, it quiesces after all.

const (
	// A broker is overloaded while its throttle is below overloadedRate. That takes about five slow
	// passes in a row.
	overloadedRate = rateMax / 16
	// dozeAfterTicks replaces quiesceTicks in an overload.
	dozeAfterTicks = heartbeatTicks + 2
	// Each dozing leader is roused once in dozeTicks. That is half the time for which requests wait,
	// so a request for many partitions gets all of them confirmed.
	dozeTicks = 80
	// In steps of the throttle, this is about the cost of one round of heartbeats, and of being awake
	// for quiesceTicks.
	rouseSteps, awakeSteps = 4, 16
)

// dozers is a shard's state for its dozing leaders.
type dozers struct {
	count  int
	next   int   // the position in shard.order at which rouseSome continues
	at     int64 // the time of its last call
	credit int64 // each group adds the time that passes, and each position takes dozeTicks
}

// mayDoze is false for groups that all users depend on. They are few, so they can stay awake. It is
// also false until a majority has answered since the leader last woke: without one, only a running
// clock makes the leader step down.
func (g *Group) mayDoze() bool {
	return g.shard.state.overloaded.Load() && g.lead.Leading && !g.essential && !g.copiesFirst && g.answeredSince() >= g.quiescence.woke
}

// doze stops the clock of a leader that has nothing to do.
func (g *Group) doze() {
	// Raft may have heartbeats ready. Sent after the request, they would wake the followers, which
	// would then miss their leader.
	if g.handle(); g.stopped != nil || g.quiescence.quiesced || !g.askQuiesce() {
		return
	}
	// A woken leader may have a lease in advance, which needs the brokers. Replace it before the
	// brokers are cleared: readers check the lease last (Host.unconfirmed).
	g.renewLease()
	g.lease.quiesced.Store(nil)
	g.lease.dozing.Store(true)
	g.shard.dozers.count++
	g.stopClock()
}

// endDoze reports whether the leader was dozing.
func (g *Group) endDoze() bool {
	dozed := g.lease.dozing.Swap(false)
	if dozed {
		g.shard.dozers.count--
	}
	return dozed
}

// rouse makes a leader that had nothing to do send heartbeats, and go back to rest soon.
func (g *Group) rouse() {
	dozes := g.mayDoze()
	g.wake()
	g.renewLease() // wake may have begun a lease in advance
	g.quiescence.idle = quiesceTicks - quiesceRetryTicks
	if dozes {
		g.doze()
	}
}

// stayAwake wakes a dozing leader for long enough that a refused reader's next attempt finds a
// lease. The background work of a broker does not wait for a confirmation.
func (g *Group) stayAwake() {
	if g.stopped == nil && g.lease.dozing.Load() {
		g.wake()
		g.quiescence.idle = dozeAfterTicks - quiesceTicks
	}
}

// agreesInTime reports whether a dozing leader counts a follower's answer to its request. An awake
// leader counts it only until its next heartbeat. A later answer must not begin a lease, because
// the follower may have elected another leader since.
func (g *Group) agreesInTime() bool {
	return g.lease.dozing.Load() && g.shard.state.now()-int64(g.quiescence.asked) <= heartbeatTicks/2*int64(g.shard.cfg.TickEvery)
}

func (g *Group) rouseIfDozing() {
	if g.stopped == nil && g.lease.dozing.Load() {
		g.rouse()
	}
}

// rouseSome rouses the dozing leaders whose turn is at this tick.
func (s *shard) rouseSome() {
	d := &s.dozers
	// The time counts, and not the ticks: a slow loop gets only a few of them in each pass.
	now, round := s.state.now(), dozeTicks*int64(s.cfg.TickEvery)
	passed := min(now-d.at, round)
	if d.at = now; d.count == 0 {
		return
	}
	for d.credit += passed * int64(len(s.order)); d.credit >= round && len(s.order) > 0; d.credit -= round {
		d.next = (d.next + 1) % len(s.order)
		s.order[d.next].rouseIfDozing()
	}
}

// throttles returns the throttle of this broker, and those of the others that were congested.
func (h *Host) throttles(yield func(*fair.Throttle) bool) {
	if yield(h.throttle) {
		h.peerThrottles.Range(func(_, t any) bool { return yield(t.(*fair.Throttle)) })
	}
}

// noteOverload tells the shards whether this broker or another one is overloaded.
func (h *Host) noteOverload() {
	now, overloaded := h.opened.Add(time.Duration(h.now())), false
	for t := range h.throttles {
		overloaded = overloaded || t.Below(overloadedRate, now)
	}
	if h.state.overloaded.Store(overloaded); overloaded && h.cfg.OnOverload != nil {
		h.cfg.OnOverload()
	}
}

// TrySteps counts so many steps for a client and returns true, unless the client is above its rate
// on a congested broker. It does not wait.
func (h *Host) TrySteps(c fair.Client, steps float64) bool {
	now := h.opened.Add(time.Duration(h.now()))
	for t := range h.throttles {
		if t.On() && t.Take(now, c.Owner(), 0) > 0 {
			return false
		}
	}
	for t := range h.throttles {
		t.Take(now, c.Owner(), steps)
	}
	return true
}

// disturb queues a task for a dozing leader, unless the client is above its rate. Its readers then
// wait for rouseSome, so they cannot keep all groups awake.
func (h *Host) disturb(id record.PartitionID, c fair.Client, steps float64, task func(*Group)) bool {
	return h.TrySteps(c, steps) && h.DoWithin(id, 0, task) == nil
}

// SetOverloaded replaces the measurement of a Host. Idle leaders doze while it is set.
func (n *Node) SetOverloaded(overloaded bool) { n.state.overloaded.Store(overloaded) }
