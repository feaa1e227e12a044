package cluster

import (
	"slices"
	"testing"
	"time"

	"tidewater/internal/record"
)

// A broker is lost for good, and so is the one to which its replica was being brought, before
// it had come there. Shows that the partition is repaired all the same: a move that cannot end
// would keep it, and others, from that for ever.
func TestRepairOutlivesItsTarget(t *testing.T) {
	for _, disk := range []bool{false, true} {
		w := &plannerWorld{t: t, r: newRand(1), s: stateOf(emptyView()), now: time.UnixMilli(1_000_000)}
		for id := range int32(4) {
			w.register(id, 1)
		}
		w.apply(&CreateTopic{ID: record.TopicID{1}, Name: "t", Assignment: [][]int32{{0, 1, 2}}})
		w.lead(record.TopicID{1})
		id := record.PartitionID{Topic: record.TopicID{1}}
		lose := func(node int32) {
			w.apply(&SetLiveness{NowMs: w.now.UnixMilli(), Offline: []int32{node}})
			w.now = w.now.Add(2 * time.Minute)
		}
		lose(2)
		w.begin()
		if p := w.s.v.PartitionOf(id); !slices.Equal(p.Adding(), []int32{3}) {
			t.Fatalf("to be brought to %v", p.Adding())
		}
		if disk {
			w.register(3, 1) // it is back, and has forgotten all
		} else {
			lose(3)
		}
		w.register(4, 1)
		for range 4 {
			w.begin()
			if m := w.s.v.PartitionOf(id).Move; m != nil &&
				(m.Joining || !slices.ContainsFunc(with(w.s.v.PartitionOf(id).Replicas, m.Adding), w.balancer().gone)) {
				w.apply(&StepMove{Partition: id, Adding: m.Adding, Removing: m.Removing})
				w.apply(&StepMove{Partition: id, Adding: m.Adding, Removing: m.Removing, Done: true})
			}
		}
		if p := w.s.v.PartitionOf(id); p.Move != nil || w.balancer().live(p) != 3 {
			t.Errorf("replicas %v, move %+v", p.Replicas, p.Move)
		}
	}
}

// The broker to which a replica was brought is lost for good just when the replica is to get
// its vote, and there is no way back any more. Shows that the move goes on without it, as far
// as the others are a majority: the partition can be repaired then. One that is away for a
// moment is waited for.
func TestMoveOutlivesItsTarget(t *testing.T) {
	p := &Partition{Replicas: []Replica{{Node: 4, ID: 14}, {Node: 2, ID: 2}, {Node: 3, ID: 3}, {Node: 1, ID: 1}}, Leader: 2,
		Move: &Move{Adding: []uint64{14}, Removing: []uint64{1}, Joining: true}}
	s := &GroupStatus{Leading: true, Replica: 2, Committed: 400, Members: Members{Voters: []uint64{1, 2, 3}, Learners: []uint64{14}}}
	for id := range uint64(3) {
		s.Members.Replicas = append(s.Members.Replicas, member(id+1, 400, true))
	}
	away := member(14, 300, false)
	away.Active = false
	s.Members.Replicas = append(s.Members.Replicas, away)
	for want, gone := range map[string]bool{"false false [] 0": false, "false false [v14 r1] 0": true} {
		if got := nextStep(p, s, func(r Replica) bool { return gone && r.ID == 14 }).String(); got != want {
			t.Errorf("gone %v: got %s, want %s", gone, got, want)
		}
	}
	s.Members.Replicas[2].Active = false // the third: two of three are not there
	if got := nextStep(p, s, func(r Replica) bool { return r.ID == 14 }).String(); got != "false false [] 0" {
		t.Errorf("without a majority: %s", got)
	}
}
