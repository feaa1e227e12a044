package cluster

import (
	"fmt"
	"slices"

	"tidewater/internal/record"
)

// MoveOp starts or cancels the move of one partition.
type MoveOp struct {
	Partition record.PartitionID `cbor:"1,keyasint"`
	// Expected are the ids of the replicas for which the move was planned, in their order.
	Expected []uint64 `cbor:"2,keyasint,omitempty"`
	// Target are the brokers that should have the replicas, the most preferred first; nil cancels the
	// current move.
	Target []int32 `cbor:"3,keyasint,omitempty"`
}

// MovePartitions starts or cancels moves. The result is an []error in the order of Ops.
type MovePartitions struct {
	NowMs int64    `cbor:"1,keyasint,omitempty"` // milliseconds since the Unix epoch
	Ops   []MoveOp `cbor:"2,keyasint,omitempty"`
}

func (r *MovePartitions) kind() uint64 { return kindMovePartitions }

func (r *MovePartitions) apply(s *state) (any, error) {
	errs := make([]error, len(r.Ops))
	for i := range r.Ops {
		o := &r.Ops[i]
		errs[i] = s.changePartition(o.Partition, func(p Partition) (Partition, error) {
			if !slices.Equal(idsOf(p.Replicas), o.Expected) {
				return p, fmt.Errorf("%w: replicas of partition %s", ErrConflict, o.Partition)
			}
			if o.Target == nil {
				return p.takenBack()
			}
			return s.moved(p, o.Target, r.NowMs)
		})
	}
	return errs, nil
}

// changePartition replaces one partition of a topic.
func (s *state) changePartition(id record.PartitionID, change func(Partition) (Partition, error)) error {
	p := s.v.PartitionOf(id)
	if p == nil {
		return fmt.Errorf("%w: partition %s", ErrUnknownTopic, id)
	}
	now, err := change(*p)
	if err != nil {
		return err
	}
	t := s.v.topics[id.Topic].copied()
	t.Partitions[id.Partition] = now
	s.putTopic(t.ID, t)
	return nil
}

// moved starts a move of p to the target brokers. A replica that is on one of them stays, unless
// its disk was replaced. Then the broker gets a replica with a new id, since the old one may have
// promised something that the new disk does not know.
func (s *state) moved(p Partition, target []int32, nowMs int64) (Partition, error) {
	if p.Move != nil {
		return p, fmt.Errorf("%w: to nodes %v", ErrMoving, nodesOf(p.Target()))
	}
	if p.Leader == NoLeader {
		// A majority must have started the group, because from now on replicas join it.
		return p, fmt.Errorf("%w: the partition has not had a leader yet", ErrNotReady)
	}
	if err := s.assignable([][]int32{target}, 0); err != nil {
		return p, err
	}
	before := idsOf(p.Replicas)
	m := &Move{Before: before, StartedMs: nowMs}
	var replicas []Replica
	for i, n := range target {
		if slices.Contains(target[:i], n) {
			return p, fmt.Errorf("%w: broker %d is named twice", ErrInvalidAssignment, n)
		}
		r, ok := s.v.ReplicaOn(&p, n)
		if !ok {
			r = Replica{Node: n, ID: s.v.nextReplicaID}
			s.v.nextReplicaID++
			m.Adding = append(m.Adding, r.ID)
		}
		replicas = append(replicas, r)
	}
	for _, r := range p.Replicas {
		if !slices.Contains(replicas, r) {
			replicas = append(replicas, r)
			m.Removing = append(m.Removing, r.ID)
		}
	}
	p.Replicas = replicas
	if len(m.Adding)+len(m.Removing) == 0 {
		return p, nil // only the order of preference changes
	}
	p.Move, p.Moved = m, true
	return p, nil
}

// takenBack reverses a move: it removes the added replicas.
func (p Partition) takenBack() (Partition, error) {
	switch {
	case p.Move == nil:
		return p, ErrNotMoving
	case p.Move.Joining:
		return p, fmt.Errorf("%w: it is past the point where it can be taken back, and ends soon", ErrMoving)
	}
	p.Replicas = slices.Concat(ordered(p.Replicas, p.Move.Before), with(p.Replicas, p.Move.Adding))
	if len(p.Move.Adding) == 0 {
		p.Move = nil
		return p, nil
	}
	// This cannot be reversed: a replica that has left its group never returns.
	p.Move = &Move{Removing: p.Move.Adding, Before: p.Move.Before, Joining: true, StartedMs: p.Move.StartedMs}
	return p, nil
}

// ordered returns the replicas with these ids, in the order of ids.
func ordered(rs []Replica, ids []uint64) []Replica {
	out := make([]Replica, 0, len(ids))
	for _, id := range ids {
		out = append(out, with(rs, []uint64{id})...)
	}
	return out
}

// StepMove records the progress of a move: either the joint change is about to start, or the group
// has its new members.
type StepMove struct {
	Partition record.PartitionID `cbor:"1,keyasint"`
	// Adding and Removing identify the move.
	Adding   []uint64 `cbor:"2,keyasint,omitempty"`
	Removing []uint64 `cbor:"3,keyasint,omitempty"`
	Done     bool     `cbor:"4,keyasint,omitempty"`
}

func (r *StepMove) kind() uint64 { return kindStepMove }

func (r *StepMove) apply(s *state) (any, error) {
	return nil, s.changePartition(r.Partition, func(p Partition) (Partition, error) {
		if p.Move == nil || !slices.Equal(p.Move.Adding, r.Adding) || !slices.Equal(p.Move.Removing, r.Removing) {
			return p, fmt.Errorf("%w: the move of partition %s", ErrConflict, r.Partition)
		}
		if !r.Done {
			m := *p.Move
			m.Joining = true
			p.Move = &m
			return p, nil
		}
		if !p.Move.Joining {
			return p, fmt.Errorf("%w: the move of partition %s has not come to its joint change", ErrInvalidRequest, r.Partition)
		}
		p.Replicas, p.Move = p.Target(), nil
		return p, nil
	})
}

// SetBrokerMode puts a broker into maintenance, or drains it, or ends either.
type SetBrokerMode struct {
	Node        int32 `cbor:"1,keyasint,omitempty"`
	Maintenance bool  `cbor:"2,keyasint,omitempty"`
	Draining    bool  `cbor:"3,keyasint,omitempty"`
	// KeepMaintenance and KeepDraining leave that mode as it is when the command is applied. So two
	// people can change one mode each at the same time.
	KeepMaintenance bool `cbor:"4,keyasint,omitempty"`
	KeepDraining    bool `cbor:"5,keyasint,omitempty"`
	// CountsOn are brokers that must not be in maintenance when this is applied: while Node is away,
	// majorities may need them.
	CountsOn []int32 `cbor:"6,keyasint,omitempty"`
}

func (r *SetBrokerMode) kind() uint64 { return kindSetBrokerMode }

func (r *SetBrokerMode) apply(s *state) (any, error) {
	old := s.v.brokers[r.Node]
	if old == nil {
		return nil, fmt.Errorf("%w: %d", ErrUnknownBroker, r.Node)
	}
	for _, n := range r.CountsOn {
		if o := s.v.brokers[n]; o == nil || o.Maintenance {
			return nil, fmt.Errorf("%w: broker %d was counted on", ErrConflict, n)
		}
	}
	b := *old
	if !r.KeepMaintenance {
		b.Maintenance = r.Maintenance
	}
	if !r.KeepDraining {
		b.Draining = r.Draining
	}
	// The view in which the sender checked the other brokers may be old.
	if b.Draining && !old.Draining {
		if err := s.v.drainable(r.Node); err != nil {
			return nil, err
		}
	}
	brokerTable.put(s, r.Node, &b)
	return nil, nil
}

// UnregisterBroker removes a broker without replicas from the cluster.
type UnregisterBroker struct {
	Node int32 `cbor:"1,keyasint,omitempty"`
}

func (r *UnregisterBroker) kind() uint64 { return kindUnregisterBroker }

func (r *UnregisterBroker) apply(s *state) (any, error) {
	if s.v.brokers[r.Node] == nil {
		return nil, fmt.Errorf("%w: %d", ErrUnknownBroker, r.Node)
	}
	if n := s.v.loads[r.Node].Replicas; n > 0 {
		return nil, fmt.Errorf("%w: broker %d still has %d replicas: drain it first", ErrInvalidRequest, r.Node, n)
	}
	brokerTable.remove(s, r.Node)
	sessionTable.remove(s, r.Node)
	if k := s.v.brokerConfigs[r.Node]; k != nil {
		brokerConfigTable.remove(s, r.Node)
	}
	return nil, nil
}
