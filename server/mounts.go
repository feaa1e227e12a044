package server

import (
	"context"
	"path/filepath"

	"tidewater/broker/admin"
	"tidewater/broker/cluster"
	"tidewater/broker/log/partition"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/limit/parallel"
	"tidewater/internal/loop"
	"tidewater/internal/record"
	"tidewater/recovery/mount"
)

// mountsComponent unmounts, mounts and restores topics.
func (b *Broker) mountsComponent() Component {
	return Component{
		Name: "mounts", Absent: b.cfg.Bucket == "", Open: b.openMounts,
		Calls: func(n *peer.Network) {
			n.Handle(rpc.Closed.Answer(b.mounts.AnswerClosed))
			n.Handle(rpc.TopicOffsets.Answer(b.coordinators.AnswerTopicOffsets))
		},
		Loops: func() []Loop { return []Loop{{"topic jobs", b.mounts.Run}} },
		Admin: func(c *admin.Cluster) { c.TopicJobs = b.mounts.Admin() },
	}
}

// createOffsetsTopic creates __consumer_offsets as the first group would.
func (b *Broker) createOffsetsTopic(ctx context.Context) error {
	if b.controller.View().TopicByName(cluster.ConsumerOffsetsTopic) != nil {
		return nil
	}
	return b.ensureTopic(ctx, b.role.coordinatorTopic(cluster.ConsumerOffsetsTopic))
}

func (b *Broker) openMounts(context.Context) error {
	b.mounts = mount.New(mount.Config{
		Node: b.cfg.NodeID, Store: b.bucket.Store(), Layout: b.bucket.Layout(), Controller: b.controller,
		AtOnce:  parallel.AtMost(mount.PartitionsAtOnce),
		Network: b.member.Calls(), Dir: filepath.Join(b.cfg.DataDir, datadir.CopyingDir), Log: b.log, GuardRelease: b.tables.Final.Unmount,
		Groups: &mount.Groups{Read: b.coordinators.ReadTopicOffsets, Add: b.coordinators.AddTopicOffsets, CreateTopic: b.createOffsetsTopic,
			SetTransform: b.controller.SetTransform},
		Schemas: &mount.Schemas{Inventory: b.schemas.Inventory, Export: b.schemas.Export, Carry: b.schemas.Carry},
		Replica: func(id record.PartitionID) *partition.Partition {
			if h, err := b.partitions.Get(id); err == nil {
				return h.Partition
			}
			return nil
		},
	})
	// followController drops the plan, so it is read before that loop runs.
	if plan := b.plans.Restore; plan != nil && len(plan.CopyBack) > 0 {
		b.run(Loop{"renamed topics", func(ctx context.Context) error {
			// A job needs the bucket, and the coordinators for the topic's offsets.
			for !b.ready.Load() || !b.bucket.Connected() {
				if loop.Sleep(ctx, restoreAgain) != nil {
					return nil
				}
			}
			b.mounts.CopyBack(ctx, plan.CopyBack, plan.At)
			return nil
		}})
	}
	return nil
}
