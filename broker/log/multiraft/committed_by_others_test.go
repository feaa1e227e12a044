package multiraft

import (
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/record"
	"tidewater/internal/testwait"
)

// CommittedByOthers implements StateMachine. It comes before Commit, and its index increases.
func (t *tape) CommittedByOthers(last record.Index) {
	if last <= max(t.committed, t.committedByOthers) || last > t.last() || !t.lead.Ready {
		t.fault("decided %d after %d, committed %d, last %d, %+v", last, t.committedByOthers, t.committed, t.last(), t.lead)
	}
	t.committedByOthers = last
}

// CommittedByOthers is as final as Commit.
func (t *clusterTape) CommittedByOthers(last record.Index) {
	from := max(t.committed, t.committedByOthers) + 1
	t.tape.CommittedByOthers(last)
	t.agreed(from, last)
}

// While a leader's own disk does not answer, its machine gets the entries that both followers have
// flushed. They survive the loss of the leader.
func TestFollowersDecideWithoutTheLeadersDisk(t *testing.T) {
	c, leader, others := heldCluster(t, Fault{})
	index := leader.ask("a")
	flush := func(m *clusterMember) {
		c.pass(m, nil)
		for m.node.Step() {
		}
		c.pass(leader, nil)
	}
	flush(others[0])
	if leader.tape[0].committedByOthers >= index {
		t.Fatal("decided by one of three disks")
	}
	flush(others[1])
	if tape := leader.tape[0]; tape.committedByOthers != index || tape.committed >= index {
		t.Fatalf("decided up to %d of %d, committed %d", tape.committedByOthers, index, tape.committed)
	}
	c.settle()
	c.agree()
	for _, m := range c.members {
		m.tape[0].check(t)
		if m.tape[0].committed < index {
			t.Errorf("node %d committed %d of %d", m.id, m.tape[0].committed, index)
		}
	}
	for _, f := range c.faults {
		t.Error(f)
	}
}

// A broker whose disk stops for a moment continues with the disks of its followers, for more than a
// few batches. If the stop lasts, other brokers become leaders.
func TestHostWorksWhileItsDiskStandsStill(t *testing.T) {
	// With a real clock, a busy machine may not commit all entries within standsAfter.
	synctest.Test(t, hostWorksWhileItsDiskStandsStill)
}

func hostWorksWhileItsDiskStandsStill(t *testing.T) {
	h, still, moves := openStandingHosts(t)
	machines := startThree(t, h, 1)
	leader := <-machines[0][1].ready
	still.Store(leader)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for range 5 * batchesInFlightMax {
			proposed := make(chan record.Index, 1)
			_ = h.get(leader).Do(groupID(0), func(g *Group) {
				index, err := g.Propose([]byte("x"))
				if err != nil {
					t.Error(err)
				}
				proposed <- index
			})
			machines[0][leader].wait(<-proposed)
		}
	}()
	for _, what := range []string{"its disk is waited for", "nobody else leads"} {
		select {
		case <-done:
			done = nil
		case next := <-machines[0][leader].ready:
			if done != nil || next == leader {
				t.Errorf("broker %d leads while %d works", next, leader)
			}
		case <-time.After(testwait.Max):
			t.Error(what)
		}
	}
	close(moves)
}
