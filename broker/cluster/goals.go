package cluster

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"tidewater/internal/record"
)

// A restore begins with one broker, so its topics have fewer replicas than before. A goal remembers
// how many a topic should have. The balancer adds them when brokers join (grow). The goal ends when
// the copies exist, or when an operator reduces the topic's replicas.

const kindSetGoals = 30

var goalTable = table[record.TopicID, int]{
	tableInfo: tableInfo{letter: 'g', title: "replication factors that topics lack",
		commands: map[uint64]func() Command{kindSetGoals: func() Command { return &SetGoals{} }}},
	rows:  func(v *View) *map[record.TopicID]int { return &v.goals },
	key:   topicKeys,
	codec: asPair[record.TopicID, int](),
}

// Goal is the number of replicas that each partition of a topic should get; 0 is no goal.
type Goal struct {
	Topic    record.TopicID `cbor:"1,keyasint"`
	Replicas int            `cbor:"2,keyasint,omitempty"`
}

// SetGoals sets and removes goals.
type SetGoals struct {
	Goals []Goal `cbor:"1,keyasint,omitempty"`
}

func (g *SetGoals) kind() uint64 { return kindSetGoals }

func (g *SetGoals) apply(s *state) (any, error) {
	for _, one := range g.Goals {
		if one.Replicas > 0 && s.v.topics[one.Topic] != nil {
			goalTable.put(s, one.Topic, one.Replicas)
		} else if s.v.goals[one.Topic] > 0 {
			goalTable.remove(s, one.Topic)
		}
	}
	return nil, nil
}

// goalsMax keeps a command far below CommandBytesMax.
const goalsMax = 10_000

func compareTopicIDs(a, b record.TopicID) int { return slices.Compare(a[:], b[:]) }

// fewestReplicas returns the lowest number of replicas among a topic's partitions. A replica that a
// move is adding does not count, because it may not have the log yet.
func fewestReplicas(t *Topic) int {
	fewest := 0
	for i := range t.Partitions {
		if n := len(t.Partitions[i].Replicas) - len(t.Partitions[i].Adding()); i == 0 || n < fewest {
			fewest = n
		}
	}
	return fewest
}

func hasReplicas(t *Topic, replicas int) bool { return fewestReplicas(t) >= replicas }

// grow adds replicas to the partitions of topics with a goal, as far as there are brokers for them.
func (b *balancer) grow() {
	if len(b.v.goals) == 0 {
		return
	}
	b.each(func(id record.PartitionID, p *Partition) {
		target := p.Nodes()
		for len(target) < b.v.goals[id.Topic] {
			to := b.pl.pick(id, target, false)
			if to == nil || !to.Placeable() {
				break
			}
			target = append(target, to.ID)
		}
		if len(target) > len(p.Replicas) && b.healthy(p) {
			b.move(id, p, target)
		}
	})
}

// succession removes the goals that are reached, and frees the names of topics that were set aside
// and are back.
func (d *leaderTasks) succession(ctx context.Context, _ time.Time) error {
	v := d.c.View()
	var ended []Goal
	for _, id := range slices.SortedFunc(maps.Keys(v.goals), compareTopicIDs) {
		if t := v.topics[id]; len(ended) < goalsMax && (t == nil || hasReplicas(t, v.goals[id])) {
			ended = append(ended, Goal{Topic: id})
		}
	}
	if len(ended) > 0 {
		if err := d.propose(ctx, &SetGoals{ended}); err != nil {
			return fmt.Errorf("record that topics have their replicas: %w", err)
		}
	}
	if left := v.SetAside(); len(left) < len(v.Settings().SetAside) {
		cmd := &SetBrokerConfigs{Node: ClusterDefault, Expected: v.brokerConfigs[ClusterDefault].Version, Props: withSetAside(v, left)}
		if err := d.propose(ctx, cmd); err != nil {
			return fmt.Errorf("record that topics are no longer set aside: %w", err)
		}
	}
	return nil
}

// endedGoals returns the goals that reassignments end. An operator who takes replicas away does not
// want the balancer to add them again.
func endedGoals(v *View, rs []Reassignment) (ended []Goal) {
	seen := map[record.TopicID]bool{}
	for _, r := range rs {
		id, p := r.Partition.Topic, v.PartitionOf(r.Partition)
		if p != nil && v.goals[id] > 0 && !seen[id] && r.Target != nil && len(r.Target) < len(p.Target()) {
			ended, seen[id] = append(ended, Goal{Topic: id}), true
		}
	}
	return ended
}
