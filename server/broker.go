package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"tidewater/broker/access"
	"tidewater/broker/admin"
	"tidewater/broker/auditlog"
	"tidewater/broker/bucket"
	"tidewater/broker/bucket/checker"
	"tidewater/broker/bucket/moving"
	"tidewater/broker/cluster"
	"tidewater/broker/coordinatorhost"
	"tidewater/broker/kafka"
	"tidewater/broker/membership"
	"tidewater/broker/registry"
	"tidewater/broker/replicas"
	"tidewater/broker/replicas/datadir"
	"tidewater/broker/tables"
	"tidewater/broker/topics"
	"tidewater/console"
	"tidewater/internal/httpserver"
	"tidewater/internal/limit/handshake"
	"tidewater/internal/limit/memory"
	"tidewater/internal/limit/pace"
	"tidewater/internal/limit/scheduler"
	"tidewater/internal/locate"
	"tidewater/internal/objstore"
	"tidewater/internal/objstore/storemeter"
	"tidewater/internal/observe/loglevel"
	"tidewater/internal/observe/loglimit"
	"tidewater/internal/observe/traffic"
	"tidewater/link"
	"tidewater/proxy"
	"tidewater/readreplica/follower"
	"tidewater/recovery/failover"
	"tidewater/recovery/mount"
	"tidewater/recovery/offline"
	"tidewater/security/auth"
	"tidewater/transform"
)

// Broker is a running broker. Open starts it, and Close stops it.
type Broker struct {
	// Promotion makes a read replica the writable cluster. When its channel Restored is closed, the
	// owner of the broker calls OpenPromoted.
	Promotion *failover.Promotion

	cfg        Config
	origin     failover.Origin
	role       role
	components []Component // all that this broker has, in the order in which they open
	opened     []Component // those that are open
	began      time.Time

	// These exist from the beginning.
	log          *slog.Logger
	rawLog       slog.Handler       // of log, without its limits and levels
	levels       *loglevel.Levels   // of log
	lines        *loglimit.Lines    // limits the lines of log that clients can cause
	handshakes   *handshake.Limiter // limits the TLS handshakes at all ports for clients
	attempts     *auth.Attempts     // limits failed logins at all ports
	certificates admin.Certificates
	keys         *access.Keys
	registry     *prometheus.Registry
	took         *admin.Durations
	meter        *storemeter.Meter // of the calls to the bucket
	traffic      traffic.Topics
	memory       *memory.Budget
	pacer        pace.Pacer
	jobs         *scheduler.Scheduler
	checker      checker.Checker
	transforms   *transform.Service
	links        *link.Service
	proxy        proxy.Proxy
	directory    locate.Directory

	// openDisk sets these.
	locked   *datadir.LockedDirs
	identity datadir.Identity
	dirs     []*replicas.Dir
	plans    *offline.Plans

	// The components set these when they open. Those of a component that the broker lacks stay nil.
	audit         *auditlog.Log
	console       *console.Console
	member        *membership.Member
	roles         *failover.Roles
	bucket        *bucket.Bucket
	buckets       *moving.Buckets // the store of bucket
	deletes       *objstore.DeleteGate
	written       *bucket.Bucket // bucket, if the broker writes to it
	dataDirs      *replicas.Dirs
	controller    *cluster.Controller
	authenticator *access.Authenticator
	httpSecurity  registry.Security // that of kafka-addr, with httpTLS
	httpTLS       *tls.Config
	tables        *tables.Tables
	partitions    *replicas.Set
	coordinators  *coordinatorhost.Coordinators
	topics        *topics.Admin
	topicFollower *topics.Follower // updates tables, bucket and groups when topics change
	schemas       *registry.Registry
	replica       *follower.Follower
	mounts        *mount.Service
	kafka         *kafka.Server
	http          []*httpserver.Server

	known  atomic.Bool // all components but those of the front are open and can be asked
	ready  atomic.Bool // Open has returned, and Close has not begun
	loops  *errgroup.Group
	cancel context.CancelCauseFunc
	done   context.Context // ends when a loop failed or Close began
	change chan struct{}   // wakes followController; size 1
}

// errClosing is the cause of done after Close. errStarting is the readiness until Open returns.
var (
	errClosing  = errors.New("broker is closing")
	errStarting = errors.New("starting")
)

// Open starts a broker, and returns when it serves clients. If it fails, it closes everything that
// it has opened.
func Open(ctx context.Context, cfg Config, log *slog.Logger) (b *Broker, err error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	// This comes before the lock, because a start first finishes an interrupted promote.
	if err := datadir.CheckLevels(cfg.dataDirs().All()...); err != nil {
		return nil, err
	}
	start := failover.Start{Settings: cfg.ReplicaSettings, RPC: cfg.RPCSettings, DataDir: cfg.DataDir, Bucket: cfg.Bucket, Log: log,
		OpenStore: func() (objstore.Store, error) { return OpenStore(cfg) }}
	err = start.Run(ctx, func(ctx context.Context, origin failover.Origin) error {
		opening, err := newBroker(cfg, origin, log)
		if err != nil {
			return err
		}
		if err := opening.start(ctx); err != nil {
			return errors.Join(err, opening.Close())
		}
		b = opening
		return nil
	})
	return b, err
}

// newBroker returns a broker of which nothing is open.
func newBroker(cfg Config, origin failover.Origin, log *slog.Logger) (*Broker, error) {
	watched, err := cfg.WatchCertificates()
	if err != nil {
		return nil, err
	}
	cfg.Replica = origin.Replica
	levels := loglevel.Over(loglimit.NewHandler(log.Handler(), time.Now))
	b := &Broker{
		cfg: cfg, origin: origin, began: time.Now(), log: levels.Logger(), rawLog: log.Handler(), levels: levels, handshakes: handshake.NewLimiter(),
		certificates: watched, registry: prometheus.NewRegistry(), took: admin.NewDurations(), meter: storemeter.New(), change: make(chan struct{}, 1),
	}
	b.lines, b.jobs, b.transforms, b.links = loglimit.New(b.log, time.Now), scheduler.ForBroker(), transform.NewService(), link.NewService()
	b.memory = memory.New(cfg.MemoryBytes(), cfg.poolSizes)
	b.attempts = auth.NewAttempts(b.lines, time.Now)
	b.keys = &access.Keys{File: cfg.MetadataKeyFile, Log: b.log}
	done, cancel := context.WithCancelCause(context.Background())
	b.loops, b.done = errgroup.WithContext(done)
	b.cancel = cancel
	return b, nil
}

// start locks the data directories, chooses the broker's role, and opens its components. It has
// no time limit, because users decide how much there is to read.
func (b *Broker) start(ctx context.Context) error {
	if err := b.openDisk(); err != nil {
		return err
	}
	b.role = b.chooseRole()
	promoted := b.origin.Promotion
	if b.Promotion = failover.NewPromotion(b.role.promote, b.role.findJoin, b.log); promoted != nil {
		b.Promotion.Starting()
	}
	back, front := b.listComponents()
	b.components = slices.Concat(back, front)
	// The components of the back use each other, so none of them runs before all are open.
	if err := b.openComponents(ctx, back...); err != nil {
		return err
	}
	b.wakeController()
	b.directory.Identify(b.cfg.NodeID, b.clusterIdentity)
	b.known.Store(true)
	for _, p := range front {
		if err := b.openComponents(ctx, p); err != nil {
			return err
		}
	}
	if !b.member.Alone() {
		b.member.Network.Started()
	}
	b.ready.Store(true)
	if promoted != nil {
		b.Promotion.Done(&promoted.Report)
		b.gatherBrokers(promoted)
	}
	return nil
}

// Done returns a channel that is closed when the broker has failed or was closed. Err returns the
// reason.
func (b *Broker) Done() <-chan struct{} { return b.done.Done() }

// Err returns why Done was closed, nil before.
func (b *Broker) Err() error { return context.Cause(b.done) }

// Readiness returns why clients should use other brokers, and a rolling restart should not go on to
// the next broker; nil if there is no reason. That other brokers are down is none: this broker can
// still serve partitions with a majority, and needs clients for that.
func (b *Broker) Readiness() error {
	if err := b.canLead(); err != nil {
		return err
	}
	return b.partitions.Resumed()
}

func (b *Broker) canLead() error {
	if !b.ready.Load() {
		return errStarting
	}
	return cmp.Or(b.Err(), b.partitions.CaughtUp())
}

// ClusterID returns the cluster's id in the form for clients.
func (b *Broker) ClusterID() string { return b.identity.Cluster }

// DirectIO reports whether all data directories are used without the page cache.
func (b *Broker) DirectIO() bool { return b.dataDirs.DirectIO() }
