package multiraft

import (
	"sync/atomic"

	"go.etcd.io/raft/v3/raftpb"
)

// Uncommitted entries cannot leave memory. Two rules keep them from stopping other groups.
//
// A group of two loses its majority with either broker, and keeps its entries for the whole outage.
// So leaders count what such groups await from each broker, and callers limit it (PairCrowded).
//
// Entries of an earlier term are committed only once a follower has all of them. Parts of many such
// backlogs can fill its memory, and then none would ever be complete. So one group at a time may
// exceed the limit (mayOverdraw).

// pairBytes has the uncommitted bytes of led groups of two, by the other broker. Brokers whose ids
// collide share a limit.
type pairBytes [61]atomic.Int64

// The pairs with one broker are crowded from one part in pairShare of Memory on.
const pairShare = 8

// overdraftTicksMax outlasts some elections. An overdraft that ends early leaves less for the next.
const overdraftTicksMax = 20 * electionTicks

// backlog is a group's state for both rules.
type backlog struct {
	pair    *atomic.Int64 // nil unless it leads a group of two
	counted int64         // its part of pair
	// It keeps Memory.overdrawn until it has applied overdraftIndex, or for overdraftTicks.
	overdraftIndex uint64
	overdraftTicks int
}

// countPair updates the group's part of Memory.pairs.
func (g *Group) countPair() {
	b, pairs := &g.backlog, &g.shard.cfg.Memory.pairs
	var pair *atomic.Int64
	if voters := g.conf.Voters; len(voters) == 2 && g.lead.Leading {
		other := voters[0]
		if other == g.replica {
			other = voters[1]
		}
		pair = &pairs[int(max(g.brokerOf(other), 0))%len(pairs)]
		pair.Add(g.uncommitted)
	}
	if b.pair != nil {
		b.pair.Add(-b.counted)
	}
	b.pair, b.counted = pair, g.uncommitted
}

// PairCrowded reports that this replica leads a group of two, and that such groups await much from
// the other one's broker. A proposal of n bytes should then wait.
func (g *Group) PairCrowded(n int) bool {
	most := min(g.shard.cfg.Memory.max/pairShare, g.shard.cfg.GroupBytesMax)
	if g.uncommitted == 0 && n <= 2*messageBytesMax {
		most *= 2 // a group whose follower is stuck must not stop the healthy ones
	}
	return g.backlog.pair != nil && g.backlog.pair.Load() >= most
}

// mayOverdraw reports whether a crowded follower takes the entries of a message anyway.
func (g *Group) mayOverdraw(m *raftpb.Message) bool {
	s, last := g.shard, m.Entries[len(m.Entries)-1].Index
	if m.Entries[0].Term >= m.Term || last <= m.Commit || s.full() {
		return false
	}
	// The last entry that the limit has let in may have had any size.
	if s.unreleasedByAll() > s.cfg.Memory.max+messageBytesMax+int64(s.cfg.EntryBytesMax)+s.cfg.GroupBytesMax {
		return false
	}
	if g.backlog.overdraftTicks == 0 && !s.cfg.Memory.overdrawn.CompareAndSwap(false, true) {
		return false
	}
	g.backlog.overdraftIndex, g.backlog.overdraftTicks = last, overdraftTicksMax
	return true
}

// ageOverdraft lets some ticks pass, and ends the group's overdraft if it is repaid or too old.
func (g *Group) ageOverdraft(ticks int) {
	if left := &g.backlog.overdraftTicks; *left > 0 {
		if *left -= ticks; *left <= 0 || g.applied >= g.backlog.overdraftIndex {
			*left = 0
			g.shard.cfg.Memory.overdrawn.Store(false)
		}
	}
}
