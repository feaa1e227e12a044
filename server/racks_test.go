package server

import (
	"errors"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Shows that consumers which balance by racks themselves (KIP-881) are told enough for
// it: the member that leads the group gives each what is led in its rack. Partitions
// are laid out so that a balance without racks would not do so by chance.
func TestConsumersBalanceByRacks(t *testing.T) {
	t.Parallel()
	ns := openNodes(t, threeOf(t, testConfig))
	const partitions = 6
	create := kmsg.NewPtrCreateTopicsRequest()
	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic, topic.NumPartitions, topic.ReplicationFactor = "t", -1, -1
	for p := range int32(partitions) {
		topic.ReplicaAssignment = append(topic.ReplicaAssignment, kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: p, Replicas: []int32{p%3 + 1}})
	}
	create.Topics = append(create.Topics, topic)
	resp, err := create.RequestWith(t.Context(), ns.client())
	if err == nil {
		err = kerr.ErrorForCode(resp.Topics[0].ErrorCode)
	}
	if err != nil {
		t.Fatal(err)
	}
	until(t, "every partition is led", func() error {
		found, err := ns.all[0].admin.ListTopics(t.Context(), "t")
		for _, p := range found["t"].Partitions {
			err = errors.Join(err, p.Err)
		}
		return err
	})
	for _, n := range ns.all {
		c := ns.client(kgo.ClientID(n.cfg.Rack), kgo.Rack(n.cfg.Rack), kgo.BalanceRacks(),
			kgo.Balancers(kgo.RangeBalancer()), kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"))
		go c.PollFetches(t.Context()) // a client joins by itself, and is to be heard
	}
	until(t, "each consumer has what is led in its rack", func() error {
		groups, err := ns.all[0].admin.DescribeGroups(t.Context(), "g")
		if err != nil || len(groups["g"].Members) != len(ns.all) {
			return fmt.Errorf("group is %+v, %w", groups["g"], err)
		}
		for _, m := range groups["g"].Members {
			has, ok := m.Assigned.AsConsumer()
			if !ok || len(has.Topics) != 1 || len(has.Topics[0].Partitions) != partitions/len(ns.all) {
				return fmt.Errorf("%s has %+v", m.ClientID, has)
			}
			for _, p := range has.Topics[0].Partitions {
				if rack := ns.all[p%3].cfg.Rack; rack != m.ClientID {
					return fmt.Errorf("the consumer in rack %s has partition %d, which is led in %s", m.ClientID, p, rack)
				}
			}
		}
		return nil
	})
}
