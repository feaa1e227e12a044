package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/auditlog"
	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
	"tidewater/broker/coordinator/share"
	"tidewater/internal/limit/handshake"
	"tidewater/internal/limit/memory"
	"tidewater/internal/logio"
	"tidewater/internal/observe/loglevel"
	"tidewater/internal/observe/loglimit"
	"tidewater/internal/observe/tracing"
	"tidewater/internal/observe/traffic"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

// Defaults of Config.
const (
	// RequestBytesMax is Kafka's socket.request.max.bytes: 100 MiB.
	defaultRequestBytesMax = 100 << 20
	// Requests other than Produce are decoded into structs of several times their size. The largest
	// regular ones (assignments of large groups) have a few MiB.
	defaultMessageBytesMax = 8 << 20
	defaultConnectionsMax  = 10_000
	// How many requests of a connection are read ahead. Idempotent producers have five in flight.
	defaultPipelineMax  = 16
	defaultIdleTimeout  = 10 * time.Minute // Kafka's connections.max.idle.ms
	defaultHalfTimeout  = 30 * time.Second
	defaultWriteTimeout = 60 * time.Second
	// FetchBytesMax is Kafka's fetch.max.bytes on the broker: 55 MiB.
	defaultFetchBytesMax = 55 << 20
	defaultFetchWaitMax  = 5 * time.Minute
	// Kafka's max.incremental.fetch.session.cache.slots.
	defaultFetchSessionsMax = 1000
	// Each partition of a session takes about 150 bytes, so this is 30 MB.
	defaultFetchSessionPartitionsMax = 200_000
)

// Config configures a Server. Numbers that are zero get their defaults.
type Config struct {
	// Listeners are the addresses for clients. Without any, the server listens on 127.0.0.1:9092, in
	// plaintext, under the name "kafka".
	Listeners []Listener
	// Listening gets the addresses of the listeners, with their actual ports, before the first
	// connection is accepted. It can prepare what clients ask for at once. An error ends Open. It may
	// be nil.
	Listening func([]net.Addr) error
	// NodeID is the id of this broker.
	NodeID int32

	// View returns the newest state of the cluster. It is called often, so it must be cheap.
	View       func() View
	Cluster    Cluster
	Groups     Groups
	Partitions Partitions
	// Transactions is the transaction coordinator; nil serves no transactions.
	Transactions Transactions
	// Transforms and Links answer the calls of their commands; nil on a broker that runs none.
	Transforms, Links func(ctx context.Context, who *auth.Client, actor auditlog.Actor, call []byte) []byte
	// AwaitOffsets has links update the offsets that an OffsetFetch needs, and returns
	// group.Client.Pending. It may be nil.
	AwaitOffsets func(context.Context, group.Client, *kmsg.OffsetFetchRequest) map[string]bool
	// AwaitCoordinator waits until the log of a group's coordinator can serve the logio.Arrival of the
	// context. It may be nil.
	AwaitCoordinator func(ctx context.Context, group string)
	// Shares has the share-partitions that this broker leads; nil serves no share groups.
	Shares *share.Shares
	// Ends returns the end offsets of partitions with any leader, in the order of ids; -1 is not known.
	// nil: only those that this broker leads are known.
	Ends func(ctx context.Context, ids []record.PartitionID) []record.Offset
	// Authorizer checks ACLs; nil allows everything.
	Authorizer *auth.Authorizer
	Log        *slog.Logger
	// Audit records the requests that change the cluster; nil records none.
	Audit *auditlog.Log
	// Lines limits the log lines that clients can cause; nil uses limits of the server.
	Lines *loglimit.Lines
	// Loggers are the log levels that clients can read and set; nil has none.
	Loggers *loglevel.Levels
	// ControllerID returns the broker that leads the controller, negative if it is not known. nil: it
	// is never known.
	ControllerID func() int32
	// Alive reports whether another broker is up, as far as this one knows; nil assumes that all are.
	Alive func(node int32) bool
	// Answers asks another broker for a response. It returns false if the broker has stopped; Alive
	// notices that a little later. nil uses Alive only.
	Answers func(ctx context.Context, node int32) bool
	// Followed is set on a read replica.
	Followed FollowedTopics
	// Took gets the time that each request took, from when it was read until its answer was built,
	// waits included. It may be nil.
	Took func(api int16, d time.Duration)
	// Traffic gets the bytes, records and requests of each topic. It may be nil.
	Traffic *traffic.Topics
	// Tracer records a span for each Produce and Fetch. nil records none.
	Tracer *tracing.Tracer
	// ProduceDelay gets the size of each batch that is appended to a partition, and returns how long
	// the producer has to wait, as for a quota. It must not block. nil delays no producer.
	ProduceDelay func(user, topic string, id record.PartitionID, records, bytes int) time.Duration
	// Policies validates and masks the batches of topics that have a policy. nil enforces none.
	Policies Policies
	// GuardTrim runs a DeleteRecords after the partition's table has the records. It may be nil.
	GuardTrim func(ctx context.Context, id record.PartitionID, before record.Offset, trim func() error) error
	// TieredSizes returns the sizes of the tiered partitions that are led here; nil has none.
	TieredSizes func() map[record.PartitionID]logio.TieredSize
	// LogDirs returns the data directories for DescribeLogDirs; nil has none.
	LogDirs func() []logio.LogDir
	// MoveReplica starts to move this broker's replica of a partition to another data directory. It
	// returns logio.ErrNoLogDir or logio.ErrNoReplica. nil knows no directory.
	MoveReplica func(id record.PartitionID, dir string) error

	// RequestBytesMax limits the length of a Produce request (socket.request.max.bytes),
	// MessageBytesMax that of any other request.
	RequestBytesMax, MessageBytesMax int
	// Memory has the broker's pools of memory.
	Memory *memory.Budget
	// Handshakes limits how many TLS handshakes run at the same time. Other servers may share it. nil:
	// the server makes its own.
	Handshakes *handshake.Limiter
	// ConnectionsMax limits all connections, ConnectionsPerIPMax those of one client address
	// (max.connections, max.connections.per.ip). Without the latter, an address can have nearly all
	// connections that the others do not use.
	ConnectionsMax, ConnectionsPerIPMax int
	// PipelineMax is how many requests of a connection may wait for their answer before the next one is
	// read.
	PipelineMax int
	// IdleTimeout closes a connection without requests. HalfTimeout closes one whose request makes no
	// progress, and after twice that time one that has not logged in. WriteTimeout closes one that does
	// not read its answer.
	IdleTimeout, HalfTimeout, WriteTimeout time.Duration
	// FetchBytesMax limits a Fetch answer, which always has at least one complete batch. FetchWaitMax
	// limits how long a client can ask to wait.
	FetchBytesMax int
	FetchWaitMax  time.Duration
	// FetchSessionsMax and FetchSessionPartitionsMax limit the memory of incremental fetches. Clients
	// beyond them fetch without a session.
	FetchSessionsMax, FetchSessionPartitionsMax int
	// AutoCreateTopics is auto.create.topics.enable; nil is off.
	AutoCreateTopics func() bool
	// OffsetsTopic describes __consumer_offsets, which is created when it is first needed. Its Name is
	// ignored. Zero fields mean group.PartitionsDefault partitions, the cluster's replication factor,
	// and compaction.
	OffsetsTopic cluster.TopicSpec
	// TransactionsTopic is the same for __transaction_state.
	TransactionsTopic cluster.TopicSpec
	// KeptTopic is a topic that clients may write to, but delete only as a whole.
	KeptTopic string
	// BrokerConfigs returns the broker's own properties for DescribeConfigs; nil shows only the dynamic
	// ones.
	BrokerConfigs func() []BrokerConfig
	// Listing returns the value of locate.Tag for DescribeCluster; nil sends none.
	Listing func() []byte
}

// Validate returns all errors of the configuration at once.
func (c *Config) Validate() error {
	var faults []error
	fault := func(bad bool, format string, a ...any) {
		if bad {
			faults = append(faults, fmt.Errorf(format, a...))
		}
	}
	for i := range c.Listeners {
		if err := c.Listeners[i].Validate(); err != nil {
			faults = append(faults, err)
		}
	}
	fault(c.View == nil, "kafka config: View is nil")
	fault(c.Cluster == nil, "kafka config: Cluster is nil")
	fault(c.Groups == nil, "kafka config: Groups is nil")
	fault(c.Partitions == nil, "kafka config: Partitions is nil")
	fault(c.NodeID < 0, "kafka config: NodeID %d is negative", c.NodeID)
	fault(c.RequestBytesMax < 0 || c.RequestBytesMax > 1<<30, "kafka config: RequestBytesMax %d is outside 0..1 GiB", c.RequestBytesMax)
	fault(c.MessageBytesMax < 0 || c.MessageBytesMax > 1<<28, "kafka config: MessageBytesMax %d is outside 0..256 MiB", c.MessageBytesMax)
	for name, n := range map[string]int64{
		"ConnectionsMax":      int64(c.ConnectionsMax),
		"ConnectionsPerIPMax": int64(c.ConnectionsPerIPMax), "PipelineMax": int64(c.PipelineMax),
		"IdleTimeout": int64(c.IdleTimeout), "HalfTimeout": int64(c.HalfTimeout), "WriteTimeout": int64(c.WriteTimeout),
		"FetchBytesMax": int64(c.FetchBytesMax), "FetchWaitMax": int64(c.FetchWaitMax),
		"FetchSessionsMax": int64(c.FetchSessionsMax), "FetchSessionPartitionsMax": int64(c.FetchSessionPartitionsMax),
	} {
		fault(n < 0, "kafka config: %s %d is negative", name, n)
	}
	return errors.Join(faults...)
}

func (c Config) withDefaults() Config {
	if c.Traffic == nil {
		c.Traffic = &traffic.Topics{}
	}
	if len(c.Listeners) == 0 {
		c.Listeners = []Listener{{Name: "kafka", Addr: "127.0.0.1:9092"}}
	}
	for _, t := range []*cluster.TopicSpec{&c.OffsetsTopic, &c.TransactionsTopic} {
		t.Partitions = cmp.Or(t.Partitions, group.PartitionsDefault)
		t.ReplicationFactor = cmp.Or(t.ReplicationFactor, -1)
		if t.Configs == nil {
			t.Configs = map[string]string{"cleanup.policy": "compact"}
		}
	}
	if c.AutoCreateTopics == nil {
		c.AutoCreateTopics = func() bool { return false }
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if c.Lines == nil {
		c.Lines = loglimit.New(c.Log, time.Now)
	}
	if c.Handshakes == nil {
		c.Handshakes = handshake.NewLimiter()
	}
	c.RequestBytesMax = cmp.Or(c.RequestBytesMax, defaultRequestBytesMax)
	c.MessageBytesMax = cmp.Or(c.MessageBytesMax, defaultMessageBytesMax)
	c.ConnectionsMax = cmp.Or(c.ConnectionsMax, defaultConnectionsMax)
	c.ConnectionsPerIPMax = cmp.Or(c.ConnectionsPerIPMax, c.ConnectionsMax)
	c.PipelineMax = cmp.Or(c.PipelineMax, defaultPipelineMax)
	c.IdleTimeout = cmp.Or(c.IdleTimeout, defaultIdleTimeout)
	c.HalfTimeout = cmp.Or(c.HalfTimeout, defaultHalfTimeout)
	c.WriteTimeout = cmp.Or(c.WriteTimeout, defaultWriteTimeout)
	c.FetchBytesMax = cmp.Or(c.FetchBytesMax, defaultFetchBytesMax)
	c.FetchWaitMax = cmp.Or(c.FetchWaitMax, defaultFetchWaitMax)
	c.FetchSessionsMax = cmp.Or(c.FetchSessionsMax, defaultFetchSessionsMax)
	c.FetchSessionPartitionsMax = cmp.Or(c.FetchSessionPartitionsMax, defaultFetchSessionPartitionsMax)
	return c
}
