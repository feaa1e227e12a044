package multiraft

import (
	"sync"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"tidewater/internal/disk"
	"tidewater/internal/record"
	"tidewater/internal/testwait"
)

// shown is a machine as readers see it from their own goroutines.
type shown struct {
	quiet
	mu   sync.Mutex // guards lead
	lead Leadership
}

// quiet is a machine that does nothing.
type quiet struct{ BaseStateMachine }

func (quiet) Append(Entry) error    { return nil }
func (quiet) Truncate(record.Index) {}
func (quiet) Stopped(error)         {}
func (quiet) Commit(record.Index)   {}
func (quiet) Lead(Leadership)       {}

func (s *shown) Lead(l Leadership) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lead = l
}

// shows returns the term in which this replica serves reads, 0 for none.
func (s *shown) shows(h *Host) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.lead.Ready || h.Unconfirmed(groupID(0)) {
		return 0
	}
	return s.lead.Term
}

// A leader's loop is blocked, as by a slow flush, while its broker still answers heartbeats. Once
// another replica leads, this one serves no reads, neither before its loop continues nor after.
func TestLeaderThatStoodStillShowsNothing(t *testing.T) {
	h := openHosts(t, func(int32) disk.FS { return disk.NewMem(0) })
	machines := map[int32]*shown{}
	for node, one := range h.all {
		machines[node] = &shown{}
		gc := GroupConfig{ID: groupID(0), Replica: uint64(node), Voters: []uint64{1, 2, 3}, StateMachine: machines[node],
			NodeOf: func(r uint64) (int32, bool) { return int32(r), true }}
		if err := one.Start(gc); err != nil {
			t.Fatal(err)
		}
	}
	leader := func(not int32) int32 {
		for deadline := time.Now().Add(testwait.Max); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
			for node, m := range machines {
				if node != not && m.shows(h.get(node)) > 0 {
					return node
				}
			}
		}
		t.Fatal("nobody leads")
		return 0
	}
	for range 3 {
		old := leader(0)
		term := machines[old].shows(h.get(old))
		stands, goOn := make(chan struct{}), make(chan struct{})
		if err := h.get(old).Do(groupID(0), func(*Group) { close(stands); <-goOn }); err != nil {
			t.Fatal(err)
		}
		<-stands
		next := leader(old)
		if got := machines[old].shows(h.get(old)); got == term && term > 0 {
			t.Errorf("broker %d leads, and broker %d shows what it knew in term %d", next, old, term)
		}
		close(goOn)
		for end := time.Now().Add(300 * time.Millisecond); time.Now().Before(end); {
			if got := machines[old].shows(h.get(old)); got == term && term > 0 {
				t.Fatalf("broker %d leads, and broker %d, which goes on, shows what it knew in term %d", next, old, term)
			}
		}
	}
}

// Both other brokers go down for a leader, and answers that they sent before arrive late. With them
// the leader commits an entry of its term, which says nothing about who leads now. So it stays not
// Ready until a majority confirms it.
func TestLateAnswersDoNotEndDoubt(t *testing.T) {
	for _, entries := range []int{0, 1} { // 0: the leader's first entry is the one that is committed late
		cryptotest.SetGlobalRandom(t, 1)
		c := newCluster(t, 1, 1, Fault{})
		c.calm = true
		var leader *clusterMember
		leads := func() bool {
			for _, m := range c.members {
				if l := m.tape[0].lead; l.Leading && l.Ready == (entries > 0) {
					leader = m
				}
			}
			return leader != nil
		}
		// One message at a time, so that the leader is found before anybody answers its first entry.
		for !leads() {
			if len(c.net) == 0 {
				for _, m := range c.members {
					m.node.Tick()
					rest(m.node)
				}
				continue
			}
			c.passOn(nil)
		}
		for range entries {
			_ = leader.node.Do(groupID(0), func(g *Group) { _, _ = g.Propose([]byte("late")) })
			rest(leader.node)
		}
		var late []Message
		for len(c.net) > 0 {
			c.passOn(func(m Message) bool {
				if m.Node == int32(leader.id) {
					late = append(late, m)
				}
				return m.Node != int32(leader.id)
			})
		}
		for _, m := range c.members {
			if m != leader {
				leader.node.PeerDown(int32(m.id))
			}
		}
		before := leader.tape[0].committed
		leader.node.Receive(late)
		rest(leader.node)
		if leader.tape[0].committed <= before {
			t.Fatalf("%d entries: the late answers committed nothing", entries)
		}
		if leader.tape[0].lead.Ready {
			t.Errorf("%d entries: the leader is Ready, and no majority has confirmed it since it lost the others", entries)
		}
		c.beats(4 * heartbeatTicks)
		if l := leader.tape[0].lead; !l.Ready {
			t.Errorf("%d entries: a majority answers, and the leader is %+v", entries, l)
		}
	}
}

// passOn delivers the oldest message, unless pass refuses it.
func (c *cluster) passOn(pass func(Message) bool) {
	msg := c.net[0]
	c.net = c.net[1:]
	if pass == nil || pass(msg) {
		to := c.members[msg.Node-1].node
		to.Receive([]Message{msg})
		rest(to)
	}
}

// A short stall of the loop interrupts no producer. A leader that was quiesced serves readers again
// only after a majority has answered, because it may have missed an election.
func TestLeaderStaysReadyAfterAStall(t *testing.T) {
	for _, quiesced := range []bool{false, true} {
		n := newFarNet(t, 1, 0, Fault{})
		leader := n.lead(t)
		for range 2 * quiesceTicks {
			if !quiesced {
				n.work(leader)
			}
			n.beat()
		}
		leader.node.shard(groupID(0)).resumeAfterStall()
		if ready, serves := leader.tape[0].lead.Ready, leader.shows(0); !ready || serves == quiesced {
			t.Errorf("quiesced %v: Ready is %v, and the leader serves readers: %v", quiesced, ready, serves)
		}
		if n.beat(); !leader.shows(0) {
			t.Errorf("quiesced %v: a majority has answered, but the leader refuses readers", quiesced)
		}
	}
}

// Nothing shows a quiesced leader with a blocked loop that the others elect another one. So it
// serves no readers, although their brokers answer.
func TestQuiescedLeaderWithABlockedLoopShowsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := openHosts(t, func(int32) disk.FS { return disk.NewMem(0) })
		for node, one := range h.all {
			gc := GroupConfig{ID: groupID(0), Replica: uint64(node), Voters: []uint64{1, 2, 3}, StateMachine: quiet{},
				NodeOf: func(r uint64) (int32, bool) { return int32(r), true }, Order: func() []uint64 { return []uint64{1, 2, 3} }}
			if err := one.Start(gc); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(2 * quiesceTicks * TickEveryDefault)
		leader := h.get(1)
		if leader.Stats().Quiesced != 1 || leader.Unconfirmed(groupID(0)) {
			t.Fatal("broker 1 has no quiesced leader that serves readers")
		}
		// From now on, the leader's loop is blocked for a second, and no message reaches the others.
		h.mu.Lock()
		clear(h.all)
		h.mu.Unlock()
		if err := leader.Do(groupID(0), func(g *Group) { time.Sleep(time.Second); g.wake() }); err != nil {
			t.Fatal(err)
		}
		time.Sleep(stalledTicks * TickEveryDefault)
		for step := range 200 {
			if time.Sleep(10 * time.Millisecond); !leader.Unconfirmed(groupID(0)) {
				t.Fatalf("step %d: the leader serves readers", step)
			}
		}
	})
}

// The followers agree to quiesce, but their answers reach the leader only after a stall.
func TestAnswersFromBeforeAStallQuiesceNoLeader(t *testing.T) {
	n := newFarNet(t, 1, 0, Fault{})
	leader := n.lead(t)
	s := leader.node.shard(groupID(0))
	for range electionTicks {
		n.beat()
	}
	s.groups[groupID(0)].askQuiesce()
	s.work()
	if len(n.net) != 2 {
		t.Fatalf("the leader has asked %d followers", len(n.net))
	}
	s.resumeAfterStall()
	for len(n.net) > 0 {
		n.passOn(nil)
	}
	if leader.node.Stats().Quiesced > 0 {
		t.Error("the leader has quiesced")
	}
}

// The users of an essential group check no lease.
func TestStallTakesReadyWhereALeaseIsNotEnough(t *testing.T) {
	n := newFarNet(t, 1, 0, Fault{})
	leader := n.lead(t)
	s := leader.node.shard(groupID(0))
	s.groups[groupID(0)].essential = true
	if s.resumeAfterStall(); leader.tape[0].lead.Ready {
		t.Error("the leader is still Ready")
	}
	if n.beat(); !leader.shows(0) {
		t.Error("a majority has answered, but the leader refuses readers")
	}
}
