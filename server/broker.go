package server

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"golang.org/x/sync/errgroup"

	"tidewater/broker/access"
	"tidewater/broker/admin"
	"tidewater/broker/auditlog"
	"tidewater/broker/bucket"
	"tidewater/broker/bucket/checker"
	"tidewater/broker/bucket/moving"
	"tidewater/broker/cluster"
	"tidewater/broker/coordination"
	"tidewater/broker/kafka"
	"tidewater/broker/log/multiraft"
	"tidewater/broker/log/segment"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/broker/registry"
	"tidewater/broker/replicas"
	"tidewater/broker/replicas/datadir"
	"tidewater/broker/tables"
	"tidewater/broker/topics"
	"tidewater/console"
	"tidewater/internal/disk"
	"tidewater/internal/httpserver"
	"tidewater/internal/httpserver/webguard"
	"tidewater/internal/kafkaconfig"
	"tidewater/internal/limit/handshake"
	"tidewater/internal/limit/pace"
	"tidewater/internal/logio"
	"tidewater/internal/loop"
	"tidewater/internal/objstore"
	"tidewater/internal/objstore/storemeter"
	"tidewater/internal/observe/loglevel"
	"tidewater/internal/observe/loglimit"
	"tidewater/internal/observe/traffic"
	"tidewater/internal/record"
	"tidewater/readreplica/mirror"
	"tidewater/recovery/failover"
	"tidewater/recovery/mount"
	"tidewater/recovery/offline"
	"tidewater/schema"
	"tidewater/security/auth"
)

const (
	// startTimeout limits how long a broker without others may take until it leads its controller.
	startTimeout = 30 * time.Second
	// closeTimeout limits how long Close waits for current requests.
	closeTimeout = 5 * time.Second
)

// Broker is a running broker. Open starts it, and Close stops it.
type Broker struct {
	// Promotion makes a read replica the writable cluster. When its channel Restored is closed, the
	// owner of the broker calls OpenPromoted.
	Promotion *failover.Promotion

	cfg      Config
	log      *slog.Logger
	levels   *loglevel.Levels // of log
	identity datadir.Identity
	locked   *datadir.Locked
	dirs     []*replicas.Dir
	disk     disk.FS            // of the first of dirs
	network  *peer.Network      // nil in a cluster of one
	dataDirs *replicas.Dirs     // nil until all are open
	member   cluster.Membership // set by openMembership
	registry *prometheus.Registry
	lines    *loglimit.Lines // limits the lines of log that clients can cause
	// handshakes limits the TLS handshakes at all ports for clients.
	handshakes *handshake.Turns
	attempts   *auth.Attempts // limits failed logins at all ports
	audit      *auditlog.Log  // nil if the audit log is off
	took       *admin.Durations
	traffic    traffic.Topics
	pacer      pace.Pacer
	began      time.Time

	controller   *cluster.Controller
	parts        *replicas.Set
	coordinators *coordination.Coordinators
	schemas      *registry.Registry
	bucket       *bucket.Bucket  // nil without a bucket
	buckets      *moving.Buckets // the store of bucket
	checker      checker.Checker
	meter        *storemeter.Meter  // of the calls to bucket
	prices       *storemeter.Prices // nil without a price file
	deletes      *objstore.DeleteGate
	tables       *tables.Tables  // nil without a bucket or on a replica
	replica      *mirror.Mirror  // nil but on a read replica
	roles        *failover.Roles // nil in a cluster of one
	mounts       *mount.Service  // nil unless the broker writes to a bucket
	topics       *topics.Admin
	// topicFollower updates tables, bucket and groups when topics change.
	topicFollower *topics.Follower
	keys          *access.Keys
	source        *access.Source // nil but on a read replica
	kafka         *kafka.Server
	http          []*httpserver.Server
	console       *console.Console // nil without admin-addr

	made     bool                  // this start created the data directory
	restored *offline.RestorePlan  // until every partition of a restore has started
	recovery *offline.RecoveryPlan // until a recovery from a lost majority is committed

	// clusterID and receiver are nil until they are known. The network uses them, and serves peers
	// before that.
	clusterID atomic.Pointer[[16]byte]
	receiver  atomic.Pointer[replicas.Dirs]

	ready atomic.Bool
	// certificates are those that this broker shows to clients and brokers.
	certificates admin.Certificates
	known        atomic.Bool // controller and partitions are open and can be asked
	// longLeases: every broker's build respects longer leases (cluster.LevelFarBrokers).
	longLeases atomic.Bool
	loops      *errgroup.Group
	cancel     context.CancelCauseFunc
	done       context.Context      // ends when a loop failed or Close began
	change     chan struct{}        // wakes the controller's loop; size 1
	report     replicas.Leaderships // leaderships to report to the controller
	// registered is this broker's last registration with the controller, nil before the first.
	registered atomic.Pointer[cluster.Registration]
}

// errClosing is the cause of done after Close. errStarting is the readiness until Open returns.
var (
	errClosing  = errors.New("broker is closing")
	errStarting = errors.New("starting")
)

// Open starts a broker, and returns when it serves clients. If it fails, it closes everything that
// it has opened.
func Open(ctx context.Context, cfg Config, log *slog.Logger) (*Broker, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if cfg.Replica && cfg.RPCAddr != "" && !cfg.watchesJoin {
		return openOrJoin(ctx, cfg, log)
	}
	cfg.watchesJoin = false // the broker's settings may be used for another start
	promoted, err := loadPromotion(&cfg, log)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(checkFounding(&cfg), checkLeftBehind(ctx, &cfg)); err != nil {
		return nil, err
	}
	watched, err := cfg.watchCertificates()
	if err != nil {
		return nil, err
	}
	levels := loglevel.Over(loglimit.NewHandler(log.Handler(), time.Now))
	b := &Broker{cfg: cfg, certificates: watched, log: levels.Logger(), levels: levels, change: make(chan struct{}, 1),
		report: replicas.NewLeaderships(), registry: prometheus.NewRegistry(), took: admin.NewDurations(), began: time.Now()}
	b.lines = loglimit.New(b.log, time.Now)
	b.meter = storemeter.New()
	b.handshakes = handshake.NewTurns()
	b.attempts = auth.NewAttempts(b.lines, time.Now)
	b.keys = &access.Keys{File: cfg.MetadataKeyFile, Log: b.log}
	if cfg.Replica {
		b.source = &access.Source{Keys: b.keys, Open: cfg.OpenToAll(), Log: b.log}
	}
	b.Promotion = failover.NewPromotion(promoteFunc(b), joinFunc(b), b.log)
	if promoted != nil {
		b.Promotion.Starting()
	}
	done, cancel := context.WithCancelCause(context.Background())
	b.loops, b.done = errgroup.WithContext(done)
	b.cancel = cancel
	if cfg.RPCAddr == "" {
		// A broker alone has a time limit. With others, it waits for them as long as it takes.
		var stop context.CancelFunc
		ctx, stop = context.WithTimeout(ctx, startTimeout)
		defer stop()
	}
	for _, open := range []func(context.Context) error{
		b.openDisk, newAuditLog(b, log), b.openAdmin, b.openNetwork, b.openMembership, b.openBucket,
		b.openRaft, b.openController, b.openTables, b.openPartitions,
		b.openCoordinators, b.openTopics, b.openReplica, b.openCalls, openMounts(b), b.openLoops, restoreOffsets(b, promoted), b.openServers,
		openAuditTopic(b), openConsole(b),
	} {
		if err := open(ctx); err != nil {
			return nil, errors.Join(err, b.Close())
		}
	}
	b.ready.Store(true)
	if promoted != nil {
		b.Promotion.Done(&promoted.Report)
		gatherBrokers(b, promoted)
	}
	return b, nil
}

// Done returns a channel that is closed when the broker has failed or was closed. Err returns the
// reason.
func (b *Broker) Done() <-chan struct{} { return b.done.Done() }

// Err returns why Done was closed, nil before.
func (b *Broker) Err() error { return context.Cause(b.done) }

// KafkaAddr, AdminAddr and CatalogAddr return the addresses at which the broker listens, "" for
// none.
func (b *Broker) KafkaAddr() string   { return b.kafka.Addr().String() }
func (b *Broker) AdminAddr() string   { return b.httpAddr("admin") }
func (b *Broker) CatalogAddr() string { return b.httpAddr("catalog") }

// RegistryAddr returns the address of the schema registry, "" for none.
func (b *Broker) RegistryAddr() string { return b.httpAddr("registry") }

// ClusterID returns the cluster's id in the form for clients.
func (b *Broker) ClusterID() string { return b.identity.Cluster }

// DirectIO reports whether all data directories are used without the page cache.
func (b *Broker) DirectIO() bool {
	return b.dataDirs.DirectIO()
}

func (b *Broker) httpAddr(name string) string {
	for _, s := range b.http {
		if s.Name() == name {
			return s.Addr().String()
		}
	}
	return ""
}

func randomUint64() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return binary.LittleEndian.Uint64(b[:])
}

// openController starts this broker's replica of the controller's group, and waits until it knows
// the cluster. In a new cluster, the leader of the group sets the identity.
func (b *Broker) openController(ctx context.Context) error {
	cfg := cluster.Config{
		Node: b.cfg.NodeID, Raft: cluster.HostedBy(b.dataDirs), Dir: b.cfg.DataDir + "/" + datadir.ControllerDir,
		Membership: b.member, Session: b.identity.Session, Seeds: b.cfg.SeedAddrs(),
		DefaultPartitions: b.cfg.DefaultPartitions, DefaultReplicationFactor: b.cfg.DefaultReplicationFactor, Log: b.log,
		DelegationLifetime: b.cfg.DelegationTokenMaxLifetime, DelegationExpiry: b.cfg.DelegationTokenExpiryTime,
		BrokerConfigs: b.cfg.KafkaProperties, EvenAfter: b.cfg.BalanceAfter,
	}
	if b.network != nil {
		cfg.Peers, cfg.Groups, cfg.Sizes = rpc.Advised{Network: b.network, CA: b.cfg.RPCCA}, cluster.GroupsOn(b.dataDirs), b.sizes
		cfg.Space = b.dataDirs.Space
		if b.bucket != nil {
			cfg.ReachBucket = b.bucket.Reaching
		}
	}
	if b.bucket != nil {
		cfg.Stopped, cfg.Replaced = b.bucket.Stopped, b.bucket.Replaced
	}
	var err error
	if b.controller, err = cluster.Open(cfg); err != nil {
		return fmt.Errorf("open controller: %w", err)
	}
	err = b.dirs[0].Host.Start(b.controller.GroupConfig())
	if errors.Is(err, multiraft.ErrMissing) {
		return fmt.Errorf("this broker was removed from its cluster, or lost its journal; to add it again, empty its data directory: %w", err)
	}
	if err != nil {
		return fmt.Errorf("start controller: %w", err)
	}
	if err := b.meetController(ctx); err != nil {
		return err
	}
	if err := b.finishRecovery(ctx); err != nil {
		return err
	}
	if err := b.finishRestore(ctx); err != nil {
		return err
	}
	if b.network != nil {
		b.controller.Handle(b.network.Handle)
	}
	b.controller.Subscribe(func(_, now *cluster.View) {
		b.longLeases.Store(now.FeatureLevel() >= cluster.LevelFarBrokers)
		b.wakeController()
	})
	b.longLeases.Store(b.controller.View().FeatureLevel() >= cluster.LevelFarBrokers)
	b.run("controller checkpoints", b.controller.Run)
	return nil
}

// meetController waits until the cluster has its identity. A broker alone waits until it leads,
// because it has to make every change itself.
func (b *Broker) meetController(ctx context.Context) error {
	for {
		_, err := b.controller.WaitView(ctx, func(v *cluster.View) bool {
			return v.Identity() != (cluster.Identity{}) && b.network != nil || b.controller.Leadership().Ready
		})
		switch {
		case err != nil:
			return fmt.Errorf("wait for the controller: %w", err)
		case b.controller.View().Identity() != (cluster.Identity{}):
			return nil
		}
		err = b.controller.Bootstrap(ctx, b.identity.InCluster(), b.member.Restoring)
		if err != nil && (b.network == nil || ctx.Err() != nil) {
			return fmt.Errorf("bootstrap cluster: %w", err)
		}
	}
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

func (b *Broker) openPartitions(context.Context) error {
	cfg := replicas.Config{
		Node: b.cfg.NodeID, Identity: segment.Identity{ClusterID: b.identity.ClusterID, Incarnation: b.identity.Incarnation},
		Dirs: b.dataDirs, Controller: b.controller, Memory: b.cfg.Memory,
		ScrubBytesPerSecond: b.cfg.ScrubBytesPerSecond, CompactionBytesPerSecond: b.cfg.CompactionBytesPerSecond,
		Pin: b.pin, Restored: b.restored.Partition, Look: b.wakeController, Started: b.began, LeaderlessFor: b.cfg.leaderlessFor, Done: b.done, Log: b.log,
	}
	cfg.Mounted = mountedStarts(b)
	if b.network != nil {
		cfg.Network, cfg.Source = b.network, segmentSource{b.network}
	}
	if b.bucket != nil && !b.cfg.Replica {
		cfg.Bucket = b.bucket
	}
	b.parts = replicas.New(cfg)
	// Without a leader of the controller, this view may be old. A replica that was removed since stops
	// when its group tells it. One that was added is opened with the newer view.
	if err := b.parts.Sync(b.controller.View()); err != nil {
		b.log.Info("some partitions will open later", "reason", err) // the controller's loop tries them again
	}
	// Any other partition is set aside. Without these, groups, transactions or schemas would be
	// missing.
	return b.parts.Aside.CheckOpened(func(topic string) bool { return cluster.InternalTopic(topic) || topic == schema.Topic })
}

// sweep deletes the files and journal entries of replicas that this broker no longer has. The
// controller's view must be the newest.
func (b *Broker) sweep() {
	if b.made {
		return // the view may be that of a new cluster: sweep would delete everything
	}
	if err := b.parts.Sweep(b.controller.View()); err != nil {
		b.log.Warn("failed to delete files of removed replicas; the next start retries", "error", err)
	}
}

func (b *Broker) openCoordinators(context.Context) error {
	cfg := coordination.Config{
		Node: b.cfg.NodeID, Running: b.done, Log: b.log, Properties: b.cfg.KafkaProperties, Memory: b.cfg.Memory, GroupDelay: b.cfg.groupDelay(),
		View: b.controller.View, Fresh: b.controller.Fresh, ProducerID: kafka.ProducerIDs(b.controller), Source: sourceOfGroups(b),
		Past:    func(topic string) func(int32) record.Offset { return b.restored.PastEnds(topic, b.controller.View) },
		Replica: func(id record.PartitionID) (coordination.Replica, error) { return b.parts.Get(id) },
		Offsets: func(id record.PartitionID) (logio.Offsets, error) {
			p, err := anyPartition(b, id)
			if err != nil {
				return logio.Offsets{}, err
			}
			return p.Offsets()
		},
	}
	if b.network != nil {
		cfg.Network = b.network
	}
	var err error
	b.coordinators, err = coordination.Open(cfg)
	return err
}

// openTopics opens the part that creates, changes and deletes topics.
func (b *Broker) openTopics(context.Context) error {
	b.topics = &topics.Admin{Controller: b.controller, Groups: b.coordinators, ReadReplica: b.cfg.Replica}
	if b.identity.Rehearsal {
		b.topics.ReadOnly = errRehearsalTopics
	}
	cfg := topics.Config{Controller: b.controller, Groups: b.coordinators, ReadOnly: b.readsOnly(), Log: b.log,
		Coordinators: []string{cluster.ConsumerOffsetsTopic, cluster.TransactionStateTopic, cluster.AuditLogTopic, schema.Topic}}
	if b.bucket != nil {
		cfg.Bucket = b.bucket
	}
	if b.tables != nil {
		cfg.Tables = b.tables
	}
	b.topicFollower = topics.NewFollower(cfg)
	return nil
}

// coordinatorTopic returns the settings of the topics in which brokers store what they coordinate.
func (b *Broker) coordinatorTopic() cluster.TopicSpec {
	return topics.ForCoordinators(b.bucket != nil && !b.cfg.Replica)
}

// transactions returns the coordinator for the Kafka API. A broker that accepts no records has
// none.
func (b *Broker) transactions() kafka.Transactions {
	if b.readsOnly() {
		return nil
	}
	return b.coordinators.ForClients()
}

// openLoops starts the background loops. Everything that they use is open.
func (b *Broker) openLoops(context.Context) error {
	b.run("controller", b.followController)
	b.run("leaders", b.reportLeaders)
	b.run("topics", b.topicFollower.Run)
	for _, job := range b.parts.Jobs() {
		b.run(job.Name, job.Run)
	}
	b.run("catching up", b.parts.CatchUp)
	b.run("suppressed log lines", func(ctx context.Context) error { return loop.Every(ctx, time.Minute, b.lines.Report) })
	b.run("groups", b.coordinators.Groups.Run)
	b.run("group lags", func(ctx context.Context) error {
		return loop.Every(ctx, coordination.LagsEvery, func() { b.coordinators.UpdateLags(ctx) })
	})
	b.run("topic traffic", rankTopics(b))
	b.run("shares", b.coordinators.Shares.Run)
	b.run("transactions", b.coordinators.Transactions.Run)
	b.runBucket()
	if b.tables != nil {
		b.loop("purge", bucket.CleanupEvery(b.cfg.DeleteGrace), b.topicFollower.Purge)
		b.run("table lags", func(ctx context.Context) error { return loop.Every(ctx, tables.WatchEvery, b.tables.Watch) })
	}
	if b.replica != nil {
		runReplica(b)
	}
	b.wakeController()
	b.known.Store(true)
	return nil
}

// openServers starts to serve clients, as the last step. First it registers the broker with the
// controller. Otherwise an early client would find a cluster without brokers, which cannot create
// topics.
func (b *Broker) openServers(ctx context.Context) error {
	listeners, err := b.kafkaListeners()
	if err != nil {
		return err
	}
	delay := func(topic string, id record.PartitionID, records, bytes int) time.Duration {
		wait := b.dataDirs.ProduceDelay(id, bytes)
		if b.tables != nil {
			wait = max(wait, b.tables.ProduceDelay(topic, records))
		}
		return wait
	}
	var tieredSizes func() map[record.PartitionID]logio.TieredSize
	if b.bucket != nil {
		tieredSizes = b.bucket.TieredSizes
	}
	var unregistered error
	b.kafka, err = kafka.Open(kafka.Config{
		Listeners: listeners, Authorizer: b.authorizer(), NodeID: b.cfg.NodeID, Log: b.log, Loggers: b.levels, Audit: b.audit,
		Listening: func(at []net.Addr) error {
			if unregistered = b.register(ctx, at); unregistered == nil {
				b.sweep()
			}
			return unregistered
		},
		View: func() kafka.View { return b.controller.View() }, Cluster: b.topics,
		Groups: b.coordinators.Groups, Partitions: b, MemoryBytesMax: b.cfg.Memory / 4,
		FetchMemoryBytesMax: b.cfg.Memory / 2, AnswerMemoryBytesMax: b.cfg.Memory / 8,
		ControllerID:     func() int32 { return b.controller.Leadership().Leader },
		Alive:            b.alive,
		Answers:          b.answers,
		Followed:         followedTopics(b),
		AutoCreateTopics: func() bool { return b.cfg.AutoCreateTopics },
		OffsetsTopic:     b.coordinatorTopic(), TransactionsTopic: b.coordinatorTopic(), KeptTopic: schema.Topic,
		LogDirs: b.parts.Moves.Describe, MoveReplica: b.parts.Moves.Move,
		Transactions: b.transactions(), BrokerConfigs: b.settings, Took: b.took.Request, Traffic: &b.traffic, Tracer: b.cfg.Tracer,
		Shares: b.coordinators.Shares, Ends: b.coordinators.HighWatermarks, ProduceDelay: delay, TieredSizes: tieredSizes,
		Lines: b.lines, Handshakes: b.handshakes, ConnectionsMax: b.cfg.connectionsMax(),
		ConnectionsPerIPMax: int(kafkaconfig.Broker(b.cfg.KafkaProperties).Int("max.connections.per.ip")),
	})
	if unregistered != nil {
		return unregistered
	}
	if err != nil {
		return fmt.Errorf("%w (choose another with --kafka-addr or --kafka-listeners)", err)
	}
	if err := b.serveRegistry(listeners[0]); err != nil {
		return err
	}
	b.registry.MustRegister(b.metrics(), b.took.Requests, b.took.Flushes, b.meter.Seconds, collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return nil
}

// Partition implements kafka.Partitions. It returns a log of this cluster, or one that a read
// replica follows.
func (b *Broker) Partition(id record.PartitionID) (kafka.Partition, error) {
	if b.replica != nil {
		if p := b.replica.Partition(id); p != nil {
			return ledPartition(b, id, p)
		}
	}
	h, err := b.parts.Get(id)
	if err != nil {
		return nil, b.parts.Aside.WhyNotOpen(id)
	}
	if b.identity.Rehearsal {
		return rehearsed{h.Partition}, nil
	}
	return h.Partition, nil
}

// Leader implements kafka.Partitions.
func (b *Broker) Leader(id record.PartitionID) (int32, record.LeaderEpoch) {
	return b.parts.Leader(id)
}

// InStep implements kafka.Partitions.
func (b *Broker) InStep(id record.PartitionID, node int32) bool {
	return b.parts.Follows(id, node)
}

// serve starts an HTTP server, with a loop of its own.
func (b *Broker) serve(name, key, addr string, secure *tls.Config, h httpHandler) error {
	h = webguard.Sites(b.cfg.httpHosts(), "http-hosts", b.lines, webguard.Types(h))
	h = b.audit.Handler(auditlog.InterfaceOf(name), h)
	if name == "admin" {
		b.console = newConsole(b)
		h = b.console.Before(h) // it serves browsers, so it has checks of its own
		h = b.console.BelowPath(b.audit.Handler(auditlog.Console, h))
	}
	s, err := httpserver.Open(httpserver.Config{Name: name, Setting: key, Addr: addr, TLS: secure,
		Handler: h, Log: b.log, Lines: b.lines, Handshakes: b.handshakes})
	if err != nil {
		return err
	}
	b.http = append(b.http, s)
	b.loops.Go(s.Run)
	return nil
}

// run starts a loop that ends with ctx. If it fails before, the broker stops.
func (b *Broker) run(name string, loop func(ctx context.Context) error) {
	b.loops.Go(func() error {
		err := loop(b.done)
		if err == nil || b.done.Err() != nil {
			return nil
		}
		return fmt.Errorf("%s: %w", name, err)
	})
}

// readiness returns why clients should use other brokers, and a rolling restart should not go on to
// the next broker; nil if there is no reason. That other brokers are down is none: this broker can
// still serve partitions with a majority, and needs clients for that.
func (b *Broker) readiness() error {
	if !b.ready.Load() {
		return errStarting
	}
	if err := b.Err(); err != nil {
		return err
	}
	if ok, behind := b.parts.CaughtUp(); !ok {
		return fmt.Errorf("catching up: %d replicas of this broker are behind their leaders", behind)
	}
	return nil
}
