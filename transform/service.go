package transform

import (
	"context"
	"log/slog"
	"maps"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/broker/auditlog"
	"tidewater/broker/cluster"
	"tidewater/broker/kafka"
	"tidewater/broker/loopback"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/broker/registry"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/internal/loop"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

// Config is what transforms need of their broker. The functions must be safe for concurrent use.
type Config struct {
	Settings
	// Memory has the pool for the child processes.
	Memory     *memory.Budget
	Node       int32
	Controller *cluster.Controller
	Kafka      *kafka.Server
	Schemas    *registry.Registry
	// Network is nil in a cluster of one. Others returns the other brokers.
	Network rpc.Network
	Others  func() []int32

	// Partition returns a log of which this broker has a replica.
	Partition func(record.PartitionID) (kafka.Partition, error)
	// Leader returns the broker that leads a partition, or cluster.NoLeader.
	Leader func(t *cluster.Topic, partition int32) int32
	// Ends returns the high watermarks of partitions with any leader; -1 is not known.
	Ends func(context.Context, []record.PartitionID) []record.Offset
	// Tiered says that the cluster has a bucket, and MetadataKey that the bucket gets secrets, too.
	Tiered, MetadataKey bool

	// Authorizer is nil without ACLs. Password reports whether a user has one.
	Authorizer *auth.Authorizer
	Password   func(user string) (stamp []byte, ok bool)

	// CacheDir is a private folder for compiled code.
	CacheDir string
	Audit    *auditlog.Log
	Log      *slog.Logger
}

// Service runs the transforms whose input this broker leads, and answers calls about all of them.
type Service struct {
	cfg      Config
	kafka    *loopback.Caller
	slots    *slots
	throttle throttle
	// largeBatches has the turns for inputs with a large batch. A user has one.
	largeBatches *fair.Capped
	// outputs limits the bytes of each user that wait for their commits.
	outputs *fair.Capped
	// letters gives each user one large dead letter of a refused output at a time. A second
	// reservation in outputs could deadlock.
	letters *fair.Capped
	// deploys and tests limit the calls that run code. A test takes longer, and must not delay a
	// deploy.
	deploys, tests *fair.Capped
	// sources limits the descriptions that unpack code, and schemaCalls the requests to the registry.
	// Each can take tens of MiB. A user has one turn of each.
	sources, schemaCalls *fair.Capped

	open atomic.Bool // the fields above are set
	wake chan struct{}
	// unsealed is why a child has got no seccomp filter, or nil.
	unsealed atomic.Pointer[string]
	expiry   codeExpiry // only ExpireCode uses it

	mu        sync.Mutex
	runners   map[string]*runner // by the name of the transform
	stopping  map[string]*runner // only Run uses it
	histories map[string]*history
}

const (
	// followPause joins the many changes of an election or a new topic.
	followPause = 20 * time.Millisecond
	// guardEvery is how often the transforms are checked while no view changes. Users in a file can
	// vanish without a new view.
	guardEvery = 10 * time.Second

	largeBatchesMax, deploysMax, testsMax = 2, 3, 2
	sourcesMax, schemaCallsMax            = 2, 4
)

// NewService returns a Service that refuses calls until Open.
func NewService() *Service {
	return &Service{wake: make(chan struct{}, 1), runners: map[string]*runner{}, stopping: map[string]*runner{}, histories: map[string]*history{},
		largeBatches: fair.NewTurns(largeBatchesMax, 1), sources: fair.NewTurns(sourcesMax, 1), schemaCalls: fair.NewTurns(schemaCallsMax, 1)}
}

// Open connects the service with its broker. Call it once, before Run.
func (s *Service) Open(cfg Config) {
	var bytes int64
	if cfg.Transforms {
		bytes = cfg.Memory.Size(memory.Transforms)
	}
	s.cfg, s.kafka, s.slots = cfg, loopback.NewCaller(cfg.Node, cfg.Kafka, cfg.Network), newSlots(bytes)
	s.slots.exhausted = cfg.Memory.Exhausted
	s.letters = fair.NewTurns(math.MaxInt32, 1)
	s.outputs = fair.NewTurns(math.MaxInt64>>8, max(bytes/outputsShare, outputBytesMax))
	cfg.Memory.Track(memory.Transforms, s.slots.reservedBytes)
	s.deploys, s.tests = fair.NewTurns(deploysMax, deploysMax-1), fair.NewTurns(testsMax, testsMax-1) // a user leaves one turn
	s.open.Store(true)
}

// Handle registers the answers to other brokers.
func (s *Service) Handle(n *peer.Network) {
	n.Handle(rpc.TransformKafka.Answer(s.kafka.Answer))
	n.Handle(rpc.TransformReport.Answer(rpc.JSON(func(_ context.Context, name string) (report, error) { return s.ownReport(name), nil })))
}

// Wake makes Run look at the newest view and leaders. It does not block.
func (s *Service) Wake() { loop.Wake(s.wake) }

// Run runs transforms until ctx ends.
func (s *Service) Run(ctx context.Context) error {
	defer func() {
		s.stopRunners(func(*runner) bool { return true })
		for _, r := range s.stopping {
			<-r.done
		}
	}()
	for {
		v := s.cfg.Controller.View()
		s.follow(ctx, v)
		s.guard(ctx, v)
		var again <-chan time.Time
		if len(v.Transforms()) > 0 {
			again = time.After(guardEvery)
		}
		select {
		case <-ctx.Done():
		case <-again:
		case <-s.wake:
		}
		if loop.Sleep(ctx, followPause) != nil {
			return nil
		}
	}
}

// follow starts and stops runners until they match the transforms and the leaders.
func (s *Service) follow(ctx context.Context, v *cluster.View) {
	led := map[string][]int32{}
	for _, t := range v.Transforms() {
		if input := v.Topic(t.Input.ID); input != nil && t.State == cluster.TransformRunning && !v.Restoring() {
			for p := range int32(len(input.Partitions)) {
				if s.cfg.Leader(input, p) == s.cfg.Node {
					led[t.Name] = append(led[t.Name], p)
				}
			}
		}
	}
	s.stopRunners(func(r *runner) bool { return led[r.t.Name] == nil || v.Transform(r.t.Name).Revision != r.t.Revision })

	s.mu.Lock()
	defer s.mu.Unlock()
	// A transform of the same name may have another input, whose readers must not get the old
	// lines.
	maps.DeleteFunc(s.histories, func(name string, h *history) bool {
		return v.Transform(name) == nil || v.Transform(name).Input != h.input
	})
	for name, partitions := range led { // order does not matter
		if s.stopping[name] != nil {
			continue // its end wakes Run
		}
		if t := v.Transform(name); s.runners[name] == nil {
			if s.histories[name] == nil {
				s.histories[name] = &history{input: t.Input}
			}
			s.runners[name] = startRunner(ctx, s, t, s.histories[name])
		}
		s.runners[name].lead(partitions)
	}
}

// stopRunners tells the chosen runners to stop, and forgets those that have ended. It does not
// wait, because a slow runner would delay the transforms of all users.
func (s *Service) stopRunners(chosen func(*runner) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, r := range s.runners {
		if chosen(r) {
			r.cancel()
			s.stopping[name] = r
			delete(s.runners, name)
		}
	}
	for name, r := range s.stopping {
		select {
		case <-r.done:
			delete(s.stopping, name)
		default:
		}
	}
}
