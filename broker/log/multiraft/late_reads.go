package multiraft

import (
	"context"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/loop"
	"tidewater/internal/record"
)

// Reads while answers take longer than any lease.
//
// On overloaded brokers, each lease can end before the answers arrive that would begin it. A reader
// that needs a lease would then get nothing, however often it tries. But a read must only show what
// was acknowledged before it arrived. If a majority answers a heartbeat that was sent after that
// time, no newer leader existed then:
//
//	reader     ├─ arrives ──────────────────────────────────┤ reads
//	leader          ├─ heartbeat ─────►          ┌─────────►│
//	majority                            answers ─┘
//
// This is Raft's ReadIndex with the heartbeats that are sent anyway, so waiting readers add no work
// to the loops. It depends neither on promises nor on the clocks of other brokers.

// A reader checks every awaitEvery, or after 1/awaitGrowth of its age if that is longer.
const awaitEvery, awaitGrowth = 5 * time.Millisecond, 16

// AwaitMajority reports whether a majority has confirmed this replica's leadership after arrived.
// If so, a Ready leader may serve a request of that time although it is Unconfirmed. AwaitMajority
// waits while the replica leads, until wait has passed since arrived or ctx ends.
func (h *Host) AwaitMajority(ctx context.Context, id record.PartitionID, arrived time.Time, wait time.Duration) bool {
	l, roused := h.leaseOf(id), false
	for l != nil {
		answered := l.answered.Load()
		if answered == notLeading {
			break
		}
		// A new lease confirms the leader, too. A quiesced one sends no heartbeats, and gets only that.
		if answered > max(int64(arrived.Sub(h.opened)), unanswered) || !h.unconfirmed(id) {
			return true
		}
		roused = roused || l.dozing.Load() && h.disturb(id, fair.ClientOf(ctx), rouseSteps, (*Group).rouseIfDozing)
		age := time.Since(arrived)
		if age >= wait || loop.Sleep(ctx, max(awaitEvery, age/awaitGrowth)) != nil {
			break
		}
	}
	return false
}

// These values of lease.answered are not times.
const notLeading, unanswered = 0, 1

// publishAnswers shows readers the newest heartbeat that a majority has answered.
func (g *Group) publishAnswers() {
	// A sole voter needs no answers, but it may get other voters later.
	g.lease.answered.Store(max(min(g.answeredSince(), g.shard.state.now()), unanswered))
}
