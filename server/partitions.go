package server

import (
	"context"
	"errors"

	"tidewater/broker/admin"
	"tidewater/broker/cluster"
	"tidewater/broker/kafka"
	"tidewater/broker/log/segment"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/broker/replicas"
	"tidewater/broker/tables"
	"tidewater/internal/kafkaconfig"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/record"
	"tidewater/recovery/mount"
	"tidewater/schema"
)

// partitionsComponent opens the replicas on this broker, and maintains them.
func (b *Broker) partitionsComponent() Component {
	return Component{
		Name: "partitions", Open: b.openPartitions,
		Calls: func(n *peer.Network) {
			n.Handle(rpc.Read.Answer(tables.AnswerRead(b.partitions)))
			b.partitions.Handle(n)
		},
		Loops: func() (all []Loop) {
			for _, job := range b.partitions.Jobs() {
				all = append(all, Loop{job.Name, job.Run})
			}
			return append(all, Loop{"catching up", b.partitions.CatchUp})
		},
		Metrics: func() metrics.Collector { return append(b.partitions.Metrics(), b.jobs.Metrics()...) },
		Problems: func() []admin.Source {
			return []admin.Source{admin.Timeless(admin.ProblemReplica, b.partitions.Aside.Problems),
				admin.Timeless(admin.ProblemDisk, b.partitions.Unrepaired.Problems)}
		},
	}
}

// followersComponent reports stuck followers of the partitions led here, and lasting overload.
func (b *Broker) followersComponent() Component {
	return Component{
		Name: "followers",
		Problems: func() []admin.Source {
			return []admin.Source{{Kind: admin.ProblemReplica, Find: b.partitions.Problems}, admin.Timeless(admin.ProblemReplica, b.dataDirs.OverloadProblems)}
		},
	}
}

func (b *Broker) openPartitions(context.Context) error {
	cfg := replicas.Config{
		Node: b.cfg.NodeID, Identity: segment.Identity{ClusterID: b.identity.ClusterID, Incarnation: b.identity.Incarnation},
		Dirs: b.dataDirs, Controller: b.controller, Memory: b.memory,
		ProducerExpiration:  kafkaconfig.Broker(b.cfg.KafkaProperties).Millis("producer.id.expiration.ms"),
		ScrubBytesPerSecond: b.cfg.ScrubBytesPerSecond, CompactionBytesPerSecond: b.cfg.CompactionBytesPerSecond,
		Pin: b.pin, Restored: b.plans.Restore.Partition, Look: b.wakeController, Started: b.began, LeaderlessFor: b.cfg.leaderlessFor, Done: b.done, Log: b.log,
		Mounted: mount.StartsIn(b.done, b.bucket), Scheduler: b.jobs, Fault: b.cfg.replicasFault, SchemasTopic: schema.Topic,
	}
	if !b.member.Alone() {
		cfg.Network, cfg.Source = b.member.Network, b.member
	}
	if b.role.tiered {
		cfg.Bucket = b.bucket
	}
	b.partitions = replicas.New(cfg)
	// Without a leader of the controller, this view may be old. A replica that was removed since stops
	// when its group tells it. One that was added is opened with the newer view.
	if err := b.partitions.Sync(b.controller.View()); err != nil {
		b.log.Info("some partitions will open later", "reason", err) // the controller's loop tries them again
	}
	// Any other partition is set aside. Without these, groups, transactions or schemas would be
	// missing.
	return b.partitions.Aside.CheckOpened(func(topic string) bool { return cluster.InternalTopic(topic) || topic == schema.Topic })
}

// pin returns how far retention and compaction may go in a partition, and false if there is no
// limit. They remove nothing from the schema registry's topic, whatever its properties say: a
// client may have created it with the defaults, by which all schemas end after a week.
func (b *Broker) pin(id record.PartitionID) (record.Offset, bool) {
	if t := b.controller.View().TopicByName(schema.Topic); t != nil && t.ID == id.Topic {
		return 0, true
	}
	if b.tables == nil {
		return 0, false
	}
	return b.tables.Pin(id)
}

// sweep deletes the journal entries of replicas that this broker no longer has, and begins to
// delete their files. The controller's view must be the newest.
func (b *Broker) sweep() {
	if b.member.New {
		return // the view may be that of a new cluster: sweep would delete everything
	}
	groups := b.partitions.Sweep(b.controller.View())
	b.run(Loop{"removed replicas", func(ctx context.Context) error {
		if err := errors.Join(groups, b.partitions.RemoveLeftovers(ctx)); err != nil {
			b.log.Warn("failed to delete files of removed replicas; the next start retries", "error", err)
		}
		return nil
	}})
}

// hosted returns a log of which this broker has a replica.
func (b *Broker) hosted(id record.PartitionID) (kafka.Partition, error) {
	h, err := b.partitions.Get(id)
	if err != nil {
		return nil, b.partitions.Aside.WhyNotOpen(id)
	}
	return h.Partition, nil
}

// hostedLeader returns the leader of such a log, and false for any other.
func (b *Broker) hostedLeader(id record.PartitionID) (int32, record.LeaderEpoch, bool) {
	return b.partitions.HostedLeader(id)
}

// Partition implements kafka.Partitions. It returns a log of this cluster, or one that a read
// replica follows.
func (b *Broker) Partition(id record.PartitionID) (kafka.Partition, error) { return b.role.served(id) }

// Leader implements kafka.Partitions.
func (b *Broker) Leader(id record.PartitionID) (int32, record.LeaderEpoch) {
	return b.partitions.Leader(id)
}

// InStep implements kafka.Partitions.
func (b *Broker) InStep(id record.PartitionID, node int32) bool {
	return b.partitions.Follows(id, node)
}
