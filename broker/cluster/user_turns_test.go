package cluster

import (
	"context"
	"errors"
	"testing"

	"tidewater/internal/limit/fair"
)

func TestTwoChangesDoNotGetTheSameRoom(t *testing.T) {
	c, _, _ := cluster(t, 1)
	c.cfg.UserReplicasMax = 10
	user := WithClient(ForUser(t.Context(), true), fair.Client{User: "User:eve"})
	_, err := c.change(user, false, func(p planner) (Command, error) {
		mustCreate(t, c, "first", 10) // the planner's view does not have it
		return asCommand(p.createTopic(TopicSpec{Name: "second", Partitions: 10, ReplicationFactor: 1}))
	})
	if !errors.Is(err, ErrPolicy) {
		t.Errorf("the second topic: %v", err)
	}
}

// Each broker plans by itself, so only the log can decide between them.
func TestTwoBrokersDoNotGetTheSameRoom(t *testing.T) {
	c, _, _ := cluster(t, 1)
	c.cfg.UserReplicasMax = 10
	p := c.plan()
	p.by = requesterOf(ForUser(t.Context(), true))
	cmd, err := p.createTopic(TopicSpec{Name: "second", Partitions: 10, ReplicationFactor: 1})
	if err != nil {
		t.Fatal(err)
	}
	mustCreate(t, c, "first", 1)
	if _, err := c.do(t.Context(), cmd); !errors.Is(err, ErrConflict) {
		t.Errorf("the second topic: %v", err)
	}
}

func TestTurnLastsUntilTheViewShowsTheChange(t *testing.T) {
	c, _, _ := cluster(t, 1)
	user, cancel := context.WithCancel(ForUser(t.Context(), true))
	defer cancel()
	defer c.Subscribe(func(_, _ *View) {
		cancel()
		if c.turns.planning.Used() != 1 || c.turns.proposing.Used() != 1 {
			t.Error("the change has no turn while it is applied")
		}
	})()
	if _, err := c.CreateTopic(user, TopicSpec{Name: "t", Partitions: 1, ReplicationFactor: 1}, false); err != nil {
		t.Fatal(err)
	}
	if c.turns.planning.Used()+c.turns.proposing.Used() != 0 {
		t.Error("the change keeps a turn")
	}
}

// The topic is deleted after the plan, as when the request waits for its turn.
func TestValidatedPartitionsOfADeletedTopicHaveAResult(t *testing.T) {
	c, _, _ := cluster(t, 1)
	id := mustCreate(t, c, "t", 1).ID
	c.cfg.Exhausted = func() bool {
		_ = c.DeleteTopic(t.Context(), id) // fails from the second call on
		return false
	}
	got, err := c.CreatePartitions(ForUser(t.Context(), true), id, 2, nil, true)
	if left := c.View().Topic(id); got == nil || err != nil || left != nil {
		t.Errorf("got %v, %v; the view has %v", got, err, left)
	}
}
