package server

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"tidewater/broker/admin"
	"tidewater/broker/cluster"
	"tidewater/broker/coordination"
	"tidewater/broker/log/partition"
	"tidewater/broker/peer/rpc"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/loop"
	"tidewater/internal/record"
	"tidewater/recovery/mount"
)

// openMounts returns the step of a start that lets the broker unmount, mount and restore topics.
func openMounts(b *Broker) func(context.Context) error {
	return func(context.Context) error {
		if b.bucket == nil || b.readsOnly() {
			return nil
		}
		offsets := coordination.TopicOffsets{Coordinators: b.coordinators}
		cfg := mount.Config{
			Groups:  &mount.Groups{Read: offsets.Read, Add: offsets.Add, CreateTopic: func(ctx context.Context) error { return createOffsetsTopic(ctx, b) }},
			Schemas: &mount.Schemas{Export: b.schemas.Export, Carry: b.schemas.Carry},
			Node:    b.cfg.NodeID, Store: b.bucket.Store(), Layout: b.bucket.Layout(), Controller: cluster.Mounts{Controller: b.controller},
			Dir: filepath.Join(b.cfg.DataDir, datadir.CopyingDir), Log: b.log,
			Replica: func(id record.PartitionID) *partition.Partition {
				if h, err := b.parts.Get(id); err == nil {
					return h.Partition
				}
				return nil
			},
		}
		if b.network != nil {
			cfg.Network = b.network
		}
		if b.mounts = mount.New(cfg); b.network != nil {
			b.network.Handle(rpc.Closed.Answer(b.mounts.AnswerClosed))
			b.network.Handle(rpc.TopicOffsets.Answer(offsets.Answer))
		}
		b.run("topic jobs", b.mounts.Run)
		if plan := b.restored; plan != nil && len(plan.CopyBack) > 0 {
			b.run("renamed topics", func(ctx context.Context) error {
				// A job needs the bucket, and the coordinators for the topic's offsets.
				for !b.ready.Load() || !b.bucket.Connected() {
					if loop.Sleep(ctx, restoreAgain) != nil {
						return nil
					}
				}
				b.mounts.CopyBack(ctx, plan.CopyBack, plan.At)
				return nil
			})
		}
		return nil
	}
}

// createOffsetsTopic creates __consumer_offsets unless it exists, as the first group would.
func createOffsetsTopic(ctx context.Context, b *Broker) error {
	spec := b.coordinatorTopic()
	if spec.Name = cluster.ConsumerOffsetsTopic; b.controller.View().TopicByName(spec.Name) != nil {
		return nil
	}
	if _, err := b.topics.CreateTopic(ctx, spec, false); err != nil && !errors.Is(err, cluster.ErrTopicExists) {
		return fmt.Errorf("create %s: %w", spec.Name, err)
	}
	return nil
}

// mountedStarts implements replicas.Config.Mounted.
func mountedStarts(b *Broker) func(string, record.PartitionID) (*partition.Restored, error) {
	if b.bucket == nil {
		return func(string, record.PartitionID) (*partition.Restored, error) {
			return nil, errors.New("its records are in the bucket: set --bucket")
		}
	}
	starts := &mount.Starts{Store: b.bucket.Store(), Layout: b.bucket.Layout()}
	return func(topic string, id record.PartitionID) (*partition.Restored, error) {
		return starts.Read(b.done, topic, id)
	}
}

// adminTopicJobs returns the jobs of the broker for its admin address.
func adminTopicJobs(b *Broker) *admin.TopicJobs {
	if b.mounts == nil {
		return nil
	}
	return &admin.TopicJobs{
		Status: func(id string) (any, error) { return b.mounts.Job(id) },
		Begin: func(decode admin.Decode) (any, error) {
			var r mount.Request
			if err := decode(&r); err != nil {
				return nil, fmt.Errorf("%w: %w", cluster.ErrInvalidRequest, err)
			}
			return b.mounts.Begin(r)
		},
	}
}
