package cluster

import (
	"fmt"

	"tidewater/internal/limit/shrink"
	"tidewater/internal/record"
)

// CreateTopic creates a topic. The result is the *Topic. The replicas get their Raft ids when the
// command is applied.
type CreateTopic struct {
	ID         record.TopicID    `cbor:"1,keyasint"`
	Name       string            `cbor:"2,keyasint,omitempty"`
	Internal   bool              `cbor:"3,keyasint,omitempty"`
	CreatedMs  int64             `cbor:"4,keyasint,omitempty"`
	Assignment [][]int32         `cbor:"5,keyasint,omitempty"`
	Configs    map[string]string `cbor:"6,keyasint"`
	// ReplicasMax is how many replicas each assigned broker may have afterwards; 0 is no limit.
	ReplicasMax int    `cbor:"7,keyasint,omitempty"`
	Creator     string `cbor:"8,keyasint,omitempty"`
}

func (t *CreateTopic) kind() uint64 { return kindCreateTopic }

func (t *CreateTopic) apply(s *state) (any, error) {
	if err := s.nameFree(t.Name, t.ID); err != nil {
		return nil, err
	}
	if err := s.assignable(t.Assignment, t.ReplicasMax); err != nil {
		return nil, err
	}
	n := &Topic{ID: t.ID, Name: t.Name, Internal: t.Internal, CreatedMs: t.CreatedMs, Configs: t.Configs, Creator: t.Creator,
		Partitions: s.assign(t.Assignment, s.firstEpoch(t.Configs))}
	s.putTopic(t.ID, n)
	return n, nil
}

// nameFree checks that no other topic has this name or id.
func (s *state) nameFree(name string, id record.TopicID) error {
	if s.v.names[name] != nil {
		return fmt.Errorf("%w: %s", ErrTopicExists, name)
	}
	if _, taken := s.plain[plainName(name)]; taken { // the client may have no right to see that topic
		return fmt.Errorf("%w: %s collides with a topic whose name differs only in '.' and '_'; choose another name", ErrInvalidTopicName, name)
	}
	if s.v.topics[id] != nil || s.v.deletions[id] != nil || id.IsZero() {
		return fmt.Errorf("%w: topic id %s is taken", ErrInvalidRequest, id)
	}
	return nil
}

func (s *state) assignable(assignment [][]int32, replicasMax int) error {
	// Several brokers may have planned with the same room. The next plan says what the user can do.
	if node, over := overloaded(&s.v, assignment, replicasMax); over {
		return fmt.Errorf("%w: broker %d has got more replicas", ErrConflict, node)
	}
	for i, nodes := range assignment {
		if len(nodes) == 0 {
			return fmt.Errorf("%w: partition %d has no replica", ErrInvalidAssignment, i)
		}
		for _, n := range nodes {
			if s.v.brokers[n] == nil {
				return fmt.Errorf("%w: partition %d: %w %d", ErrInvalidAssignment, i, ErrUnknownBroker, n)
			}
		}
	}
	return nil
}

// firstEpochMax leaves most leader epochs to the partition.
const firstEpochMax = 1 << 30

// firstEpoch returns the value above which the leader epochs of a new partition begin. They must
// also increase when a topic is deleted and created again with the same name, because clients
// ignore lower epochs as outdated. The controller's log has an entry for each leader of a
// partition, so its length is above all epochs so far, except those of failed elections. A restore
// begins a new log, so its length counts from the epoch floor. A topic that follows another
// cluster's bucket has that cluster's epochs, which this log does not know.
func (s *state) firstEpoch(configs map[string]string) record.LeaderEpoch {
	if configs["tidewater.readreplica"] != "" {
		return -1
	}
	return record.LeaderEpoch(min(record.Index(s.v.epochFloor)+s.v.applied, firstEpochMax))
}

// rememberEpochs raises firstEpoch to the epochs of a topic that is deleted. A mount or a recovery
// makes them jump without entries in the controller's log.
func (s *state) rememberEpochs(t *Topic) {
	for i := range t.Partitions {
		if gap := min(t.Partitions[i].LeaderEpoch, firstEpochMax) - s.firstEpoch(nil); gap > 0 {
			s.v.epochFloor += gap
			epochFloorValue.changed(s)
		}
	}
}

// assign gives each replica its Raft id.
func (s *state) assign(assignment [][]int32, first record.LeaderEpoch) []Partition {
	out := make([]Partition, len(assignment))
	for i, nodes := range assignment {
		out[i] = Partition{Leader: NoLeader, LeaderEpoch: first}
		for _, n := range nodes {
			out[i].Replicas = append(out[i].Replicas, Replica{Node: n, ID: s.v.nextReplicaID})
			s.v.nextReplicaID++
		}
	}
	return out
}

// DeleteTopic replaces a topic by a Deletion, which is the result. The command contains what the
// cleanup needs from the topic's properties.
type DeleteTopic struct {
	Deletion Deletion `cbor:"1,keyasint,omitempty"`
}

func (d *DeleteTopic) kind() uint64 { return kindDeleteTopic }

func (d *DeleteTopic) apply(s *state) (any, error) {
	t := s.v.topics[d.Deletion.Topic]
	if t == nil {
		return nil, fmt.Errorf("%w: %s", ErrUnknownTopic, d.Deletion.Topic)
	}
	if err := s.v.mirrors[t.ID].CheckNotSwitching(); err != nil {
		return nil, err
	}
	s.dropMirror(t.ID)
	gone := d.Deletion
	gone.Name, gone.Partitions = t.Name, int32(len(t.Partitions))
	s.rememberEpochs(t)
	s.putTopic(t.ID, nil)
	deletionTable.put(s, t.ID, &gone)
	if s.v.mounts[t.ID] != nil {
		mountTable.remove(s, t.ID)
	}
	if gone.KeepTable && gone.Namespace != "" {
		keptTableTable.put(s, t.ID, &KeptTable{Topic: t.ID, Name: t.Name, Namespace: gone.Namespace, DeletedMs: gone.DeletedMs})
	}
	return &gone, nil
}

// CreatePartitions adds partitions to the From that exist. The result is the *Topic.
type CreatePartitions struct {
	Topic      record.TopicID `cbor:"1,keyasint"`
	From       int32          `cbor:"2,keyasint,omitempty"`
	Assignment [][]int32      `cbor:"3,keyasint,omitempty"`
	// ReplicasMax is as in CreateTopic.
	ReplicasMax int `cbor:"4,keyasint,omitempty"`
}

func (n *CreatePartitions) kind() uint64 { return kindCreatePartitions }

func (n *CreatePartitions) apply(s *state) (any, error) {
	t := s.v.topics[n.Topic]
	if t == nil {
		return nil, fmt.Errorf("%w: %s", ErrUnknownTopic, n.Topic)
	}
	if int(n.From) != len(t.Partitions) {
		return nil, fmt.Errorf("%w: topic %s has %d partitions", ErrConflict, t.Name, len(t.Partitions))
	}
	if err := s.assignable(n.Assignment, n.ReplicasMax); err != nil {
		return nil, err
	}
	t = t.copied()
	t.Partitions = append(t.Partitions, s.assign(n.Assignment, s.firstEpoch(t.Configs))...)
	s.putTopic(t.ID, t)
	return t, nil
}

// SetTopicConfigs replaces a topic's properties if their version is still Expected. The result is
// the *Topic.
type SetTopicConfigs struct {
	Topic    record.TopicID    `cbor:"1,keyasint"`
	Expected uint64            `cbor:"2,keyasint,omitempty"`
	Props    map[string]string `cbor:"3,keyasint"`
}

func (k *SetTopicConfigs) kind() uint64 { return kindSetTopicConfigs }

func (k *SetTopicConfigs) apply(s *state) (any, error) {
	t := s.v.topics[k.Topic]
	if t == nil {
		return nil, fmt.Errorf("%w: %s", ErrUnknownTopic, k.Topic)
	}
	if t.ConfigVersion != k.Expected {
		return nil, fmt.Errorf("%w: properties of topic %s", ErrConflict, t.Name)
	}
	n := *t
	n.Configs, n.ConfigVersion = shrink.Properties(k.Props), t.ConfigVersion+1
	s.putTopic(n.ID, &n)
	return &n, nil
}
