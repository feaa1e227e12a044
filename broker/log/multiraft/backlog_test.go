package multiraft

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// A leader loses its majority with uncommitted entries in several groups. The follower that returns
// has room for only a part of each backlog.
func TestCrowdedFollowerCompletesBacklogsOfAnEarlierTerm(t *testing.T) {
	const groups, entries, entryBytes = 3, 80, 16 << 10
	c := newCluster(t, 3, groups, Fault{})
	c.lastedSince(t, 40)
	leader, follower := c.members[0], c.members[1]
	for g := range groups {
		c.leadBy(t, g, leader)
	}
	c.lose(follower, false)
	c.lose(c.members[2], false)
	for i := range groups * entries {
		_ = leader.node.Do(groupID(i%groups), func(g *Group) {
			if _, err := g.Propose(make([]byte, entryBytes)); err != nil {
				t.Fatal(err)
			}
		})
		rest(leader.node)
	}
	c.beats(4 * electionTicks)
	follower.off, follower.node.shards[0].cfg.Memory.max = false, 1
	for range 30 * electionTicks {
		c.beat()
		for g := range groups {
			follower.releaseTo(g, follower.tape[g].committed)
		}
	}
	for g := range groups {
		if got := follower.tape[g].committed; got < entries {
			t.Errorf("group %d has committed %d of %d entries", g, got, entries)
		}
	}
	c.verify(t)
}

// leadBy transfers the leadership of a group to m.
func (c *cluster) leadBy(t *testing.T, group int, m *clusterMember) {
	if from := c.leaderOf(group); from != m {
		_ = from.node.Do(groupID(group), func(g *Group) { g.Transfer(uint64(m.id), func(error) {}) })
	}
	if c.beats(4 * electionTicks); c.leaderOf(group) != m {
		t.Fatalf("node %d does not lead group %d", m.id, group)
	}
}

func TestOnlyLedPairsWithTheSameBrokerAreCrowded(t *testing.T) {
	s := newShard(&Config{Shards: 1, Memory: NewMemory(800), GroupBytesMax: 1000}, &journalState{}, &counters{})
	led := func(uncommitted int64, voters ...uint64) *Group {
		g := &Group{shard: s, replica: 1, conf: raftpb.ConfState{Voters: voters}, lead: Leadership{Leading: true}, uncommitted: uncommitted,
			nodeOf: func(r uint64) (int32, bool) { return int32(r), true }}
		g.countLed()
		return g
	}
	large, same, other, three := led(100, 1, 2), led(1, 2, 1), led(1, 1, 3), led(500, 1, 2, 3)
	if !same.PairCrowded(1) || other.PairCrowded(1) || three.PairCrowded(1) {
		t.Errorf("crowded: same broker %v, another %v, group of three %v", same.PairCrowded(1), other.PairCrowded(1), three.PairCrowded(1))
	}
	if led(0, 1, 2).PairCrowded(1) {
		t.Error("a group that awaits nothing has to wait")
	}
	large.lead.Leading = false
	if large.countLed(); same.PairCrowded(1) {
		t.Error("a group counts after its leader has stepped down")
	}
}
