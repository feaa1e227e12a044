package multiraft

import (
	"slices"
	"testing"
	"testing/cryptotest"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// twoShow counts the groups in which a new leader serves reads, and in how many of them the old
// leader does so, too, although its term is older.
func (c *cluster) twoShow(old *clusterMember) (followed, stale int) {
	for g := range c.groups {
		for _, m := range c.members {
			if m != old && m.shows(g) && m.tape[g].lead.Term > old.tape[g].lead.Term {
				followed++
				if old.shows(g) {
					stale++
				}
			}
		}
	}
	return followed, stale
}

// Connections to a quiesced leader are refused, and a client writes to it before its broker notices
// that. The write wakes the leader, but must not renew its lease.
func TestRefusedLeaderThatWakesShowsNothing(t *testing.T) {
	for wakes := range 12 {
		cryptotest.SetGlobalRandom(t, uint64(wakes))
		since := time.Duration(0) // since the leader was disconnected, in ticks
		c := newCluster(t, uint64(wakes), 12, Fault{}, func(m *clusterMember) {
			m.answers = func(_ int32, within time.Duration) bool { return since*TickEveryDefault < within }
		})
		c.lastedSince(t, 40)
		c.beats(quiesceTicks + 2*quiesceRetryTicks)
		old := c.leaderOf(0)
		others := slices.DeleteFunc(slices.Clone(c.members), func(m *clusterMember) bool { return m == old })
		for _, m := range others {
			m.node.PeerDown(int32(old.id))
		}
		followed := 0
		for tick := range 16 {
			if tick == wakes {
				for g := range c.groups {
					_ = old.node.Do(groupID(g), func(g *Group) { _, _ = g.Propose([]byte("new")) })
				}
			}
			since++
			c.beat(old.id)
			n, stale := c.twoShow(old)
			if followed += n; stale > 0 {
				t.Errorf("woken after %d ticks: after %d the old leader of %d groups shows what is committed, as the new ones do", wakes, tick+1, stale)
			}
		}
		if followed == 0 {
			t.Errorf("woken after %d ticks: nobody followed", wakes)
		}
	}
}

// A quiesced leader and one of its followers cannot reach each other, but both reach the third
// replica. If the follower becomes leader with the help of the third one, the old leader must serve
// no reads.
func TestLeaderAtRestThatSomeReachShowsNothing(t *testing.T) {
	for seed := range uint64(4) {
		cryptotest.SetGlobalRandom(t, seed)
		apart := [2]int32{}
		severed := func(a, b int32) bool { return apart == [2]int32{a, b} || apart == [2]int32{b, a} }
		c := newCluster(t, seed, 12, Fault{}, func(m *clusterMember) {
			m.answers = func(node int32, _ time.Duration) bool { return !severed(int32(m.id), node) }
		})
		c.severed = severed
		c.lastedSince(t, 40)
		c.beats(quiesceTicks + 2*quiesceRetryTicks)
		old := c.leaderOf(0)
		lone := c.members[old.id%3]
		apart = [2]int32{int32(old.id), int32(lone.id)}
		lone.node.PeerDown(int32(old.id))
		old.node.PeerDown(int32(lone.id))
		for tick := range 100 {
			c.beat()
			if _, stale := c.twoShow(old); stale > 0 {
				t.Fatalf("seed %d: after %d ticks the old leader of %d groups shows what is committed, as the new ones do", seed, tick+1, stale)
			}
		}
	}
}

// A new leader transfers its leadership before the promise to the old leader has ended. The others
// must not forget that promise then.
func TestHandoverKeepsPromiseToOldLeader(t *testing.T) {
	for phase := range 2 * electionTicks {
		cryptotest.SetGlobalRandom(t, uint64(phase))
		c := newCluster(t, uint64(phase), 1, Fault{})
		c.lastedSince(t, 40)
		work := func(m *clusterMember) {
			_ = m.node.Do(groupID(0), func(g *Group) { _, _ = g.Propose([]byte("busy")) })
		}
		old := c.leaderOf(0)
		for range 2*electionTicks + phase {
			work(old)
			c.beat()
		}
		others := slices.DeleteFunc(slices.Clone(c.members), func(m *clusterMember) bool { return m == old })
		for _, m := range others {
			m.node.PeerDown(int32(old.id))
		}
		followed, handed := 0, false
		for tick := range 4 * electionTicks {
			work(old)
			c.beat(old.id)
			for i, m := range others {
				if m.tape[0].lead.Leading && !handed {
					handed = true
					_ = m.node.Do(groupID(0), func(g *Group) { g.Transfer(uint64(others[1-i].id), nil) })
				}
			}
			n, stale := c.twoShow(old)
			if followed += n; stale > 0 {
				t.Errorf("phase %d: after %d ticks two show what is committed", phase, tick+1)
			}
		}
		if !handed || followed == 0 {
			t.Errorf("phase %d: handed over %v, followed for %d ticks", phase, handed, followed)
		}
		c.verify(t)
	}
}

// A late message of an earlier transfer must not void the promise to the leader that came after it,
// also if that leader's first message was handled a moment ago and its term is not stored yet.
func TestLateTransferKeepsPromiseToNewerLeader(t *testing.T) {
	g := &Group{promises: leasePromises{term: 6}}
	g.hard.Term = 4
	for _, c := range []struct {
		m    raftpb.Message
		want bool
	}{
		{raftpb.Message{Type: raftpb.MsgVote, Term: 5, Context: []byte(transferContext)}, false},
		{raftpb.Message{Type: raftpb.MsgTimeoutNow, Term: 5}, false},
		{raftpb.Message{Type: raftpb.MsgVote, Term: 7}, false},
		{raftpb.Message{Type: raftpb.MsgVote, Term: 7, Context: []byte(transferContext)}, true},
		{raftpb.Message{Type: raftpb.MsgTimeoutNow, Term: 6}, true},
	} {
		if got := g.endsPromise(&c.m); got != c.want {
			t.Errorf("%s in term %d with context %q ends the promise to the leader of term 6: %v, want %v", c.m.Type, c.m.Term, c.m.Context, got, c.want)
		}
	}
}

// The message of a transfer arrives after its leader has given up and serves readers again. The
// leader is cut off in that moment. No other leader may serve readers while it still does.
func TestLateTransferVoidsNoLaterLease(t *testing.T) {
	for _, quiesced := range []bool{false, true} {
		cryptotest.SetGlobalRandom(t, 1)
		cutFor := time.Duration(0)
		c := newCluster(t, 1, 1, Fault{}, func(m *clusterMember) {
			m.answers = func(_ int32, within time.Duration) bool { return cutFor < within }
		})
		c.lastedSince(t, 40)
		old := c.leaderOf(0)
		to, g := c.members[old.id%3], old.node.shard(groupID(0)).groups[groupID(0)]
		late := raftpb.Message{Type: raftpb.MsgTimeoutNow, From: uint64(old.id), To: uint64(to.id), Term: g.hard.Term}
		g.wake()
		g.cede()
		for range 2*electionTicks + 2*heartbeatTicks {
			g.quiescence.idle = 0
			c.beat()
		}
		if quiesced {
			c.beats(quiesceTicks + 2*quiesceRetryTicks)
		}
		if !old.shows(0) || g.quiescence.quiesced != quiesced {
			t.Fatalf("quiesced %v: the leader serves readers: %v, has quiesced: %v", quiesced, old.shows(0), g.quiescence.quiesced)
		}

		to.node.Receive([]Message{{Group: groupID(0), Node: int32(to.id), Message: late}})
		followed, stale := 0, 0
		for tick := range 6 * electionTicks {
			if tick == 16 {
				to.node.PeerDown(int32(old.id))
				c.members[to.id%3].node.PeerDown(int32(old.id))
			}
			cutFor += TickEveryDefault
			c.beat(old.id)
			if followed, stale = c.twoShow(old); stale > 0 {
				t.Errorf("quiesced %v: after %d ticks, two leaders serve readers", quiesced, tick+1)
			}
		}
		if followed == 0 {
			t.Errorf("quiesced %v: nobody has replaced the leader", quiesced)
		}
		c.verify(t)
	}
}

// A failed transfer does not prevent the next one, whose leader waits for one lease at most.
func TestTransferSucceedsAfterAFailedOne(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	c := newCluster(t, 1, 1, Fault{})
	c.lastedSince(t, 40)
	old := c.leaderOf(0)
	to := c.members[old.id%3]
	_ = old.node.Do(groupID(0), func(g *Group) { g.wake(); g.cede() })
	c.beats(2*electionTicks + quiesceTicks + 2*quiesceRetryTicks)
	_ = old.node.Do(groupID(0), func(g *Group) { g.Transfer(uint64(to.id), nil) })
	if c.beats(leaseTicks + 2); !to.shows(0) {
		t.Errorf("the new leader is %+v", to.tape[0].lead)
	}
}
