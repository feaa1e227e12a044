package cluster

import "slices"

// Move is a current change of a partition's replicas. New replicas join as learners and catch up.
// Then one joint change makes the target replicas the voters.
type Move struct {
	// Adding and Removing are ids of the partition's Replicas.
	Adding   []uint64 `cbor:"1,keyasint,omitempty"`
	Removing []uint64 `cbor:"2,keyasint,omitempty"`
	// Before are the ids before the move, in their order. A cancelled move returns to them.
	Before []uint64 `cbor:"3,keyasint,omitempty"`
	// Joining: the joint change may have started, so the move cannot be cancelled.
	Joining   bool  `cbor:"4,keyasint,omitempty"`
	StartedMs int64 `cbor:"5,keyasint,omitempty"` // milliseconds since the Unix epoch
}

// Nodes returns the brokers of the replicas, in the order of preference, each once. During a move,
// those of the target come first.
func (p *Partition) Nodes() []int32 { return nodesOf(p.Replicas) }

// Target returns the replicas after the current move. Without a move these are the present ones.
func (p *Partition) Target() []Replica {
	if p.Move == nil {
		return p.Replicas
	}
	return without(p.Replicas, p.Move.Removing)
}

// Adding and Removing return the brokers that a move adds and removes, nil without a move. A broker
// whose disk was replaced is in both.
func (p *Partition) Adding() []int32   { return p.moving(func(m *Move) []uint64 { return m.Adding }) }
func (p *Partition) Removing() []int32 { return p.moving(func(m *Move) []uint64 { return m.Removing }) }

func (p *Partition) moving(ids func(*Move) []uint64) []int32 {
	if p.Move == nil {
		return nil
	}
	return nodesOf(with(p.Replicas, ids(p.Move)))
}

// Joining says how a replica starts that is not in its broker's journal. false: as one of the first
// members, which are the Replicas. true: without members, and the group's leader adds it.
//
// Use a view from Controller.Fresh. In an older view, a replica may look like a first member
// although it has left the group since, and was removed from the journal. It would then start the
// group a second time.
func (p *Partition) Joining() bool { return p.Moved }

// Voters returns the ids of the first members, for a replica that is not Joining.
func (p *Partition) Voters() []uint64 { return idsOf(p.Replicas) }

// NodeOf returns the broker of one of the partition's replicas.
func (p *Partition) NodeOf(id uint64) (int32, bool) {
	for _, r := range p.Replicas {
		if r.ID == id {
			return r.Node, true
		}
	}
	return 0, false
}

// ReplicaOn returns the replica of p that node should have open. ok is false if there is none, or
// if it was on a disk that the node no longer has.
func (v *View) ReplicaOn(p *Partition, node int32) (Replica, bool) {
	b := v.brokers[node]
	for _, r := range p.Replicas {
		if r.Node == node && (b == nil || r.ID >= b.ReplicaFloor) {
			return r, true
		}
	}
	return Replica{}, false
}

// CountsOnLost reports whether a member of p was on a disk that node no longer has.
func (v *View) CountsOnLost(p *Partition, node int32) bool {
	b := v.brokers[node]
	return b != nil && slices.ContainsFunc(p.Replicas, func(r Replica) bool { return r.Node == node && r.ID < b.ReplicaFloor })
}

func idsOf(rs []Replica) []uint64 {
	out := make([]uint64, len(rs))
	for i, r := range rs {
		out[i] = r.ID
	}
	return out
}

func nodesOf(rs []Replica) []int32 {
	out := make([]int32, 0, len(rs))
	for _, r := range rs {
		if !slices.Contains(out, r.Node) {
			out = append(out, r.Node)
		}
	}
	return out
}

// with and without return the replicas whose ids are, or are not, in ids.
func with(rs []Replica, ids []uint64) []Replica {
	return slices.DeleteFunc(slices.Clone(rs), func(r Replica) bool { return !slices.Contains(ids, r.ID) })
}

func without(rs []Replica, ids []uint64) []Replica {
	return slices.DeleteFunc(slices.Clone(rs), func(r Replica) bool { return slices.Contains(ids, r.ID) })
}
