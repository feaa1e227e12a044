package multiraft

import (
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/disk"
	"tidewater/internal/limit/fair"
)

func (n *farNet) setOverloaded(overloaded bool) {
	for _, m := range n.members {
		m.node.SetOverloaded(overloaded)
	}
}

// lateIdleGroup returns an idle group whose answers take 600 ms, so that it cannot quiesce.
func lateIdleGroup(t *testing.T, seed uint64, overloaded bool) (*farNet, *clusterMember) {
	n := newFarNet(t, seed, 0, Fault{})
	leader := n.lead(t)
	for n.held < 6 {
		for range 2 * electionTicks {
			n.work(leader)
			n.beat()
		}
		n.held++
	}
	n.setOverloaded(overloaded)
	for range 2 * quiesceTicks {
		n.beat()
	}
	return n, leader
}

// The heartbeats of idle groups must not keep up an overload. Afterwards the same leader quiesces.
func TestIdleGroupDozesInAnOverload(t *testing.T) {
	sent := map[bool]int{}
	for _, overloaded := range []bool{false, true} {
		n, leader := lateIdleGroup(t, 1, overloaded)
		term, before := leader.tape[0].lead.Term, n.sent
		for range 5 * dozeTicks {
			n.beat()
		}
		sent[overloaded], n.held = n.sent-before, 0
		n.setOverloaded(false)
		for range 10 * lateMemoryTicks {
			n.beat()
		}
		if l := leader.tape[0].lead; l.Term != term || !leader.shows(0) || leader.node.Stats().Quiesced != 1 {
			t.Errorf("overloaded %t: the leader of term %d is now %+v, with %+v", overloaded, term, l, leader.node.Stats())
		}
		n.verify(t)
	}
	if sent[true] == 0 || sent[true] > sent[false]/8 {
		t.Errorf("a dozing group sends %d messages, and one that is awake %d", sent[true], sent[false])
	}
}

// The followers replace a dozing leader whose broker still seems to get answers. It never serves
// readers next to its successor, even if a proposal wakes it.
func TestCutOffDozingLeaderShowsNothing(t *testing.T) {
	for phase := range dozeTicks / 8 {
		n, old := lateIdleGroup(t, uint64(phase), true)
		for range 8 * phase {
			n.beat()
		}
		n.held = 0
		for _, m := range n.members {
			if m != old {
				m.node.PeerDown(int32(old.id))
			}
		}
		replaced := false
		for tick := range 3 * dozeTicks {
			if tick == 2*dozeTicks {
				n.work(old)
			}
			n.beat(old.id)
			for _, m := range n.members {
				replaced = replaced || m != old && m.shows(0)
			}
			if replaced && old.shows(0) {
				t.Fatalf("phase %d, tick %d: two leaders serve readers", phase, tick)
			}
		}
		if !replaced {
			t.Errorf("phase %d: nobody has replaced the leader", phase)
		}
	}
}

// Answers are fast although the brokers are overloaded. Readers then need not wait at all.
func TestDozingLeaderQuiescesIfItsFollowersAgreeInTime(t *testing.T) {
	n := newFarNet(t, 1, 0, Fault{})
	leader := n.lead(t)
	n.setOverloaded(true)
	for tick := range 2 * dozeTicks {
		if n.beat(); !leader.shows(0) {
			t.Fatalf("tick %d: the leader refuses readers", tick)
		}
	}
	if stats := leader.node.Stats(); stats.Quiesced != 1 {
		t.Errorf("the leader is not quiesced: %+v", stats)
	}
}

func TestDozingLeaderWithoutAnswersStepsDown(t *testing.T) {
	n, leader := lateIdleGroup(t, 1, true)
	for range 3 * dozeTicks {
		n.beat(leader.id)
	}
	if l := leader.tape[0].lead; l.Leading {
		t.Errorf("it still leads: %+v", l)
	}
}

// dozingHost returns a leader whose answers take 200 ms, and whose lease has ended while it dozed.
func dozingHost(t *testing.T) *Host {
	s, leader, _ := startSlowHosts(t)
	s.delay.Store(int64(100 * time.Millisecond))
	l := leader.leaseOf(groupID(0))
	for i := 0; !l.dozing.Load() || l.holds(leader.now()); i++ {
		if i == dozeTicks {
			t.Fatal("the leader does not doze")
		}
		leader.Receive([]Message{CongestionNotice(4, leader.cfg.Node, time.Second)})
		time.Sleep(2 * TickEveryDefault)
	}
	return leader
}

func dozesAfterATick(h *Host) bool {
	time.Sleep(TickEveryDefault)
	return h.leaseOf(groupID(0)).dozing.Load()
}

// Others have used up the rate for refused readers. A waiting one still needs only a round trip.
func TestWaitingReaderRousesADozingLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := dozingHost(t)
		leader.TrySteps(fair.Client{User: "all readers"}, rateMax)
		if !leader.AwaitMajority(t.Context(), groupID(0), time.Now(), 250*time.Millisecond) {
			t.Error("the reader is not served after a round trip")
		}
		time.Sleep(time.Second)
		if leader.Unconfirmed(groupID(0)); !dozesAfterATick(leader) {
			t.Error("a reader above its rate has woken the leader")
		}
	})
}

func TestRefusedReaderFindsALeaseAtItsNextAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := dozingHost(t)
		if !leader.Unconfirmed(groupID(0)) {
			t.Fatal("the leader has a lease")
		}
		if time.Sleep(2 * time.Second); leader.Unconfirmed(groupID(0)) {
			t.Error("the leader refuses the next attempt, too")
		}
	})
}

// A quiesced leader begins to doze between a reader's checks of its lease and of its brokers.
func TestReaderSeesALeaseThatEndsDuringItsCheck(t *testing.T) {
	l := new(lease)
	l.until.Store(forever)
	l.quiesced.Store(&[]int32{2, 3})
	h := openHost(t, disk.NewMem(0), func(c *Config) {
		c.Transport = struct{ noTransport }{}
		c.Answers = func(int32, time.Duration) bool {
			l.until.Store(0)
			l.quiesced.Store(nil)
			return true
		}
	})
	if h.live.Store(groupID(0), l); !h.Unconfirmed(groupID(0)) {
		t.Error("the reader is served without a lease")
	}
}
