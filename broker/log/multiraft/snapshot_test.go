package multiraft

import (
	"testing"
	"testing/cryptotest"

	"go.etcd.io/raft/v3/raftpb"
)

// While its machine copies the data of a snapshot, a replica gets the entries by itself. It is the
// leader when the machine has finished. The machine must learn that the copy is not used: until
// then it may write no segments and release nothing.
func TestLeaderAbandonsItsCopy(t *testing.T) {
	overtakeCopy(t, func(c *cluster, late *clusterMember) { c.lead(t, uint64(late.id)) })
}

// The same holds for a follower that has already released the entries of the copy.
func TestFollowerAbandonsAnOvertakenCopy(t *testing.T) {
	overtakeCopy(t, func(c *cluster, late *clusterMember) {
		c.beats(10)
		late.releaseTo(0, late.tape[0].committed)
		_ = late.node.Do(groupID(0), func(g *Group) { g.drop(true) })
		rest(late.node)
	})
}

// overtakeCopy begins a copy, ends it after meanwhile, and checks that the machine abandons it.
func overtakeCopy(t *testing.T, meanwhile func(c *cluster, late *clusterMember)) {
	cryptotest.SetGlobalRandom(t, 1)
	c := newCluster(t, 1, 1, Fault{})
	c.lastedSince(t, 40)
	m := c.leaderOf(0)
	late := c.members[m.id%3]
	c.proposeOnLeader(func(g *Group) { _, _ = g.Propose([]byte("missed")) })
	c.beats(2, late.id)
	m.releaseTo(0, m.tape[0].committed)
	_ = m.node.Do(groupID(0), func(g *Group) {
		s, err := g.makeSnapshot()
		if err != nil {
			t.Fatal(err)
		}
		late.node.Receive([]Message{{Group: g.id, Node: int32(late.id), Message: raftpb.Message{
			Type: raftpb.MsgSnap, From: g.replica, To: uint64(late.id), Term: g.hard.Term, Snapshot: &s}}})
	})
	rest(m.node)
	rest(late.node)
	if len(late.installs) != 1 {
		t.Fatalf("%d copies have begun, want 1", len(late.installs))
	}
	done := late.installs[0]
	late.installs = nil
	meanwhile(c, late)
	done(nil)
	rest(late.node)
	if s := late.tape[0].prepared; s != nil {
		t.Errorf("the machine still keeps its copy up to entry %d", s.Index)
	}
	c.verify(t)
}

// After a restart, the leader's machine knows of a commit that its journal lacks. The only other
// live voter needs a snapshot, so nothing is committed until that snapshot is sent.
func TestSnapshotAheadOfTheCommitIndexIsSent(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	c := newCluster(t, 1, 1, Fault{})
	c.lastedSince(t, 40)
	m := c.leaderOf(0)
	late, lost := c.members[m.id%3], c.members[(m.id+1)%3]
	c.proposeOnLeader(func(g *Group) { _, _ = g.Propose([]byte("released")) })
	c.beats(2, late.id)
	m.releaseTo(0, m.tape[0].committed)
	c.proposeOnLeader(func(g *Group) { _, _ = g.Propose([]byte("no write follows its commit")) })
	c.beats(2, late.id)
	ahead := m.tape[0].committed
	lost.off = true
	m.disk.Crash(c.rng)
	m.boot()
	if got := m.tape[0]; got.committed != ahead-1 || got.base != ahead-1 {
		t.Fatalf("the journal has commit %d and mark %d, want both %d", got.committed, got.base, ahead-1)
	}
	c.lastedSince(t, 400)
	if got := late.tape[0].base; got != ahead {
		t.Errorf("the follower has a snapshot at entry %d, want %d", got, ahead)
	}
	c.verify(t)
}

// A copy outlasts several offers of newer snapshots. The log must still continue where it ends.
func TestSlowCopyJoinsTheLog(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	c := newCluster(t, 1, 1, Fault{})
	c.lastedSince(t, 40)
	m := c.leaderOf(0)
	late := c.members[m.id%3]
	write := func(dark ...int) {
		c.proposeOnLeader(func(g *Group) { _, _ = g.Propose([]byte("entry")) })
		c.beats(2, dark...)
		m.releaseTo(0, m.tape[0].committed)
	}
	write(late.id)
	_ = m.node.Do(groupID(0), func(g *Group) { g.drop(true) })
	late.slow = true
	for range 2 * snapshotTicks {
		write()
	}
	if len(late.installs) != 1 {
		t.Fatalf("%d copies have begun, want 1", len(late.installs))
	}
	c.install(late, nil)
	if c.beats(2 * snapshotTicks); late.tape[0].committed != m.tape[0].committed {
		t.Errorf("after its copy, the follower has entry %d of %d", late.tape[0].committed, m.tape[0].committed)
	}
}
