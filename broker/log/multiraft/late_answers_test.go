package multiraft

import (
	"math/rand/v2"
	"testing"
)

// starve runs the network like a machine without idle processors. The messages of up to gapMax
// ticks arrive together, and the heartbeats between the brokers do not show that. It returns in how
// many ticks the leader has refused readers.
func (n *farNet) starve(rng *rand.Rand, leader *clusterMember, ticks, gapMax int) (refused int) {
	for end := n.tick + ticks; n.tick < end; {
		for left := 1 + rng.IntN(gapMax); left > 0; left-- {
			n.held = left - 1
			n.work(leader)
			if n.beat(); !leader.shows(0) {
				refused++
			}
		}
	}
	return refused
}

// Brokers that answer later and later keep their leader, and it serves readers.
func TestLateAnswersStartNoElection(t *testing.T) {
	for seed := range uint64(5) {
		n, rng := newFarNet(t, seed, 0, Fault{}), rand.New(rand.NewPCG(seed, 1))
		leader := n.lead(t)
		term := leader.tape[0].lead.Term
		n.starve(rng, leader, 100, 6)
		n.starve(rng, leader, 100, 10)
		if refused := n.starve(rng, leader, 300, 14); refused > 10 {
			t.Errorf("seed %d: the leader has refused readers in %d of 300 ticks", seed, refused)
		}
		n.starve(rng, leader, 300, 24)
		if l := leader.tape[0].lead; !l.Ready || l.Term != term {
			t.Errorf("seed %d: the leader of term %d is now %+v", seed, term, l)
		}
		n.verify(t)
	}
}

// A leader falls silent, although its broker stays up. The others replace it during an overload,
// and as fast as ever once that is over. The two leaders never serve readers at the same time.
func TestSilentLeaderIsReplacedAfterLateAnswers(t *testing.T) {
	for _, c := range []struct{ calmTicks, ticksMax int }{{0, 9 * electionTicks}, {900, 3 * electionTicks}} {
		for seed := range uint64(3) {
			n, rng := newFarNet(t, seed, 0, Fault{}), rand.New(rand.NewPCG(seed, 1))
			old := n.lead(t)
			for _, gapMax := range []int{6, 10, 14} {
				n.starve(rng, old, 100, gapMax)
			}
			n.starve(rng, old, c.calmTicks, 1)
			replaced := false
			for range c.ticksMax {
				n.beat(old.id)
				for _, m := range n.members {
					replaced = replaced || m != old && m.shows(0)
				}
				if replaced && old.shows(0) {
					t.Fatalf("%+v, seed %d: two leaders serve readers", c, seed)
				}
			}
			if !replaced {
				t.Errorf("%+v, seed %d: nobody has replaced the leader", c, seed)
			}
		}
	}
}

// Late answers slow the timeouts of partitions, but not those of the controller.
func TestEssentialGroupKeepsItsTimeouts(t *testing.T) {
	for _, essential := range []bool{false, true} {
		g := leaderAt(new(int64))
		g.essential = essential
		if g.paceBy(g.longestLease()); g.clock.tick() != essential {
			t.Errorf("essential %v: the clock skips %d ticks", essential, g.clock.skip)
		}
	}
}
