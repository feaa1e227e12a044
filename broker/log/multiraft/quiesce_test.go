package multiraft

import (
	"bytes"
	"errors"
	"testing"
	"testing/cryptotest"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/log/journal"
	"tidewater/internal/record"
)

// beat runs one tick on all nodes and delivers everything that follows from it, as with a network
// and disks that are fast compared to a tick. The nodes in dark neither send nor receive.
func (c *cluster) beat(dark ...int) {
	c.calm = true
	out := map[int32]bool{}
	for _, id := range dark {
		out[int32(id)] = true
	}
	for _, m := range c.members {
		if !m.off {
			m.node.Tick()
			rest(m.node)
		}
	}
	for len(c.net) > 0 {
		msg := c.net[0]
		c.net = c.net[1:]
		m := c.members[msg.Node-1]
		if m.off || out[msg.Node] || out[int32(msg.From)] || c.severed != nil && c.severed(int32(msg.From), msg.Node) {
			continue
		}
		m.node.Receive([]Message{msg})
		rest(m.node)
		for len(m.installs) > 0 && !m.slow {
			c.install(m, nil)
			rest(m.node)
		}
	}
}

func (c *cluster) beats(n int, dark ...int) {
	for range n {
		c.beat(dark...)
	}
}

// leaderOf returns the member that leads a group and is Ready, or nil.
func (c *cluster) leaderOf(g int) *clusterMember {
	for _, m := range c.members {
		if !m.off && m.tape[g].lead.Ready {
			return m
		}
	}
	return nil
}

// lose switches a member off. If told is set, the others get PeerDown.
func (c *cluster) lose(m *clusterMember, told bool) {
	m.off = true
	for _, o := range c.members {
		if told && !o.off {
			o.node.PeerDown(int32(m.id))
		}
	}
}

// lastedSince counts ticks until every group has a leader that is Ready and whose member is on.
func (c *cluster) lastedSince(t *testing.T, max int) int {
	t.Helper()
	for n := range max {
		led := 0
		for g := range c.groups {
			if c.leaderOf(g) != nil {
				led++
			}
		}
		if led == c.groups {
			return n
		}
		c.beat()
	}
	t.Fatalf("not all groups are led after %d ticks", max)
	return 0
}

func (c *cluster) verify(t *testing.T) {
	t.Helper()
	for _, m := range c.members {
		for g := range c.groups {
			m.tape[g].check(t)
		}
	}
	for _, f := range c.faults {
		t.Error(f)
	}
}

// New groups have leaders after a few ticks. Groups with nothing to do rest on all nodes: no clock
// and no messages, however long it takes. A proposal wakes only its own group. It is committed
// everywhere, and the group is quiesced again.
func TestGroupsRest(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	c := newCluster(t, 1, 100, Fault{})
	if n := c.lastedSince(t, 8); n > 5 {
		t.Errorf("new groups are led after %d ticks", n)
	}
	c.beats(quiesceTicks + 2*quiesceRetryTicks)
	for _, m := range c.members {
		if s := m.node.Stats(); s.Ticking != 0 || s.Quiesced != 100 {
			t.Errorf("node %d: %+v", m.id, s)
		}
	}
	before := c.sent
	c.beats(100)
	if c.sent != before {
		t.Errorf("%d messages of groups at rest", c.sent-before)
	}
	m := c.leaderOf(3)
	_ = m.node.Do(groupID(3), func(g *Group) { _, _ = g.Propose([]byte("awake")) })
	c.beats(2 * heartbeatTicks)
	for _, o := range c.members {
		if s := o.node.Stats(); s.Ticking != 1 || s.Quiesced != 99 {
			t.Errorf("node %d: %+v", o.id, s)
		}
		if a := o.tape[3]; string(a.at(a.committed).Data) != "awake" {
			t.Errorf("node %d committed up to %+v", o.id, a.at(a.committed))
		}
	}
	if m != c.leaderOf(3) {
		t.Error("the leader changed for being woken")
	}
	c.beats(quiesceTicks + 2*quiesceRetryTicks)
	if s := m.node.Stats(); s.Quiesced != 100 {
		t.Errorf("%+v", s)
	}
	c.verify(t)
}

// A broker is lost. The active groups that it led have another leader within half a second at the
// default tick after PeerDown, quiesced groups within another second. Without PeerDown, active
// groups have one within a second and a half.
func TestLostLeaderIsFollowed(t *testing.T) {
	for _, c := range []struct {
		name        string
		rest, told  bool
		ticks, loss int
	}{{"at work", false, true, 10, 0}, {"at rest", true, true, wakeTicks + 10, 0}, {"not told", false, false, 30, 0}} {
		t.Run(c.name, func(t *testing.T) {
			worst := 0
			for seed := range uint64(8) {
				cryptotest.SetGlobalRandom(t, seed)
				w := newCluster(t, seed, 40, Fault{})
				w.lastedSince(t, 40)
				if c.rest {
					w.beats(quiesceTicks + 2*quiesceRetryTicks)
				}
				lost := w.members[seed%3]
				w.lose(lost, c.told)
				worst = max(worst, w.lastedSince(t, 100))
				led := map[int]int{}
				for g := range w.groups {
					led[w.leaderOf(g).id]++
				}
				for _, m := range w.members {
					if m != lost && led[m.id] < 8 {
						t.Errorf("seed %d: leaders are spread %v", seed, led)
					}
				}
				w.verify(t)
			}
			if worst > c.ticks {
				t.Errorf("last group led after %d ticks, want at most %d", worst, c.ticks)
			}
			t.Logf("last group led after %d ticks", worst)
		})
	}
}

// The preferred replica becomes leader in the first election, and the next one after its loss. So
// leadership need not be transferred after clients have begun to use the group.
func TestFirstLeaderIsThePreferred(t *testing.T) {
	for seed := range uint64(8) {
		cryptotest.SetGlobalRandom(t, seed)
		turns := [][]uint64{{1, 2, 3}, {1, 3, 2}, {2, 1, 3}, {2, 3, 1}, {3, 1, 2}, {3, 2, 1}}
		order := func(g int) []uint64 { return turns[g%len(turns)] }
		c := newCluster(t, seed, 40, Fault{}, func(m *clusterMember) { m.c.order = order })
		c.calm = true
		c.lastedSince(t, 40)
		for g := range c.groups {
			if at := c.leaderOf(g).id; at != int(order(g)[0]) {
				t.Errorf("seed %d: group %d of %v is led by %d", seed, g, order(g), at)
			}
		}
		lost := c.members[seed%3]
		c.lose(lost, true)
		c.lastedSince(t, 40)
		for g := range c.groups {
			want := order(g)[0]
			if want == uint64(lost.id) {
				want = order(g)[1]
			}
			if at := c.leaderOf(g).id; at != int(want) {
				t.Errorf("seed %d: group %d of %v is led by %d after the loss of %d", seed, g, order(g), at, lost.id)
			}
		}
		c.verify(t)
	}
}

// A leader is disconnected, quiesced or active. It is not Ready any more as soon as its broker
// misses a majority, and steps down some ticks later. If it was only assumed to be disconnected, it
// is Ready again. With the planted fault it continues as if nothing had happened.
func TestCutOffLeaderIsInDoubt(t *testing.T) {
	for _, atRest := range []bool{false, true} {
		for _, fault := range []bool{false, true} {
			cryptotest.SetGlobalRandom(t, 2)
			c := newCluster(t, 2, 1, Fault{StaleReads: fault})
			c.lastedSince(t, 40)
			if atRest {
				c.beats(quiesceTicks + 2*quiesceRetryTicks)
			}
			m := c.leaderOf(0)
			others := func(fn func(o *clusterMember)) {
				for _, o := range c.members {
					if o != m {
						fn(o)
					}
				}
			}
			others(func(o *clusterMember) { m.node.PeerDown(int32(o.id)) })
			if m.tape[0].lead.Ready != fault {
				t.Errorf("rest %v, fault %v: %+v without a majority", atRest, fault, m.tape[0].lead)
			}
			c.beats(heartbeatTicks)
			if !m.tape[0].lead.Ready {
				t.Errorf("rest %v, fault %v: %+v after the members answered", atRest, fault, m.tape[0].lead)
			}
			others(func(o *clusterMember) { m.node.PeerUp(int32(o.id), o.boots) })
			c.beats(4)
			others(func(o *clusterMember) { m.node.PeerDown(int32(o.id)) })
			c.beats(2*electionTicks+wakeGraceTicks, m.id)
			if l := m.tape[0].lead; l.Ready || l.Leading && !atRest {
				t.Errorf("rest %v, fault %v: cut off, and %+v", atRest, fault, l)
			}
			c.verify(t)
		}
	}
}

// A busy leader with a dead follower uses no more memory than without that follower. When the
// follower returns with its old log, it catches up. A follower that is only a little behind gets no
// snapshot.
func TestDeadFollowerHoldsNoMemory(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 3)
	c := newCluster(t, 3, 1, Fault{})
	c.lastedSince(t, 40)
	m := c.leaderOf(0)
	dead := c.members[m.id%3]
	load := func(n int, held *int64) {
		for range n {
			_ = m.node.Do(groupID(0), func(g *Group) {
				if _, err := g.Propose(bytes.Repeat([]byte{'x'}, 64<<10)); err != nil {
					t.Fatal(err)
				}
			})
			c.beat()
			for _, o := range c.members {
				if !o.off {
					o.releaseTo(0, o.tape[0].committed)
				}
			}
			*held = max(*held, m.node.Stats().Replicated)
		}
	}
	held := int64(0)
	load(20, &held)
	c.lose(dead, false)
	load(300, &held) // 20 MB
	if bound := int64(keepBytesMax + 4<<20); held > bound {
		t.Errorf("the leader held %d bytes, want at most %d", held, bound)
	}
	for _, o := range c.members {
		if o.node.Stats().Installs > 0 {
			t.Errorf("node %d was sent a snapshot", o.id)
		}
	}
	dead.off = false
	c.beats(3 * snapshotTicks)
	if a := dead.tape[0]; dead.node.Stats().Installs == 0 || a.committed != m.tape[0].committed {
		t.Errorf("the follower is at %d, the leader at %d", a.committed, m.tape[0].committed)
	}
	load(5, &held)
	if n := dead.node.Stats().Installs; n != 1 || dead.tape[0].committed != m.tape[0].committed {
		t.Errorf("%d snapshots, committed %d", n, dead.tape[0].committed)
	}
	c.verify(t)
}

// releaseTo advances the mark to an entry that the tape has.
func (m *clusterMember) releaseTo(g int, at record.Index) {
	_ = m.node.Do(groupID(g), func(group *Group) {
		if at > m.mark[g] && at > m.tape[g].base {
			m.mark[g] = at
			group.Release(journal.CheckpointMark{Index: at, Term: m.tape[g].at(at).Term})
		}
	})
	rest(m.node)
}

// Followers do not forward proposals. With the planted fault these reach the leader's log.
func TestFollowersDoNotForward(t *testing.T) {
	for _, fault := range []bool{false, true} {
		cryptotest.SetGlobalRandom(t, 4)
		c := newCluster(t, 4, 1, Fault{Forward: fault})
		c.lastedSince(t, 40)
		m := c.leaderOf(0)
		var got error
		_ = c.members[m.id%3].node.Do(groupID(0), func(g *Group) { _, got = g.Propose([]byte("passed on")) })
		c.beats(2)
		var not *NotLeaderError
		if !fault && (!errors.As(got, &not) || not.Leader != int32(m.id) || !errors.Is(got, ErrNotLeader)) {
			t.Errorf("propose: %v", got)
		}
		if last := m.tape[0].at(m.tape[0].last()); (string(last.Data) == "passed on") != fault {
			t.Errorf("fault %v: the leader's log ends with %+v", fault, last)
		}
	}
}

// other returns the member that is neither a nor b.
func (c *cluster) other(a, b *clusterMember) *clusterMember {
	for _, m := range c.members {
		if m != a && m != b {
			return m
		}
	}
	return nil
}

// follow makes the others elect a leader while m neither sends nor receives. It returns the leader
// and the follower.
func (c *cluster) follow(t *testing.T, m *clusterMember) (leader, follower *clusterMember) {
	t.Helper()
	for _, o := range c.members {
		if o != m {
			o.node.PeerDown(int32(m.id))
		}
	}
	for range 40 {
		c.beat(m.id)
		for _, o := range c.members {
			if o != m && o.tape[0].lead.Ready {
				return o, c.other(m, o)
			}
		}
	}
	t.Fatal("the others elect nobody")
	return nil, nil
}

// A late append of an old leader must not remove entries that its receiver has acknowledged to a
// newer leader. With the planted fault it does.
func TestOldTermsAreRefused(t *testing.T) {
	for _, fault := range []bool{false, true} {
		cryptotest.SetGlobalRandom(t, 5)
		c := newCluster(t, 5, 1, Fault{SkipTermCheck: fault})
		c.lastedSince(t, 40)
		old := c.leaderOf(0)
		c.beats(2 * heartbeatTicks)
		c.net = nil
		_ = old.node.Do(groupID(0), func(g *Group) { _, _ = g.Propose([]byte("of the old leader")) })
		rest(old.node)
		late := c.net
		c.net = nil
		// The others elect a leader. The third replica acknowledges the first entry of the term to it, but
		// does not learn that the entry is committed.
		a, b := c.members[old.id%3], c.members[(old.id+1)%3]
		a.node.PeerDown(int32(old.id))
		b.node.PeerDown(int32(old.id))
		leads := func(m *clusterMember) bool { // it may still have to wait for the lease of the old leader
			tape := m.tape[0]
			return tape.lead.Leading && tape.committed > 0 && tape.at(tape.committed).Term == tape.lead.Term
		}
		for !leads(a) && !leads(b) {
			if len(c.net) == 0 {
				a.node.Tick()
				b.node.Tick()
				rest(a.node)
				rest(b.node)
				continue
			}
			msg := c.net[0]
			c.net = c.net[1:]
			if int(msg.Node) != old.id {
				c.members[msg.Node-1].node.Receive([]Message{msg})
				rest(c.members[msg.Node-1].node)
			}
		}
		third := a
		if leads(a) {
			third = b
		}
		last := third.tape[0].last()
		acked := third.tape[0].at(last)
		for _, m := range late {
			if m.Node == int32(third.id) {
				third.node.Receive([]Message{m})
			}
		}
		rest(third.node)
		if now := third.tape[0].at(last); (now.Term != acked.Term) != fault {
			t.Errorf("fault %v: acknowledged %+v, now there is %+v", fault, acked, now)
		}
	}
}

// A leader was replaced without its knowledge. ReadIndex does not confirm it, and returns an error
// when the leader notices. With the planted fault it is confirmed, although it does not know
// everything that was committed.
func TestStaleLeaderIsNotConfirmed(t *testing.T) {
	for _, fault := range []bool{false, true} {
		cryptotest.SetGlobalRandom(t, 6)
		c := newCluster(t, 6, 1, Fault{StaleReads: fault})
		c.lastedSince(t, 40)
		old := c.leaderOf(0)
		leader, _ := c.follow(t, old)
		_ = leader.node.Do(groupID(0), func(g *Group) { _, _ = g.Propose([]byte("newer")) })
		c.beats(2, old.id)
		var at record.Index
		var got []error
		_ = old.node.Do(groupID(0), func(g *Group) {
			g.ReadIndex(func(i record.Index, err error) { at, got = i, append(got, err) })
		})
		c.beats(4, old.id)
		if (len(got) > 0) != fault || fault && at >= leader.tape[0].committed {
			t.Errorf("fault %v: told %v at %d, committed is %d", fault, got, at, leader.tape[0].committed)
		}
		c.beats(2 * electionTicks)
		if !fault && (len(got) != 1 || !errors.Is(got[0], ErrNotLeader)) {
			t.Errorf("told %v", got)
		}
	}
}

// Groups quiesce at any point of their election timeout. At the end of each timeout Raft
// forgets which members have answered. In a quiesced group a member must count as active while its
// broker does. Otherwise the group could neither move nor transfer its leadership.
func TestMembersAtRestAnswer(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	const groups = 2 * electionTicks
	c := newCluster(t, 1, groups, Fault{})
	c.beats(quiesceTicks / 3) // each group quiesces one tick after the last
	for n := range groups {
		_ = c.leaderOf(n).node.Do(groupID(n), func(g *Group) { _, _ = g.Propose([]byte("awake")) })
		c.beats(1)
	}
	c.beats(2*quiesceTicks + 2*quiesceRetryTicks)
	for n := range groups {
		node := c.leaderOf(n).node
		g := node.shard(groupID(n)).groups[groupID(n)]
		if !g.quiescence.quiesced {
			t.Errorf("group %d does not rest", n)
		}
		for _, m := range g.Members() {
			if !m.Active {
				t.Errorf("group %d: member %d counts as one that does not answer", n, m.Replica)
			}
		}
	}
}

// The same holds for an active group at every tick. Otherwise a caller could find at the wrong
// moment that no member can become leader.
func TestMembersAtWorkAnswer(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	c := newCluster(t, 1, 1, Fault{})
	c.beats(quiesceTicks / 3)
	for range 4 * electionTicks {
		node := c.leaderOf(0).node
		_ = node.Do(groupID(0), func(g *Group) { _, _ = g.Propose([]byte("awake")) })
		c.beats(1)
		for _, m := range node.shard(groupID(0)).groups[groupID(0)].Members() {
			if !m.Active {
				t.Fatalf("member %d counts as one that does not answer", m.Replica)
			}
		}
	}
}

// The last entry of a group reaches the followers just before the leader asks them to quiesce, and
// one follower misses the message that commits the entry. That follower must not quiesce yet.
// Otherwise its readers would see an old high watermark while the group is quiet.
func TestFollowerAppliesAllBeforeItQuiesces(t *testing.T) {
	for late := quiesceTicks - heartbeatTicks; late <= quiesceTicks+heartbeatTicks; late++ {
		cryptotest.SetGlobalRandom(t, 1)
		c := newCluster(t, 1, 1, Fault{})
		c.lastedSince(t, 40)
		c.beats(2 * heartbeatTicks)
		leader := c.leaderOf(0)
		odd := c.members[leader.id%3]
		_ = leader.node.Do(groupID(0), func(g *Group) { _, _ = g.Propose([]byte("last")) })
		for tick := range 4 * quiesceTicks {
			for _, m := range c.members {
				m.node.Tick()
				rest(m.node)
			}
			// Followers get the last entry only at tick late, and one of them (odd) misses the message that
			// commits it.
			for ; len(c.net) > 0; c.net = c.net[1:] {
				msg := c.net[0]
				news := msg.Node == int32(odd.id) && msg.Commit == uint64(leader.tape[0].last())
				if msg.Type == raftpb.MsgApp && (tick < late || tick == late && news) {
					continue // lost
				}
				to := c.members[msg.Node-1].node
				to.Receive([]Message{msg})
				rest(to)
			}
		}
		for _, m := range c.members {
			if m.node.Stats().Quiesced != 1 {
				t.Errorf("late by %d ticks: node %d did not quiesce", late, m.id)
			}
			if at, want := m.tape[0].committed, leader.tape[0].last(); at != want {
				t.Errorf("late by %d ticks: node %d quiesced with entries up to %d applied, the leader has %d", late, m.id, at, want)
			}
		}
	}
}

// Raft keeps the memory for the most reads that have waited at once.
func TestWaitingReadsOfAPartitionAreLimited(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 6)
	c := newCluster(t, 6, 1, Fault{})
	c.lastedSince(t, 40)
	confirmed, busy := 0, 0
	_ = c.leaderOf(0).node.Do(groupID(0), func(g *Group) {
		for range readsMax + 5 {
			g.ReadIndex(func(_ record.Index, err error) {
				if err == nil {
					confirmed++
				} else if errors.Is(err, ErrBusy) {
					busy++
				}
			})
		}
	})
	if c.beats(4); confirmed != readsMax || busy != 5 {
		t.Errorf("%d reads are confirmed, and %d refused", confirmed, busy)
	}
}
