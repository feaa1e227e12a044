package cluster

import (
	"fmt"
	"slices"
	"strings"

	"tidewater/internal/record"
)

// Observer is what a broker knows about the cluster in addition to its view, which is only as new
// as the last command of the controller.
type Observer struct {
	// Up reports whether this broker gets heartbeats from another one.
	Up func(node int32) bool
	// Leader returns the leader as this broker's own replica knows it; ok is false if it has no replica
	// of the partition.
	Leader func(record.PartitionID) (node int32, epoch record.LeaderEpoch, ok bool)
}

// PartitionHealth is the state of one partition.
type PartitionHealth struct {
	Topic     string
	Partition int32
	Leader    int32 // NoLeader if there is none, its broker does not answer, or it has no majority
	Epoch     record.LeaderEpoch
	Replicas  []int32 // the most preferred first; during a move also those that leave
	// Missing are the brokers among Replicas whose replicas cannot vote: the broker does not answer, is
	// unknown, or has another disk.
	Missing []int32
	// Adding and Removing are the brokers that a current move adds and removes.
	Adding, Removing []int32
	// Lost: so many replicas are missing that no leader can be elected until one of them returns.
	Lost bool
}

// UnderReplicated reports whether a replica is missing.
func (h *PartitionHealth) UnderReplicated() bool { return len(h.Missing) > 0 }

// Leaderless reports whether the partition has no leader.
func (h *PartitionHealth) Leaderless() bool { return h.Leader == NoLeader }

// Moving reports whether the replicas are changing.
func (h *PartitionHealth) Moving() bool { return len(h.Adding)+len(h.Removing) > 0 }

// Health returns the state of every partition, by topic name and number, as this broker sees it. It
// works without a leader of the controller.
func (v *View) Health(o Observer) []PartitionHealth {
	out := make([]PartitionHealth, 0, v.partitions)
	for _, t := range v.Topics() {
		for i := range t.Partitions {
			out = append(out, v.healthOf(t, int32(i), o))
		}
	}
	return out
}

// FirstLed returns the first partition of a topic that has a leader by Health, and that leader. It
// returns -1 and NoLeader if there is none.
func (v *View) FirstLed(t *Topic, o Observer) (partition, leader int32) {
	for n := range int32(len(t.Partitions)) {
		if h := v.healthOf(t, n, o); !h.Leaderless() {
			return n, h.Leader
		}
	}
	return -1, NoLeader
}

func (v *View) healthOf(t *Topic, number int32, o Observer) PartitionHealth {
	p := &t.Partitions[number]
	h := PartitionHealth{Topic: t.Name, Partition: number, Leader: p.Leader, Epoch: p.LeaderEpoch,
		Replicas: p.Nodes(), Adding: p.Adding(), Removing: p.Removing()}
	node, epoch, local := o.Leader(record.PartitionID{Topic: t.ID, Partition: number})
	if local {
		h.Leader, h.Epoch = node, epoch
	}
	if h.Leader != NoLeader && !o.Up(h.Leader) {
		h.Leader = NoLeader
	}
	if t.Followed() {
		if !h.Leaderless() {
			h.Replicas = []int32{h.Leader}
		}
		return h
	}
	voters, alive := 0, 0
	for _, r := range p.Replicas {
		there := v.there(r, o.Up)
		if !there && !slices.Contains(h.Missing, r.Node) {
			h.Missing = append(h.Missing, r.Node)
		}
		if p.Move == nil || !slices.Contains(p.Move.Adding, r.ID) {
			if voters++; there {
				alive++
			}
		}
	}
	// The view keeps the last leader until another one reports, which none can without a majority.
	// During a move, the view does not show which replicas vote.
	if !local && p.Move == nil && alive <= voters/2 {
		h.Leader = NoLeader
	}
	h.Lost = h.Leader == NoLeader && alive <= voters/2
	return h
}

// there reports whether a replica can vote: its broker answers, and has the replica's disk.
func (v *View) there(r Replica, up func(node int32) bool) bool {
	b := v.brokers[r.Node]
	return b != nil && r.ID >= b.ReplicaFloor && up(r.Node)
}

// missed returns what would lose its majority if a broker were stopped now, although it would keep
// it if all other brokers were healthy. The other brokers that count as missing do not answer, have
// lost a disk, or are in maintenance, so that they may be stopped, too. voters are the brokers that
// vote in the controller's group, NoLeader for a replaced disk. The result is nil if the broker can
// be stopped.
func (v *View) missed(node int32, voters []int32, up func(node int32) bool) error {
	if !up(node) {
		return nil // stopping it changes nothing
	}
	var missing []int32
	tips := func(voters, lack []int32) bool {
		n := len(voters)
		if !slices.Contains(voters, node) || len(lack) == 0 || n-1 <= n/2 || n-1-len(lack) > n/2 {
			return false
		}
		missing = append(missing, lack...)
		return true
	}
	var lack []int32
	for _, n := range voters {
		if b := v.brokers[n]; n != node && (b == nil || b.Maintenance || !up(n)) {
			lack = append(lack, n)
		}
	}
	var what []string
	if tips(voters, lack) {
		what = append(what, "the controller")
	}
	partitions := 0
	for _, t := range v.topics { // a sum, so order does not matter
		for i := range t.Partitions {
			if tips(v.votersOf(&t.Partitions[i], node, up)) {
				partitions++
			}
		}
	}
	if partitions > 0 {
		what = append(what, fmt.Sprintf("%d partitions", partitions))
	}
	if len(what) == 0 {
		return nil
	}
	slices.Sort(missing)
	missing = slices.Compact(missing)
	var why []string
	if missing[0] == NoLeader {
		why, missing = append(why, "a broker with a new disk does not vote for the controller yet"), missing[1:]
	}
	if len(missing) > 0 {
		why = append(why, fmt.Sprintf("these are down, in maintenance or have a new disk: %v", missing))
	}
	return fmt.Errorf("%w: %s would lose their majority without broker %d, since %s; wait until they are back, or go on all the same with --force",
		ErrInvalidRequest, strings.Join(what, " and "), node, strings.Join(why, ", and "))
}

// votersOf returns the brokers that vote in a partition, and those of them, except node, that
// cannot vote or may be stopped.
func (v *View) votersOf(p *Partition, node int32, up func(node int32) bool) (voters, lack []int32) {
	for _, r := range p.Replicas {
		if p.Move != nil && slices.Contains(p.Move.Adding, r.ID) {
			continue
		}
		voters = append(voters, r.Node)
		if r.Node != node && (!v.there(r, up) || v.brokers[r.Node].Maintenance) {
			lack = append(lack, r.Node)
		}
	}
	return voters, lack
}

// Balance describes how evenly the load is divided among the brokers that can have replicas.
type Balance struct {
	// Moves is the number of current moves.
	Moves int
	// ReplicasMin and ReplicasMax are the lowest and highest number of replicas on a broker, LedMin and
	// LedMax those of the partitions that a broker should lead.
	ReplicasMin, ReplicasMax int
	LedMin, LedMax           int
	// Waiting is the number of replicas that still have to move away, from brokers that drain or are
	// unknown.
	Waiting int
}

// Even reports whether the balancer has nothing to do, except perhaps to balance bytes.
func (b *Balance) Even() bool {
	return b.Moves == 0 && b.Waiting == 0 && b.ReplicasMax-b.ReplicasMin < 2 && b.LedMax-b.LedMin < 2
}

// Balance returns the state of the balance.
func (v *View) Balance() Balance {
	out := Balance{Moves: v.moves}
	first := true
	placed := 0
	for _, b := range v.Brokers() {
		l := v.Load(b.ID)
		placed += l.Replicas
		if b.Draining {
			out.Waiting += l.Replicas
		}
		if !b.Placeable() {
			continue
		}
		if first {
			out.ReplicasMin, out.LedMin, first = l.Replicas, l.First, false
		}
		out.ReplicasMin, out.ReplicasMax = min(out.ReplicasMin, l.Replicas), max(out.ReplicasMax, l.Replicas)
		out.LedMin, out.LedMax = min(out.LedMin, l.First), max(out.LedMax, l.First)
	}
	all := 0
	for _, l := range v.loads {
		all += l.Replicas
	}
	out.Waiting += all - placed
	return out
}
