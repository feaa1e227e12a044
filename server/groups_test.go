package server

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
)

// Shows that a log of many commits begins later once a coordinator has read it,
// that it says the same from there, and that a restore misses nothing.
func TestLogOfCommitsIsShortened(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	n := openNode(t, cfg)
	n.topic("t", 1, coldOnly())
	n.topic("u", 1, coldOnly())
	const commits = 21
	n.fill("t", 0, 0, commits) // a restore lowers offsets above the end of a log
	n.fill("u", 0, 0, 3)
	until(t, "a group commits", func() error { return n.commitOffset("g", "u", 3) })
	for i := range commits {
		n.commitOften("g", "t", i)
	}
	n.close()

	n = openNode(t, cfg)
	offsets := n.controller.View().TopicByName(cluster.ConsumerOffsetsTopic)
	id := record.PartitionID{Topic: offsets.ID, Partition: record.KeyedPartition("g", int32(len(offsets.Partitions)))}
	until(t, "the log is shortened", func() error {
		h, err := n.partitions.Get(id)
		if err != nil {
			return err
		}
		o, err := h.Offsets()
		if err == nil && o.LogStart < 1000*commits {
			err = fmt.Errorf("the log is [%d, %d), %d of it in the bucket", o.LogStart, o.HighWatermark, o.Archived)
		}
		return err
	})
	n.untilInBucket()
	n.close()
	again := openNode(t, cfg)
	again.knows("g", commits, 3)
	again.close()
	cfg, _ = w.restore()
	openNode(t, cfg).knows("g", commits, 3)
}

// knows waits until a group has these offsets in topics t and u.
func (n *node) knows(group string, offsetT, offsetU int64) {
	n.t.Helper()
	until(n.t, "the newest offset is there", func() error { return n.committed(group, "t", offsetT) })
	until(n.t, "the offset of long ago is there", func() error { return n.committed(group, "u", offsetU) })
}

// commitOften commits the offset round+1 a thousand times in one request.
func (n *node) commitOften(group, topic string, round int) {
	n.t.Helper()
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group, req.Generation = group, -1
	one := kmsg.NewOffsetCommitRequestTopic()
	one.TopicID = n.controller.View().TopicByName(topic).ID
	for range 1000 {
		p := kmsg.NewOffsetCommitRequestTopicPartition()
		p.Offset = int64(round + 1)
		one.Partitions = append(one.Partitions, p)
	}
	req.Topics = append(req.Topics, one)
	resp, err := req.RequestWith(n.t.Context(), n.client)
	if err != nil || resp.Topics[0].Partitions[999].ErrorCode != 0 {
		n.t.Fatalf("commit: %+v, %v", resp, err)
	}
}
