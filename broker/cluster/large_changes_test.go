package cluster

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"tidewater/internal/limit/fair"
)

// A change of a few bytes copies all properties of its topic.
func TestChangesOfLargeTopicsHaveARate(t *testing.T) {
	c, _, _ := cluster(t, 1)
	now, exhausted, changes := time.Now(), false, 0
	c.cfg.Now, c.cfg.Exhausted = func() time.Time { return now }, func() bool { return exhausted }
	const large = "tidewater.iceberg.json.schema"
	topic, err := c.CreateTopic(t.Context(), TopicSpec{Name: "t", Partitions: 1, ReplicationFactor: 1,
		Configs: map[string]string{large: "{" + strings.Repeat(" ", 1_000_000) + "}"}}, false)
	if err != nil {
		t.Fatal(err)
	}
	alter := func(user string, ops ...ConfigOp) error {
		changes++
		ops = append(ops, ConfigOp{Name: "retention.ms", Value: fmt.Sprint(changes)})
		return c.AlterTopicConfigs(WithClient(ForUser(t.Context(), true), fair.Client{User: user}), topic.ID, ops, false)
	}
	for changes < 40 && err == nil {
		err = alter("eve")
	}
	if !errors.Is(err, ErrPolicy) || changes < 30 {
		t.Fatalf("change %d: %v", changes, err)
	}
	if err := alter("bob"); err != nil {
		t.Errorf("another user: %v", err)
	}
	now = now.Add(16 * time.Second)
	if err := alter("eve"); err != nil {
		t.Errorf("later: %v", err)
	}
	if exhausted = true; !errors.Is(alter("bob", ConfigOp{Name: "max.message.bytes", Value: "1000"}), ErrPolicy) {
		t.Error("large properties grew while memory was exhausted")
	}
	if err := alter("eve", ConfigOp{Name: large, Value: "{}"}); err != nil {
		t.Errorf("a change that leaves small properties: %v", err)
	}
}

// Changes below the rate's threshold add up over many topics.
func TestExhaustedMemoryLetsUsersAddOnlyFewProperties(t *testing.T) {
	c, _, _ := cluster(t, 1)
	topic, err := c.CreateTopic(t.Context(), TopicSpec{Name: "t", Partitions: 1, ReplicationFactor: 1}, false)
	if err != nil {
		t.Fatal(err)
	}
	c.cfg.Exhausted = func() bool { return true }
	user := WithClient(ForUser(t.Context(), true), fair.Client{User: "eve"})
	for padding, want := range map[int]error{100: nil, 2000: ErrPolicy} {
		op := ConfigOp{Name: "tidewater.iceberg.json.schema", Value: "{" + strings.Repeat(" ", padding) + "}"}
		if err := c.AlterTopicConfigs(user, topic.ID, []ConfigOp{op}, true); !errors.Is(err, want) {
			t.Errorf("%d bytes: got %v, want %v", padding, err, want)
		}
	}
}
