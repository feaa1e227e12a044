package multiraft

import (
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
