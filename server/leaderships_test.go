package server

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"tidewater/broker/cluster"
	"tidewater/broker/log/multiraft"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// hangingFolder is a disk that calls hang before it lists a folder of the topic "hanging".
type hangingFolder struct {
	disk.FS
	hang func()
}

func (d hangingFolder) List(dir string) ([]string, error) {
	if strings.Contains(dir, "hanging") {
		d.hang()
	}
	return d.FS.List(dir)
}

func TestCoordinatorsFollowLeadersWhileATopicOpens(t *testing.T) {
	t.Parallel()
	ctx, release := context.WithCancel(t.Context())
	defer release()
	var hangs atomic.Bool
	cfg := testConfig(t.TempDir())
	cfg.disk = func(d disk.FS) disk.FS { return hangingFolder{d, func() { hangs.Store(true); <-ctx.Done() }} }
	n := openNode(t, cfg)
	n.topic("t", 1, nil)
	until(t, "a group commits", func() error { return n.commitOffset("g", "t", 0) })
	go func() { _, _ = n.admin.CreateTopic(ctx, 1, 1, nil, "hanging") }() // only its effect on the disk matters
	until(t, "the topic opens", func() error { return unless(hangs.Load(), "nothing has looked for its folder") })

	offsets := n.controller.View().TopicByName(cluster.ConsumerOffsetsTopic)
	id := record.PartitionID{Topic: offsets.ID, Partition: record.KeyedPartition("g", int32(len(offsets.Partitions)))}
	n.partitions.Leads.Add(id, multiraft.Leadership{})
	until(t, "the coordinator resigns", func() error { return unless(!n.coordinators.Groups.Loaded(id.Partition), "it still serves") })
}
