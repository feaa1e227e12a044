package multiraft

import (
	"slices"
	"testing"
	"testing/cryptotest"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// shows reports whether m serves reads as a leader.
func (m *clusterMember) shows(g int) bool {
	return !m.off && m.tape[g].lead.Ready && !m.node.Unconfirmed(groupID(g))
}

// An active leader is disconnected, at any moment between two of its heartbeats and between its own
// checks for a majority. Once another leader serves what it committed, the old one serves nothing,
// although it got no message and still considers itself the leader for a while. With the planted
// fault it serves reads.
func TestCutOffLeaderShowsNothing(t *testing.T) {
	for _, fault := range []bool{false, true} {
		stale := 0
		for phase := range 2 * electionTicks {
			cryptotest.SetGlobalRandom(t, uint64(phase))
			c := newCluster(t, uint64(phase), 1, Fault{StaleReads: fault})
			c.lastedSince(t, 40)
			work := func(m *clusterMember) {
				_ = m.node.Do(groupID(0), func(g *Group) { _, _ = g.Propose([]byte("busy")) })
			}
			old := c.leaderOf(0)
			for range 2*electionTicks + phase {
				work(old)
				c.beat()
				if !old.shows(0) {
					t.Fatalf("phase %d: a leader that all answer shows nothing", phase)
				}
			}
			followed := false
			for range 4 * electionTicks {
				work(old)
				c.beat(old.id)
				for _, m := range c.members {
					if m != old && m.shows(0) {
						followed = true
						if old.shows(0) {
							stale++
						}
					}
				}
			}
			if !followed {
				t.Errorf("phase %d: nobody followed", phase)
			}
			c.verify(t)
		}
		if (stale > 0) != fault {
			t.Errorf("fault %v: for %d ticks two showed what is committed", fault, stale)
		}
	}
}

// Connections to an active leader are refused, so the other brokers consider it down at once. Its
// own connections to them still work, and its broker notices the problem two ticks later. Once the
// new leader serves what it committed, the old one serves nothing. With the planted fault both do.
func TestRefusedLeaderShowsNothing(t *testing.T) {
	for _, fault := range []bool{false, true} {
		stale := 0
		for phase := range 2 * electionTicks {
			cryptotest.SetGlobalRandom(t, uint64(phase))
			c := newCluster(t, uint64(phase), 1, Fault{StaleReads: fault})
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
			followed := 0
			for tick := range 4 * electionTicks {
				if tick == 2 {
					for _, m := range others {
						old.node.PeerDown(int32(m.id))
					}
				}
				work(old)
				c.beat(old.id)
				for _, m := range others {
					if m.shows(0) && followed == 0 {
						followed = tick + 1
					}
					if m.shows(0) && old.shows(0) {
						stale++
					}
				}
			}
			// The lease, and the tick in which its end is noticed.
			if followed == 0 || followed > leaseTicks+1 {
				t.Errorf("phase %d: another leader is ready after %d ticks, want at most %d", phase, followed, leaseTicks+1)
			}
			c.verify(t)
		}
		if (stale > 0) != fault {
			t.Errorf("fault %v: for %d ticks two showed what is committed", fault, stale)
		}
	}
}

// A leader transfers its leadership. The new leader does not wait for the old lease, which has
// ended.
func TestHandoverWaitsForNoLease(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	c := newCluster(t, 1, 1, Fault{})
	c.lastedSince(t, 40)
	old := c.leaderOf(0)
	to := c.members[old.id%3]
	_ = old.node.Do(groupID(0), func(g *Group) { g.Transfer(uint64(to.id), nil) })
	for range 2 {
		c.beat()
	}
	if !to.shows(0) {
		t.Errorf("two ticks after the handover the new leader is %+v", to.tape[0].lead)
	}
}

// Connections to the broker of a quiesced leader are refused, and its own connections do not work.
// The others consider it down at once, and its broker notices that 16 ticks later. Once another
// leader serves what it committed, the old one serves nothing.
func TestRefusedLeaderAtRestShowsNothing(t *testing.T) {
	for _, silent := range []bool{false, true} { // true: brokers without heartbeats, which shows that the test can fail
		stale, followed := 0, 0
		for seed := range uint64(4) {
			cryptotest.SetGlobalRandom(t, seed)
			since := time.Duration(0) // the cut, in ticks
			c := newCluster(t, seed, 12, Fault{}, func(m *clusterMember) {
				if !silent {
					m.answers = func(_ int32, within time.Duration) bool { return since*TickEveryDefault < within }
				}
			})
			c.lastedSince(t, 40)
			c.beats(quiesceTicks + 2*quiesceRetryTicks)
			old := c.leaderOf(0)
			others := slices.DeleteFunc(slices.Clone(c.members), func(m *clusterMember) bool { return m == old })
			for _, m := range others {
				m.node.PeerDown(int32(old.id))
			}
			for range 16 {
				since++
				c.beat(old.id)
				for g := range c.groups {
					for _, m := range others {
						if m.shows(g) && m.tape[g].lead.Term > old.tape[g].lead.Term {
							followed++
							if old.shows(g) {
								stale++
							}
						}
					}
				}
			}
		}
		if followed == 0 || (stale > 0) != silent {
			t.Errorf("silent %v: others showed what is committed %d times, and the old leader as well %d times", silent, followed, stale)
		}
	}
}

// A quiesced leader is disconnected. The followers' brokers notice it two heartbeats before the
// leader's own broker. No other replica becomes leader before that.
func TestLeaderAtRestLeavesInTime(t *testing.T) {
	for seed := range uint64(6) {
		cryptotest.SetGlobalRandom(t, seed)
		c := newCluster(t, seed, 12, Fault{})
		c.lastedSince(t, 40)
		c.beats(quiesceTicks + 2*quiesceRetryTicks)
		old := c.leaderOf(0)
		followed := 0
		check := func() {
			for g := range c.groups {
				for _, m := range c.members {
					if m != old && old.shows(g) && m.shows(g) {
						t.Errorf("seed %d, group %d: nodes %d and %d show what is committed", seed, g, old.id, m.id)
					}
				}
			}
		}
		for _, m := range c.members {
			if m != old {
				m.node.PeerDown(int32(old.id))
			}
		}
		for range 2 {
			c.beat(old.id)
			check()
		}
		for _, m := range c.members {
			if m != old {
				old.node.PeerDown(int32(m.id))
			}
		}
		for range wakeTicks + 10 {
			c.beat(old.id)
			check()
		}
		for g := range c.groups {
			if m := c.leaderOf(g); m != nil && m != old {
				followed++
			}
		}
		if followed < c.groups {
			t.Errorf("seed %d: %d of %d groups are led", seed, followed, c.groups)
		}
	}
}

// A leader tells another replica to lead, and the message is lost. No reads are served until the
// other replica can have become leader. After that they are served again. This holds for active and
// for quiesced groups.
func TestLostHandoverEnds(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	c := newCluster(t, 1, 1, Fault{})
	c.lastedSince(t, 40)
	m := c.leaderOf(0)
	_ = m.node.Do(groupID(0), func(g *Group) { g.cede() })
	for tick := range 4 * electionTicks {
		c.beat()
		if shows := m.shows(0); shows != (tick >= 2*electionTicks) && (shows || tick > 3*electionTicks) {
			t.Fatalf("after %d ticks readers are served: %v", tick+1, shows)
		}
	}
}

// A group with one voter is about to get a second replica. The only voter depends on no answer: it
// restarts while the broker of the new replica is away, and serves reads.
func TestOnlyVoterNeedsNoAnswer(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	c := newGroupOfOne(t, 1)
	c.members[1].start(t, GroupConfig{Origin: Joining})
	c.members = c.members[:2]
	c.change(t, changes(raftpb.ConfChangeAddLearnerNode, 2), sameMembers("[1] [2] []"))
	m := c.members[0]
	c.members[1].off = true
	c.restartAll(t, "[1]", m)
	for tick := range 6 * electionTicks {
		c.beat()
		if tick > 3*electionTicks && !m.shows(0) {
			t.Fatalf("after %d ticks readers are not served: %+v", tick, m.tape[0].lead)
		}
		_ = m.node.Do(groupID(0), func(g *Group) { _, _ = g.Propose([]byte("busy")) })
	}
}
