package multiraft

import "time"

// Late answers between overloaded brokers.
//
// An overloaded broker answers late. With fixed timeouts, leases would end and followers would
// start elections. Each new leader has work to do, so the elections would prolong the overload.
// Instead, leases and timeouts grow with the delay:
//
//  1. A shard remembers how late each broker has answered the heartbeats of its leaders.
//  2. Its leaders request leases that cover this delay (lease.go).
//  3. The heartbeats carry the length of the lease, so all members of a group know it. They slow
//     their Raft clocks in proportion, to a third at most. Heartbeats keep their rate.
//
// Leases do not depend on Raft's clock. The loss of a broker still starts an election at once.

const (
	// lateMemoryTicks is how long a shard remembers a late answer: ten seconds at the default tick.
	lateMemoryTicks = 200
	// A broker whose answer takes longer than lateTicksMax was away, not overloaded.
	lateTicksMax = 6 * electionTicks
)

// lateAnswers remembers the slowest answers of one broker, in the present period of lateMemoryTicks
// and in the one before it.
type lateAnswers struct {
	period            int64
	present, previous time.Duration
}

// lateAnswersOf returns the late answers of a broker, without those that are too old by now.
func (s *shard) lateAnswersOf(node int32) lateAnswers {
	a, period := s.late[node], s.state.now()/int64(lateMemoryTicks*s.cfg.TickEvery)
	switch period {
	case a.period:
		return a
	case a.period + 1:
		return lateAnswers{period: period, previous: a.present}
	}
	return lateAnswers{period: period}
}

// noteAnswer records how long a member took to answer a heartbeat, if the usual lease is too short
// for that.
func (g *Group) noteAnswer(member uint64, took time.Duration) {
	s := g.shard
	if took <= congestedTicks*s.cfg.TickEvery || took > lateTicksMax*s.cfg.TickEvery {
		return
	}
	node := g.brokerOf(member)
	a := s.lateAnswersOf(node)
	a.present = max(a.present, took)
	s.late[node] = a
}

// roundTrip returns how long an answer of a broker may take. Config.RoundTrip alone is not enough:
// it is an average, and lacks the time that messages wait for the shards.
func (s *shard) roundTrip(node int32) time.Duration {
	a := s.lateAnswersOf(node)
	trip := max(a.present, a.previous)
	if s.cfg.RoundTrip != nil {
		trip = max(trip, s.cfg.RoundTrip(node))
	}
	return trip
}

// raftClock decides which ticks of a group count for its timeouts. With the zero value, all do.
type raftClock struct {
	skip    int // the ticks between two that count
	skipped int
}

// paceBy slows the Raft clock by the factor by which a lease is longer than usual, rounded.
func (g *Group) paceBy(lease int64) {
	// The users of an essential group check no lease, so a leader without a majority must end soon.
	if !g.essential {
		g.clock.skip = int((lease - g.shortLease()/2) / g.shortLease())
	}
}

// tick reports whether this tick counts.
func (c *raftClock) tick() bool {
	if c.skipped++; c.skipped <= c.skip {
		return false
	}
	c.skipped = 0
	return true
}

// keepHeartbeatRate sends the heartbeats that a slowed Raft clock leaves out.
func (g *Group) keepHeartbeatRate() {
	if g.clock.skip == 0 || !g.lead.Leading || g.quiescence.sinceBeat < heartbeatTicks {
		return
	}
	// Raft's own heartbeats may be ready in this tick. They reset sinceBeat.
	g.handle()
	if g.stopped == nil && g.lead.Leading && g.quiescence.sinceBeat >= heartbeatTicks {
		g.sendHeartbeats()
	}
}
