package cluster

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"tidewater/internal/limit/fair"
	"tidewater/internal/record"
)

func TestUserLeavesTheEndOfEachLimitToOthers(t *testing.T) {
	for name, limit := range map[string]func(*Controller){
		"replicas":   func(c *Controller) { c.cfg.UserReplicasMax = 128 },
		"partitions": func(c *Controller) { c.cfg.PartitionsMax = 150 },
		"metadata":   func(c *Controller) { c.roomBytes = 30_000 },
	} {
		c, _, _ := cluster(t, 1)
		limit(c)
		made := 0
		create := func(user string, validateOnly bool) error {
			made++
			spec := TopicSpec{Name: fmt.Sprintf("%040d", made), Partitions: 1, ReplicationFactor: 1}
			_, err := c.CreateTopic(WithClient(ForUser(t.Context(), true), fair.Client{User: user}), spec, validateOnly)
			return err
		}
		for made < 1000 && create("eve", false) == nil {
		}
		if err := errors.Join(create("bob", true), create("bob", false)); err != nil || made < 100 {
			t.Errorf("%s: another user, after %d topics: %v", name, made, err)
		}
		if err := create("eve", false); !errors.Is(err, ErrPolicy) {
			t.Errorf("%s: the first user again: %v", name, err)
		}
	}
}

// A user sends a change to each broker at once, so that all plan with the same view.
func TestChangesThatRaceLeaveTheEndOfEachLimit(t *testing.T) {
	const limit = 4096
	for name, cfg := range map[string]*Config{
		"replicas":   {UserReplicasMax: limit, PartitionsMax: 100_000},
		"partitions": {PartitionsMax: limit},
	} {
		for _, brokers := range []int32{3, 5, plannersMax} {
			s, parts, made := stateOf(emptyView()), map[int32]lastParts{}, 0
			for node := range brokers {
				s.v.brokers[node], parts[node] = &Broker{ID: node}, lastParts{}
			}
			// race creates a topic through each broker, and reports whether one was created.
			race := func(user string, partitions int) (created bool) {
				p := planner{cfg: cfg, v: s.View(), by: requester{user: true, reserved: true, client: fair.Client{User: user}}}
				for node := range brokers {
					made++
					cmd := &CreateTopic{ID: record.TopicID{1, byte(made), byte(made >> 8)}, Name: fmt.Sprint(made), ReplicasMax: p.replicasMax(),
						Assignment: slices.Repeat([][]int32{{0}}, partitions)}
					growths := p.growths(cmd, fair.Growth{})
					if p.checkPartitions(cmd) != nil || parts[node].check(p.by.client, growths) != nil {
						continue
					}
					if _, err := cmd.apply(s); err == nil {
						parts[node].add(p.by.client, growths)
						created = true
					}
				}
				return created
			}
			if name == "replicas" && !race("eve", limit/2) {
				t.Errorf("%d brokers: a large topic is refused in an empty cluster", brokers)
			}
			for partitions := limit; partitions > 0; partitions = partitions * 7 / 8 {
				for race("eve", partitions) {
				}
			}
			if used := s.View().partitions; used < limit*3/4 || !race("bob", 1) {
				t.Errorf("%s, %d brokers: another user's topic is refused, or the first has too few with %d", name, brokers, used)
			}
		}
	}
}

func TestAddedPartitionsThatRaceStayBeforeTheLastPart(t *testing.T) {
	s := stateOf(emptyView())
	s.v.brokers[0] = &Broker{}
	for _, id := range []byte{1, 2} {
		s.putTopic(record.TopicID{id}, &Topic{ID: record.TopicID{id}, Name: fmt.Sprint(id)})
	}
	p := planner{cfg: &Config{UserReplicasMax: 4096}, v: s.View(), by: requester{user: true, reserved: true, client: fair.Client{User: "eve"}}}
	for i, want := range []error{nil, ErrConflict} {
		cmd := &CreatePartitions{Topic: record.TopicID{byte(i + 1)}, Assignment: slices.Repeat([][]int32{{0}}, 2048), ReplicasMax: p.replicasMax()}
		p.growths(cmd, fair.Growth{})
		if _, err := cmd.apply(s); !errors.Is(err, want) {
			t.Errorf("change %d: got %v, want %v", i, err, want)
		}
	}
}

// The other brokers may each accept a change of the same size at this moment.
func TestLargeMetadataNeedRoomForEachBroker(t *testing.T) {
	for _, brokers := range [][]int32{{1}, {1, 2, 3}} {
		c, _, _ := cluster(t, brokers...)
		spec := TopicSpec{Name: "t", Partitions: 1000, ReplicationFactor: 1}
		cmd, err := c.plan().createTopic(spec)
		if err != nil {
			t.Fatal(err)
		}
		c.roomBytes = 5 * c.View().grows(cmd) / 2
		_, err = c.CreateTopic(WithClient(ForUser(t.Context(), true), fair.Client{User: "eve"}), spec, true)
		if alone := len(brokers) == 1; alone && err != nil || !alone && !errors.Is(err, ErrPolicy) {
			t.Errorf("%d brokers: %v", len(brokers), err)
		}
	}
}

func TestTopicKeepsItsCreator(t *testing.T) {
	c, _, _ := cluster(t, 1)
	eve := WithClient(ForUser(t.Context(), true), fair.Client{User: "User:eve"})
	topic, err := c.CreateTopic(eve, TopicSpec{Name: "t", Partitions: 1, ReplicationFactor: 1}, false)
	if err == nil {
		topic, err = c.CreatePartitions(t.Context(), topic.ID, 2, nil, false)
	}
	if err != nil || topic.Creator != "User:eve" {
		t.Errorf("got %+v, %v", topic, err)
	}
}

func TestUserLeavesTransformsAndGroupPropertiesToOthers(t *testing.T) {
	for _, partitions := range []int{0, 1, 100} { // 0 stands for the properties of groups
		input := TopicRef{ID: record.TopicID{1}}
		s := stateOf(emptyView())
		s.putTopic(input.ID, &Topic{ID: input.ID, Partitions: make([]Partition, partitions)})
		parts, made := lastParts{}, 0
		as := func(user string) planner {
			return planner{cfg: &Config{}, v: &s.v, by: requester{user: true, reserved: true, client: fair.Client{User: user}}}
		}
		add := func(p planner) error {
			made++
			var cmd Command = &SetTransform{Transform: &Transform{Name: fmt.Sprint(made), Input: input}}
			err := errors.Join(p.checkTransformTasks(cmd), p.checkCount(made, transformsMax, "transforms"))
			if partitions == 0 {
				cmd = &SetResourceConfigs{ResourceConfig{Resource: Resource{Name: fmt.Sprint(made)}, Props: map[string]string{"a": "b"}}}
				err = p.checkCount(made, resourcesMax, "groups")
			}
			growths := p.growths(cmd, fair.Growth{})
			if err = errors.Join(err, parts.check(p.by.client, growths)); err == nil {
				parts.add(p.by.client, growths)
				_, err = cmd.apply(s)
			}
			return err
		}
		for add(as("eve")) == nil {
		}
		if err := add(as("bob")); err != nil || made < 800 {
			t.Errorf("%d partitions: another user, after %d: %v", partitions, made, err)
		}
		err := as("eve").checkTransformTasks(&CreatePartitions{Topic: input.ID, Assignment: make([][]int32, 100)})
		if errors.Is(err, ErrPolicy) != (partitions > 0) {
			t.Errorf("%d partitions, and 100 more: %v", partitions, err)
		}
	}
}
