package cluster

import (
	"errors"
	"fmt"
	"testing"

	"tidewater/internal/limit/fair"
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
