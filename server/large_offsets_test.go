package server

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
	"tidewater/internal/record"
)

// The groups of one remote coordinator have 7 MiB of metadata. As JSON, that exceeds a message
// between brokers.
func TestLargeOffsetsReachOtherBrokers(t *testing.T) {
	const partitions, groups = 30, 60
	w := newWorld(t)
	source := openNode(t, w.config())
	source.topic("t", partitions, tiered())
	source.fill("t", 0, 0, 10)
	source.untilMetadataHas("t")
	ns := openNodes(t, w.replicaConfigs())
	n := ns.all[0]
	until(t, "the replica has the records", func() error { return n.holds("t", 0, 10) })
	n.commitAt("first", "t", 1)

	topic, remote := n.controller.View().TopicByName(cluster.ConsumerOffsetsTopic), int32(0)
	count := int32(len(topic.Partitions))
	until(t, "the second broker is a coordinator", func() error {
		remote = (remote + 1) % count
		return unless(n.coordinators.LeaderOf(topic, remote) == ns.all[1].cfg.NodeID, "it is not")
	})
	var offsets kadm.Offsets
	for p := range int32(partitions) {
		offsets.Add(kadm.Offset{Topic: "t", Partition: p, LeaderEpoch: -1, Metadata: strings.Repeat("\x01", 4096)})
	}
	for i, left := 0, groups; left > 0; i++ {
		if id := fmt.Sprint("g", i); record.KeyedPartition(id, count) == remote {
			until(t, "the offsets are committed", func() error { return n.admin.CommitAllOffsets(t.Context(), id, offsets) })
			left--
		}
	}

	var joining sync.WaitGroup
	joined := make([]*node, 2)
	for i, old := range ns.all[1:] {
		joining.Go(func() { joined[i] = old.joinPromoted() })
	}
	_, report := n.promote(patient())
	joining.Wait()
	for i, old := range ns.all[1:] {
		joined[i].begin(old.cfg)
	}
	if len(report.Groups) != groups+1 || len(report.LostGroups) > 0 {
		t.Fatalf("the promote keeps %d groups, and loses %v", len(report.Groups), report.LostGroups)
	}

	// An unmount and a mount do this. At least one of the two brokers is not the coordinator.
	for i, n := range joined {
		var found group.TopicOffsets
		hasAll := func(topic string) (err error) {
			found, err = n.coordinators.ReadTopicOffsets(t.Context(), topic, 64<<20)
			sum := 0
			for _, list := range found {
				sum += len(list)
			}
			return unless(sum == groups*partitions+1, fmt.Sprint(sum, " offsets, ", err))
		}
		until(t, "a broker reads all offsets", func() error { return hasAll("t") })
		if _, err := n.coordinators.ReadTopicOffsets(t.Context(), "t", 32<<20); !errors.Is(err, group.ErrTooManyOffsets) {
			t.Errorf("42 MiB of JSON within a limit of 32 MiB: %v", err)
		}
		mounted := fmt.Sprint("mounted", i)
		n.topic(mounted, partitions, nil)
		until(t, "it adds them to another topic", func() error {
			_, err := n.coordinators.AddTopicOffsets(t.Context(), mounted, found)
			return err
		})
		until(t, "that topic has all offsets", func() error { return hasAll(mounted) })
	}
}
