package cluster

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"tidewater/internal/limit/fair"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

// Shows that small topics, too, can be deleted when there is no more room: what is kept of
// one until its files are collected may take more than it did.
func TestDeletionNeedsNoRoom(t *testing.T) {
	c, _, _ := cluster(t, 1)
	c.roomBytes = 16 << 10
	var err error
	for i := 0; i < 2000 && err == nil; i++ {
		_, err = c.CreateTopic(t.Context(), TopicSpec{Name: fmt.Sprint(i, strings.Repeat("t", 200)), Partitions: 1, ReplicationFactor: 1,
			Configs: map[string]string{"tidewater.iceberg.delete": "false", "remote.storage.enable": "true", "tidewater.iceberg.mode": "key_value"}}, false)
	}
	if !errors.Is(err, ErrPolicy) {
		t.Fatal(err)
	}
	for _, topic := range c.View().Topics() {
		if err := c.DeleteTopic(t.Context(), topic.ID); err != nil {
			t.Fatalf("%d topics are left: %v", len(c.View().Topics()), err)
		}
	}
}

// Shows that no kind of thing that users make can fill the state beyond what a new
// replica can be given, that the refusal says what to remove, and that removing it helps.
func TestStateHasBounds(t *testing.T) {
	for name, k := range map[string]struct {
		add    func(c *Controller, i int) error
		remove func(c *Controller) error
		most   string
	}{
		"groups": {func(c *Controller, i int) error {
			return c.ReplaceResourceConfigs(t.Context(), Resource{Group, fmt.Sprint(i, strings.Repeat("g", 200))},
				map[string]string{"consumer.heartbeat.interval.ms": "6000"}, false)
		}, func(c *Controller) error {
			for _, g := range c.View().Resources(Group)[:20] {
				if err := c.ReplaceResourceConfigs(t.Context(), Resource{Group, g}, nil, false); err != nil {
					return err
				}
			}
			return nil
		}, "properties of groups"},
		"topics": {func(c *Controller, i int) error {
			_, err := c.CreateTopic(t.Context(), TopicSpec{Name: fmt.Sprint("t", i), Partitions: 100, ReplicationFactor: 1}, false)
			return err
		}, func(c *Controller) error {
			for _, topic := range c.View().Topics()[:5] {
				if err := errors.Join(c.DeleteTopic(t.Context(), topic.ID), c.ForgetDeletions(t.Context(), []record.TopicID{topic.ID})); err != nil {
					return err
				}
			}
			return nil
		}, "topics"},
		"users": {func(c *Controller, i int) error {
			return c.AlterCredentials(t.Context(), []*UserCredential{sampleUser(t, fmt.Sprint(i, strings.Repeat("u", 200)))}, nil)
		}, func(c *Controller) error { return c.AlterCredentials(t.Context(), nil, c.View().Credentials()[:20]) }, "users"},
		"ACLs": {func(c *Controller, i int) error {
			return c.AlterACLs(t.Context(), []auth.ACL{{Resource: auth.Topic, Pattern: auth.Literal, Name: fmt.Sprint(i, strings.Repeat("a", 200)),
				Principal: "User:alice", Host: "*", Operation: auth.Read, Permission: auth.Allow}}, nil)
		}, func(c *Controller) error {
			return c.AlterACLs(t.Context(), nil, slices.Collect(maps.Values(c.View().acls))[:20])
		}, "ACLs"},
	} {
		t.Run(name, func(t *testing.T) {
			c, _, _ := cluster(t, 1)
			c.roomBytes = 64 << 10
			var err error
			n := 0
			for ; n < 2000 && err == nil; n++ {
				err = k.add(c, n)
			}
			if !errors.Is(err, ErrPolicy) || !strings.Contains(err.Error(), "most of it are "+k.most) {
				t.Fatalf("after %d: %v", n, err)
			}
			if size := len(c.View().EncodeWithSecrets()); size > 64<<10 || size < 60<<10 {
				t.Errorf("the state has %d bytes when more is refused", size)
			}
			if err := k.remove(c); err != nil {
				t.Fatal(err)
			}
			if err := k.add(c, n); err != nil {
				t.Errorf("there is room again: %v", err)
			}
		})
	}
}

func TestPropertiesThatExpandAreRefused(t *testing.T) {
	c, _, _ := cluster(t, 1)
	topic, err := c.CreateTopic(t.Context(), TopicSpec{Name: "t", Partitions: 1, ReplicationFactor: 1}, false)
	if err != nil {
		t.Fatal(err)
	}
	deep := strings.Repeat(".a", 200) + ": remove;"
	for want, op := range map[string]ConfigOp{
		"shorten them":       {Kind: ConfigSet, Name: "cleanup.policy", Value: strings.Repeat(",", CommandBytesMax)},
		"set the whole list": {Kind: ConfigAppend, Name: "cleanup.policy", Value: strings.Repeat(",", opItemsMax)},
		"encode it as UTF-8": {Kind: ConfigSet, Name: "tidewater.policy.masks", Value: "a: replace \"\xff\""},
		"use fewer masks":    {Kind: ConfigSet, Name: "tidewater.policy.masks", Value: "a" + deep + "b" + deep + "c" + deep},
	} {
		err := c.AlterTopicConfigs(t.Context(), topic.ID, []ConfigOp{op}, true)
		if !errors.Is(err, ErrInvalidConfig) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestUsersAddNoMetadataToANearlyFullDisk(t *testing.T) {
	c, _, _ := cluster(t, 1)
	c.cfg.NearlyFull = func(int) bool { return true }
	user, spec := ForUser(t.Context(), true), TopicSpec{Name: "t", Partitions: 1, ReplicationFactor: 1}
	if _, err := c.CreateTopic(user, spec, false); !errors.Is(err, ErrPolicy) {
		t.Fatalf("a user creates a topic: %v", err)
	}
	topic, err := c.CreateTopic(t.Context(), spec, false)
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]error{"retention.ms": nil, "max.message.bytes": ErrPolicy} {
		if err := c.AlterTopicConfigs(user, topic.ID, []ConfigOp{{Kind: ConfigSet, Name: name, Value: "100000"}}, false); !errors.Is(err, want) {
			t.Errorf("a user sets %s: %v", name, err)
		}
	}
	if err := c.DeleteTopic(user, topic.ID); err != nil {
		t.Error(err)
	}
}

func TestNearlyFullDiskLimitsReplicasAndRepeatedChanges(t *testing.T) {
	c, _, _ := cluster(t, 1)
	c.cfg.NearlyFull = func(more int) bool { return more > 2 }
	for n, want := range map[int32]error{2: nil, 3: ErrPolicy} {
		if _, err := c.CreateTopic(ForUser(t.Context(), true), TopicSpec{Name: "t", Partitions: n, ReplicationFactor: 1}, true); !errors.Is(err, want) {
			t.Errorf("%d partitions: %v", n, err)
		}
	}
	c.cfg.NearlyFull = func(int) bool { return true }
	addsNothing := &SetTopicConfigs{Props: map[string]string{"x": strings.Repeat("x", 1<<20)}} // it has no topic
	for i, user := range []string{"eve", "eve", "bob"} {
		if err := c.checkDisk(addsNothing, requester{reserved: true, client: fair.Client{User: user}}); (err != nil) != (i == 1) {
			t.Errorf("change %d, by %s: %v", i, user, err)
		}
	}
}
