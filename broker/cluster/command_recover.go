package cluster

import (
	"fmt"
	"slices"

	"tidewater/internal/record"
)

// LostBroker is a broker that was given up, with its disk id. If it comes back with that disk, it
// is refused. With an empty disk it joins as a new broker.
type LostBroker struct {
	Node int32    `cbor:"1,keyasint,omitempty"`
	Disk [16]byte `cbor:"2,keyasint"`
}

// RecoveredReplica is the only remaining replica of a partition. It had the id From on the
// recovering broker, and continues with the id To.
type RecoveredReplica struct {
	Partition record.PartitionID `cbor:"1,keyasint"`
	From      uint64             `cbor:"2,keyasint,omitempty"`
	To        uint64             `cbor:"3,keyasint,omitempty"`
	// Cut says where the log of that replica ends. Its Epoch is 0 if that end is not known.
	Cut LogCut `cbor:"4,keyasint,omitempty"`
}

// Recover continues groups that lost their majority for good, with the replicas of one broker. It
// can be applied again without effect.
type Recover struct {
	Node int32 `cbor:"1,keyasint,omitempty"`
	// Controller is the broker's new replica id in the controller's group, 0 if that group still has
	// its majority.
	Controller uint64             `cbor:"2,keyasint,omitempty"`
	Lost       []LostBroker       `cbor:"3,keyasint,omitempty"`
	Partitions []RecoveredReplica `cbor:"4,keyasint,omitempty"`
	// The counters are raised to at least these values: the lost brokers may have got ids that this log
	// does not have.
	ReplicaIDFloor    uint64 `cbor:"5,keyasint,omitempty"`
	ControllerIDFloor uint64 `cbor:"6,keyasint,omitempty"`
	ProducerIDFloor   int64  `cbor:"7,keyasint,omitempty"`
}

func (r *Recover) kind() uint64 { return kindRecover }

func (r *Recover) apply(s *state) (any, error) {
	self := s.v.brokers[r.Node]
	if self == nil {
		return nil, fmt.Errorf("%w: %d", ErrUnknownBroker, r.Node)
	}
	s.v.nextReplicaID = max(s.v.nextReplicaID, r.ReplicaIDFloor)
	s.v.nextControllerID = max(s.v.nextControllerID, r.ControllerIDFloor)
	s.v.nextProducerID = max(s.v.nextProducerID, r.ProducerIDFloor)
	if r.Controller != 0 && self.Controller != r.Controller {
		b := *self
		b.Controller = r.Controller
		brokerTable.put(s, r.Node, &b)
	}
	for _, l := range r.Lost {
		if b := s.v.brokers[l.Node]; b == nil || b.Disk != l.Disk || l.Node == r.Node {
			continue // it has joined again with another disk, or was removed before
		}
		brokerTable.remove(s, l.Node)
		sessionTable.remove(s, l.Node)
		if s.v.brokerConfigs[l.Node] != nil {
			brokerConfigTable.remove(s, l.Node)
		}
	}
	s.pauseLinks()
	for _, p := range r.Partitions {
		// Skip a partition that was deleted, or has been recovered.
		_ = s.changePartition(p.Partition, func(old Partition) (Partition, error) {
			if !slices.Contains(old.Replicas, Replica{Node: r.Node, ID: p.From}) {
				return old, ErrConflict
			}
			old.Replicas, old.Move, old.Moved = []Replica{{Node: r.Node, ID: p.To}}, nil, true
			old.Leader = NoLeader // until the replica reports itself, in a higher epoch
			if p.Cut.Epoch > 0 {
				old.Cuts = addCut(old.Cuts, p.Cut)
			}
			return old, nil
		})
	}
	return nil, nil
}
