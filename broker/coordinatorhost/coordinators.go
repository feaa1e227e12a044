package coordinatorhost

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator"
	"tidewater/broker/coordinator/group"
	"tidewater/broker/coordinator/share"
	"tidewater/broker/coordinator/txn"
	"tidewater/broker/log/multiraft"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/internal/logio"
	"tidewater/internal/observe/problem"
	"tidewater/internal/record"
)

// freshTimeout bounds how long this package waits for the controller's newest state.
const freshTimeout = 2 * time.Second

// Config is what the coordinators need of their broker. The functions must be safe for concurrent
// use.
type Config struct {
	Node int32
	// Running ends when the broker stops.
	Running context.Context
	Log     *slog.Logger

	// Properties are the broker's settings under Kafka's names.
	Properties map[string]string
	// Memory has the broker's pools of memory.
	Memory *memory.Budget
	// LastSpace is for coordinator.WriteQuota.WithLastSpace. It may be nil.
	LastSpace func() (bytes int64, limited bool)
	// FreeBytes returns the disk space that coordinator.WriteQuota may share out. It may be nil.
	FreeBytes func() int64
	// AdmitMarker is replicas.Set.AdmitMarker.
	AdmitMarker func(user string, id record.PartitionID) bool
	// Admit is replicas.Dirs.Admit. It may be nil.
	Admit func(c fair.Client, node int32)
	// GroupDelay is how long the first rebalance of a new group waits for more members. 0 is none.
	GroupDelay time.Duration

	// View returns the newest state of the cluster that this broker has, Fresh one that includes
	// all that was committed before the call.
	View  func() *cluster.View
	Fresh func(context.Context) (*cluster.View, error)
	// ProducerID returns a producer id that was never used.
	ProducerID func(context.Context) (int64, error)
	// Past returns where the records from before a restore end in a coordinator's log.
	Past func(topic string) func(partition int32) record.Offset
	// Source is nil except on a read replica.
	Source *Source

	// Replica returns this broker's replica of a partition, and an error if it has none.
	Replica func(record.PartitionID) (Replica, error)
	// Offsets returns the offsets of a log that clients can read here.
	Offsets func(record.PartitionID) (logio.Offsets, error)
	// Network reaches the other brokers; nil in a cluster of one.
	Network rpc.Network
}

// Source is what the groups of a read replica need to know of its source. group.Config describes
// the functions.
type Source struct {
	Inherited func(name string, wanted group.WantedOffsets) group.InheritedOffsets
	Followed  func(topic string, partition int32) (group.FollowedLog, bool)
	LostFrom  func(topic string, partition int32, epoch record.LeaderEpoch) (record.Offset, bool)
}

// Replica is a partition's log as this broker has it: a broker/log/partition.
type Replica interface {
	coordinator.Log
	Leadership() multiraft.Leadership
}

// Coordinators are the coordinators of this broker, and the way to those of other brokers.
type Coordinators struct {
	Groups       *group.Coordinator
	Transactions *txn.Coordinator
	Shares       *share.Shares

	cfg      Config
	quota    *coordinator.WriteQuota
	lags     lags
	marking  sync.WaitGroup // markers on their way to partitions
	markedAt markerTimes

	forgetting deletedTopics
}

// errNoCoordinator reports that this broker knows no leader of the partition that a coordinator
// needs.
var errNoCoordinator = errors.New("the coordinator is not known")

// Open makes coordinators that lead nothing.
func Open(cfg Config) (*Coordinators, error) {
	c := &Coordinators{cfg: cfg, quota: coordinator.NewWriteQuota(cfg.FreeBytes).WithLastSpace(cfg.LastSpace)}
	var err error
	if c.Groups, err = group.Open(c.groupConfig()); err != nil {
		return nil, fmt.Errorf("open group coordinator: %w", err)
	}
	if c.Transactions, err = txn.Open(c.transactionConfig()); err != nil {
		return nil, fmt.Errorf("open transaction coordinator: %w", err)
	}
	cfg.Memory.Track(memory.GroupMembers, c.Groups.MembersBytes)
	cfg.Memory.Track(memory.GroupOffsets, c.Groups.OffsetsBytes)
	cfg.Memory.Track(memory.Transactions, c.Transactions.IDsBytes)
	cfg.Memory.OnFragmented(c.Groups.Defragment)
	cfg.Memory.OnFragmented(c.Transactions.Defragment)
	c.Shares = share.New(c.shareConfig())
	cfg.Memory.Track(memory.SharePartitions, c.Shares.Bytes)
	return c, nil
}

// Handle answers the calls of other brokers to these coordinators.
func (c *Coordinators) Handle(n *peer.Network) {
	n.Handle(rpc.Forget.Answer(c.AnswerForget))
	n.Handle(rpc.VerifyPartitions.Answer(c.AnswerVerifyPartitions))
	n.Handle(rpc.Mark.Answer(c.AnswerMark))
	n.Handle(rpc.TakeShare.Answer(c.AnswerTakeShare))
	n.Handle(rpc.SaveShare.Answer(c.AnswerSaveShare))
	n.Handle(rpc.Watermarks.Answer(c.AnswerWatermarks))
	n.Handle(rpc.LogStarts.Answer(c.AnswerLogStarts))
}

// Close waits for the markers that are on their way. Config.Running must have ended.
func (c *Coordinators) Close() { c.marking.Wait() }

// Problems names the clients whose writes to the logs of coordinators are slowed.
func (c *Coordinators) Problems(now time.Time) []problem.Problem { return c.quota.Problems(now) }

// Follow tells the coordinators about a change of leadership, if the partition is one of theirs.
func (c *Coordinators) Follow(topic string, id record.PartitionID, l multiraft.Leadership) {
	var shell interface {
		Lead(partition int32, epoch record.LeaderEpoch, log coordinator.Log)
		Resign(partition int32)
	}
	switch topic {
	case cluster.TransactionStateTopic:
		shell = c.Transactions
	case cluster.ConsumerOffsetsTopic:
		shell = c.Groups
	default:
		return
	}
	if !l.Leading {
		shell.Resign(id.Partition)
		return
	}
	if log, err := c.cfg.Replica(id); l.Ready && err == nil {
		shell.Lead(id.Partition, record.LeaderEpoch(l.Term), log)
	}
}

// LeaderOf returns the broker that leads a partition, or cluster.NoLeader.
func (c *Coordinators) LeaderOf(t *cluster.Topic, partition int32) int32 {
	node, _ := c.leadOf(t, partition)
	return node
}

// leadOf returns the leader of a partition and its epoch, as the replica here or else the
// controller knows it. The replica learns of a new leader first.
func (c *Coordinators) leadOf(t *cluster.Topic, partition int32) (int32, record.LeaderEpoch) {
	p := &t.Partitions[partition]
	if r, err := c.cfg.Replica(record.PartitionID{Topic: t.ID, Partition: partition}); err == nil {
		if l := r.Leadership(); l.Leader != cluster.NoLeader && record.LeaderEpoch(l.Term) >= p.LeaderEpoch {
			return l.Leader, record.LeaderEpoch(l.Term)
		}
	}
	return p.Leader, p.LeaderEpoch
}

// up reports whether a broker answers, as far as this one knows.
func (c *Coordinators) up(node int32) bool {
	if node == c.cfg.Node || c.cfg.Network == nil {
		return node == c.cfg.Node
	}
	_, ok := c.cfg.Network.Up(node)
	return ok
}

// partitionsOf returns the number of partitions of a topic, 0 before it exists.
func (c *Coordinators) partitionsOf(topic string) int32 {
	t := c.cfg.View().TopicByName(topic)
	if t == nil {
		return 0
	}
	return int32(len(t.Partitions))
}
