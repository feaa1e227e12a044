package cluster

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"tidewater/security/auth"
)

// Users cannot take the last tenth of what all share: partitions, entities with properties, and the
// size of the state. Administrators can use it, and every user can still remove something.
func TestUsersLeaveAReserve(t *testing.T) {
	c, _, _ := cluster(t, 1)
	c.cfg.PartitionsMax = 20
	user, admin := ForUser(t.Context(), true), t.Context()
	refused := func(what string, err error) {
		t.Helper()
		if !errors.Is(err, ErrPolicy) || !strings.Contains(err.Error(), "reserved for administrators") {
			t.Errorf("%s: %v", what, err)
		}
	}
	create := func(name string, partitions int32) TopicSpec {
		return TopicSpec{Name: name, Partitions: partitions, ReplicationFactor: 1}
	}
	first, err := c.CreateTopic(user, create("t", 18), false)
	if err != nil {
		t.Fatal(err)
	}
	_, err = c.CreateTopic(user, create("u", 1), false)
	refused("a topic in the reserve", err)
	_, err = c.CreatePartitions(user, first.ID, 19, nil, false)
	refused("partitions in the reserve", err)
	if _, err := c.CreateTopic(admin, create("mended", 2), false); err != nil {
		t.Errorf("the administrator cannot use the reserve: %v", err)
	}
	if _, err := c.CreateTopic(ForUser(t.Context(), false), create("u", 1), false); !errors.Is(err, ErrPolicy) || strings.Contains(err.Error(), "reserved") {
		t.Errorf("a cluster without administrators has a reserve: %v", err)
	}

	size, _ := c.View().size()
	c.roomBytes = size + 40_000
	var full error
	made := 0
	for ; made < 1000 && full == nil; made++ {
		full = c.AlterResourceConfigs(user, Resource{Group, fmt.Sprintf("%0200d", made)},
			[]ConfigOp{{Kind: ConfigSet, Name: "consumer.session.timeout.ms", Value: "50000"}}, nil, false)
	}
	refused(fmt.Sprintf("%d groups with properties", made), full)
	if err := c.AlterResourceConfigs(user, Resource{Group, fmt.Sprintf("%0200d", 0)},
		[]ConfigOp{{Kind: ConfigDelete, Name: "consumer.session.timeout.ms"}}, nil, false); err != nil {
		t.Errorf("a user removes properties: %v", err)
	}
	if err := c.AlterACLs(admin, []auth.ACL{sampleACL()}, nil); err != nil {
		t.Errorf("the administrator cannot create an ACL: %v", err)
	}
}

// An ACL is deleted by either form of its address.
func TestACLsAreFoundByEitherFormOfAnAddress(t *testing.T) {
	c, _, _ := cluster(t, 1)
	long, mapped := sampleACL(), sampleACL()
	long.Host, mapped.Host = "0:0:0:0:0:0:0:1", "::ffff:10.0.0.1"
	if err := c.AlterACLs(t.Context(), []auth.ACL{long, mapped}, nil); err != nil {
		t.Fatal(err)
	}
	all := c.View().Rules().All()
	if len(all) != 2 || all[0].Host != "10.0.0.1" || all[1].Host != "::1" {
		t.Errorf("the ACLs are %+v", all)
	}
	if err := c.AlterACLs(t.Context(), nil, []auth.ACL{long, all[0]}); err != nil || len(c.View().acls) != 0 {
		t.Errorf("after all are deleted, %+v are left, %v", c.View().acls, err)
	}
}

func TestPartitionsOfUsersFitTheMemory(t *testing.T) {
	c, _, _ := cluster(t, 1)
	c.cfg.UserReplicasMax = 10
	user := ForUser(t.Context(), true)
	first, err := c.CreateTopic(user, TopicSpec{Name: "t", Partitions: 10, ReplicationFactor: 1}, false)
	if err != nil {
		t.Fatal(err)
	}
	_, created := c.CreateTopic(user, TopicSpec{Name: "u", Partitions: 1, ReplicationFactor: 1}, false)
	_, grown := c.CreatePartitions(user, first.ID, 11, nil, false)
	_, byAdmin := c.CreatePartitions(t.Context(), first.ID, 11, nil, false)
	if !errors.Is(created, ErrPolicy) || !errors.Is(grown, ErrPolicy) || byAdmin != nil {
		t.Errorf("a new topic: %v; a new partition: %v; the administrator's: %v", created, grown, byAdmin)
	}
}

func TestOnlyAdministratorsCreateTopicsWhileMemoryIsExhausted(t *testing.T) {
	c, _, _ := cluster(t, 1)
	c.cfg.Exhausted = func() bool { return true }
	spec := TopicSpec{Name: "t", Partitions: 1, ReplicationFactor: 1}
	_, byUser := c.CreateTopic(ForUser(t.Context(), true), spec, false)
	_, byAdmin := c.CreateTopic(t.Context(), spec, false)
	if !errors.Is(byUser, ErrPolicy) || byAdmin != nil {
		t.Errorf("the user's topic: %v; the administrator's: %v", byUser, byAdmin)
	}
}
