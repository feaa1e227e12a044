package multiraft

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/internal/disk"
	"tidewater/internal/limit/fair"
)

// One client sends as many tasks as it may. The loop needs 0.2 ms for each, so a full queue would
// outlast any lease.
func TestFloodOfOneClientLeavesTheLoopResponsive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := openHost(t, disk.NewMem(0), func(c *Config) { c.Shards, c.TickEvery, c.Transport = 1, TickEveryDefault, struct{ noTransport }{} })
		if err := h.Start(GroupConfig{ID: groupID(1), Replica: 1, StateMachine: newSafeTape()}); err != nil {
			t.Fatal(err)
		}
		sent, stalled := 0, 0
		for began := time.Now(); time.Since(began) < 20*time.Second; {
			time.Sleep(h.ProposalDelay(fair.Client{User: "eve"}))
			if err := h.DoWithin(groupID(1), time.Minute, func(*Group) { time.Sleep(200 * time.Microsecond) }); err != nil {
				t.Fatal(err)
			}
			if h.Unconfirmed(groupID(1)) {
				t.Fatal("a group without other members refuses readers")
			}
			if time.Since(began) > 10*time.Second {
				if sent++; h.loops[0].inbox.pace.stalled(h.now(), h.stalledAfter()) {
					stalled++
				}
			}
		}
		if sent < 25_000 || stalled > sent/10 {
			t.Errorf("the loop can run 50,000 tasks; it has got %d, and was stalled after %d of them", sent, stalled)
		}
	})
}

// A sole replica gets a second voter that never answers, so it has no lease.
func TestReplicaNeedsALeaseOnceItHasAnotherVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := openHost(t, disk.NewMem(0), func(c *Config) { c.Transport = struct{ noTransport }{} })
		if err := h.Start(GroupConfig{ID: groupID(1), Replica: 1, StateMachine: newSafeTape()}); err != nil {
			t.Fatal(err)
		}
		for _, kind := range []raftpb.ConfChangeType{raftpb.ConfChangeAddLearnerNode, raftpb.ConfChangeAddNode} {
			synctest.Wait()
			if err := h.Do(groupID(1), func(g *Group) {
				// ProposeConfChangeV2 refuses a voter that has not caught up.
				if err := g.node.ProposeConfChange(changes(kind, 2)); err != nil {
					t.Error(err)
				}
				g.unseen = true
				g.shard.touch(g)
			}); err != nil {
				t.Fatal(err)
			}
		}
		if synctest.Wait(); !h.Unconfirmed(groupID(1)) {
			t.Error("the leader serves readers without a majority")
		}
	})
}

// Each pass of broker 1 is slow. Broker 2 slows the work for broker 1, and no other work.
func TestOtherBrokersLearnOfCongestion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := openHosts(t, func(int32) disk.FS { return disk.NewMem(0) })
		busy, other, eve := all.get(1), all.get(2), fair.Client{User: "eve"}
		var there, elsewhere time.Duration
		for range 10 {
			// These tasks share a pass, because they are queued by the loop itself.
			busy.everywhere(func(s *shard) {
				for range congestedWorkMin {
					busy.state.post(s, func() { time.Sleep(time.Millisecond) })
				}
			})
			time.Sleep(300 * time.Millisecond)
			for range 1000 {
				busy.ProposalDelay(eve)
				there += other.PeerDelay(eve, 1)
				elsewhere += other.PeerDelay(eve, 3) + other.ProposalDelay(eve)
			}
		}
		if there == 0 || elsewhere != 0 {
			t.Errorf("work for the congested broker has waited %v, and other work %v", there, elsewhere)
		}
		if !busy.Congested() || other.Congested() {
			t.Errorf("the busy broker is congested: %t, and the other one: %t", busy.Congested(), other.Congested())
		}
		for _, h := range []*Host{busy, other} {
			if got := h.Overloaded(time.Second); !slices.Equal(got, []int32{1}) {
				t.Errorf("broker %d reports %v as overloaded", h.cfg.Node, got)
			}
		}
		if time.Sleep(fair.CalmAfter); busy.Congested() {
			t.Error("the congestion does not end")
		}
	})
}
