package server

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// heartbeat has a member join a group of the consumer protocol and leave, and returns
// how often it was told to be heard.
func (n *node) heartbeat(group string) (everyMs int32) {
	n.t.Helper()
	until(n.t, "a member joins", func() error {
		req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
		req.Group, req.MemberID, req.RebalanceTimeoutMillis = group, "one", 30_000
		req.SubscribedTopicNames, req.Topics = []string{"t"}, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		resp, err := req.RequestWith(n.t.Context(), n.client)
		if err == nil {
			err = kerr.ErrorForCode(resp.ErrorCode)
		}
		if err != nil {
			return err
		}
		everyMs = resp.HeartbeatIntervalMillis
		req.MemberEpoch, req.SubscribedTopicNames, req.Topics = -1, nil, nil
		_, err = req.RequestWith(n.t.Context(), n.client)
		return err
	})
	return everyMs
}

// Shows that what is set for a group holds for its members, at once and after a
// restart, and for no other group's.
func TestGroupPropertiesHold(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t.TempDir())
	n := openNode(t, cfg)
	n.topic("t", 1, nil)
	n.clients().SetGroup("g", "consumer.heartbeat.interval.ms", "7000")
	for range 2 {
		if g, other := n.heartbeat("g"), n.heartbeat("other"); g != 7000 || other != 5000 {
			t.Errorf("members are to be heard every %d and %d ms", g, other)
		}
		n.close()
		n = openNode(t, cfg)
	}
	list := kmsg.NewPtrListConfigResourcesRequest()
	list.ResourceTypes = []int8{int8(kmsg.ConfigResourceTypeGroupConfig)}
	resp, err := list.RequestWith(t.Context(), n.client)
	if err = errors.Join(err, kerr.ErrorForCode(resp.ErrorCode)); err != nil || len(resp.ConfigResources) != 1 || resp.ConfigResources[0].Name != "g" {
		t.Errorf("groups with properties: %+v, %v", resp, err)
	}
}

// Shows that what the brokers' Kafka properties say of share and streams groups holds,
// and that a group's own goes before it, within the bounds.
func TestShareAndStreamsPropertiesHold(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t.TempDir())
	cfg.KafkaProperties = map[string]string{"group.share.max.size": "1", "group.streams.max.size": "2",
		"group.share.partition.max.record.locks": "300", "group.share.delivery.count.limit": "4"}
	n := openNode(t, cfg)
	n.topic("t", 1, nil)
	n.clients().SetGroup("g", "share.delivery.count.limit", "3")
	if g, other := n.coordinators.ShareGroup("g"), n.coordinators.ShareGroup("other"); g.Deliveries != 3 || other.Deliveries != 4 || g.InFlight != 300 {
		t.Errorf("a group with its own properties has %+v, others %+v", g, other)
	}
	join := func(member string) error {
		req := kmsg.NewPtrShareGroupHeartbeatRequest()
		req.Version, req.GroupID, req.MemberID, req.SubscribedTopicNames = 1, "g", member, []string{"t"}
		resp, err := req.RequestWith(t.Context(), n.client)
		if err == nil {
			err = kerr.ErrorForCode(resp.ErrorCode)
		}
		return err
	}
	until(t, "a member joins", func() error { return join("AAAAAAAAAAAAAAAAAAAAAQ") })
	if err := join("AAAAAAAAAAAAAAAAAAAAAg"); !errors.Is(err, kerr.GroupMaxSizeReached) {
		t.Errorf("a second member joins a group for one: %v", err)
	}
}
