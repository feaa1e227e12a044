package link

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"tidewater/broker/auditlog"
	"tidewater/broker/cluster"
	"tidewater/broker/coordinatorhost"
	"tidewater/broker/loopback"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/broker/registry"
	"tidewater/broker/replicas"
	"tidewater/internal/limit/memory"
	"tidewater/internal/loop"
	"tidewater/internal/record"
	"tidewater/link/fetcher"
	"tidewater/link/groups"
	"tidewater/link/schemas"
	"tidewater/link/source"
	"tidewater/security/auth"
)

// Config is what links need of their broker. The functions must be safe for concurrent use.
type Config struct {
	// KeysFile is the setting link-keys-file.
	KeysFile     string
	Node         int32
	Controller   *cluster.Controller
	Replicas     *replicas.Set
	Coordinators *coordinatorhost.Coordinators
	Schemas      *registry.Registry
	Kafka        *loopback.Caller
	Memory       *memory.Budget
	// Network is nil in a cluster of one. Others returns the other brokers.
	Network rpc.Network
	Others  func() []int32

	// ProduceDelay and GuardTrim are those of kafka.Config, without links.
	ProduceDelay func(user, topic string, id record.PartitionID, records, bytes int) time.Duration
	GuardTrim    func(ctx context.Context, id record.PartitionID, before record.Offset, trim func() error) error
	// CreateOffsetsTopic creates __consumer_offsets, unless it exists.
	CreateOffsetsTopic func(context.Context) error
	// RaiseFloor returns when no leader of a topic appends under an older view than this broker's.
	RaiseFloor func(context.Context, record.TopicID) error
	// SaveMetadata reports whether the bucket has this broker's view. It is nil without a bucket, and
	// succeeds only on the controller's leader.
	SaveMetadata func(context.Context) bool

	// Authorizer is nil without ACLs.
	Authorizer *auth.Authorizer
	Audit      *auditlog.Log
	Log        *slog.Logger
}

// Service is one broker's part of all links.
type Service struct {
	// Open sets these two.
	fetcher *fetcher.Fetcher
	groups  *groups.Copier

	cfg  Config
	open atomic.Bool // cfg is set
	wake chan struct{}
	// looks and changes limit the calls in progress.
	looks, changes *semaphore.Weighted

	mu      sync.Mutex
	workers map[string]*worker // by link; only Run changes the map
	schemas map[*cluster.Link]*schemas.Copier
	movers  map[uint64]*mover // by the id of the move; likewise

	verifier verifier
}

// NewService returns a Service that refuses calls until Open.
func NewService() *Service {
	return &Service{wake: make(chan struct{}, 1), workers: map[string]*worker{}, verifier: verifier{byID: map[uint64]*verification{}}}
}

// Open connects the service with its broker. Call it once, before Run.
func (s *Service) Open(cfg Config) {
	if cfg.GuardTrim == nil { // the broker has no tables
		cfg.GuardTrim = func(_ context.Context, _ record.PartitionID, _ record.Offset, trim func() error) error { return trim() }
	}
	s.cfg = cfg
	s.looks, s.changes = semaphore.NewWeighted(callsMax), semaphore.NewWeighted(callsMax)
	s.fetcher = fetcher.New(fetcher.Config{
		Node: cfg.Node, Controller: cfg.Controller, Replicas: cfg.Replicas, Memory: cfg.Memory, Source: s.sourceConfig,
		Delay: cfg.ProduceDelay, GuardTrim: cfg.GuardTrim, Log: cfg.Log,
	})
	s.groups = groups.New(groups.Config{View: cfg.Controller.View, Coordinators: cfg.Coordinators, Source: s.sourceConfig})
	s.schemas = map[*cluster.Link]*schemas.Copier{}
	cfg.Schemas.OnMissing(s.findSchema)
	s.open.Store(true)
}

// Handle registers the answers to other brokers.
func (s *Service) Handle(n *peer.Network) {
	n.Handle(rpc.LinkFailure.Answer(rpc.JSON(s.copyFailure)))
	n.Handle(rpc.LinkCall.Answer(rpc.JSON(s.answerAsLeader)))
	n.Handle(rpc.LinkGroups.Answer(rpc.JSON(s.answerGroups)))
}

// Wake makes the service look at the newest view and leaders. It does not block.
func (s *Service) Wake() { loop.Wake(s.wake) }

// sourceConfig returns how to read the source of a link.
func (s *Service) sourceConfig(l *cluster.Link) source.Config {
	return source.Config{Brokers: l.Source, Registry: l.Registry, KeysFile: s.cfg.KeysFile, Keys: l.Keys,
		Admit: s.fetcher.Admit(l.Name), AdmitDecoded: s.fetcher.AdmitDecoded(l.Name)}
}

// fencesAtOnce limits the topics whose floors are raised at a time.
const fencesAtOnce = 32

// fence returns when no leader of these topics appends under an older state than that in this
// broker's view.
func (s *Service) fence(ctx context.Context, mirrors []*cluster.Mirror) error {
	var group errgroup.Group
	group.SetLimit(fencesAtOnce)
	for _, m := range mirrors {
		group.Go(func() error { return s.cfg.RaiseFloor(ctx, m.Topic) })
	}
	return group.Wait()
}
