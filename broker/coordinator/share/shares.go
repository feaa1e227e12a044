package share

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

var (
	// ErrLost: another leader has the share-partition, or its offsets were set by hand. The current
	// leader opens it again.
	ErrLost = errors.New("another leader took over the share-partition, or its offsets were reset")
	// ErrNoGroup: the coordinator does not know the group. Its members join again.
	ErrNoGroup = errors.New("share group not found")
	// ErrNotKept: the group's coordinator did not answer. Retriable.
	ErrNotKept = errors.New("the group coordinator does not answer")
)

// Persister stores the states of share-partitions: the coordinators of the groups, on this broker
// and others.
type Persister interface {
	// Take takes a share-partition over for a leader, and returns its state. Its leader before can no
	// longer save anything.
	Take(ctx context.Context, k Key, epoch record.LeaderEpoch) (*State, error)
	// Save returns when the state is committed.
	Save(ctx context.Context, k Key, s *State) error
}

// Group has the settings of a group. Zero limits take Kafka's defaults.
type Group struct {
	Lock        time.Duration // share.record.lock.duration.ms
	InFlight    int           // share.partition.max.record.locks, 2,000
	Deliveries  int16         // share.delivery.count.limit, 5
	Isolation   logio.Isolation
	Reset       Reset
	NoRenewal   bool // share.renew.acknowledge.enable is false
	DeadLetters bool // errors.deadletterqueue.topic.name is set
}

// Reset is where a group begins to read (share.auto.offset.reset). If no field is set, that is the
// end of the log.
type Reset struct {
	Earliest bool
	Back     time.Duration // before now
}

// Config is what Shares needs. Zero fields take Kafka's defaults.
type Config struct {
	Persister Persister
	Group     func(id string) Group // returns the settings of a group

	SessionsMax int           // group.share.max.share.sessions, 2,000
	PartsMax    int           // partitions in all sessions, each of about 20 bytes, 200,000
	BytesMax    int64         // memory of all share-partitions, 32 MiB
	Exhausted   func() bool   // memory.Budget.Exhausted; may be nil
	KeepWithin  time.Duration // how long a call to the coordinator may take, 5 s
	Now         func() time.Time
	Log         *slog.Logger
	// Fault plants errors that the simulation must detect.
	Fault Fault
}

// Fault disables a rule. Use only the zero value for real data.
type Fault struct {
	// AnswerUnkept answers acknowledgements before they are stored.
	AnswerUnkept bool
	// KeepAhead stores acquired records as if they were done.
	KeepAhead bool
}

// Shares has the share-partitions of the partitions that this broker leads, and the sessions of
// their members. All methods are safe for concurrent use.
type Shares struct {
	cfg      Config
	letters  chan struct{} // LettersAdded
	budget   *fair.StorageLimit
	searches *fair.Capped

	mu     sync.Mutex // not held while Partition.mu is taken, or during calls to other packages
	byKey  map[Key]*Partition
	groups map[string]int         // number of sessions by group
	payers map[string]fair.Client // by group with sessions (memory.go)

	// A change of a large session takes long. It must not hold mu, which a request takes for each of
	// its partitions.
	sessionsMu sync.Mutex // taken before mu
	sessions   map[Member]*session
	parts      int // partitions in all sessions
}

// New returns Shares without share-partitions.
func New(cfg Config) *Shares {
	cfg.SessionsMax = cmp.Or(cfg.SessionsMax, 2000)
	cfg.PartsMax = cmp.Or(cfg.PartsMax, 200_000)
	cfg.KeepWithin = cmp.Or(cfg.KeepWithin, 5*time.Second)
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Log == nil {
		cfg.Log = slog.Default()
	}
	budget := fair.NewStorageLimit(cmp.Or(cfg.BytesMax, 32<<20))
	budget.Exhausted = cfg.Exhausted
	return &Shares{cfg: cfg, letters: make(chan struct{}, 1), byKey: map[Key]*Partition{}, sessions: map[Member]*session{}, groups: map[string]int{},
		payers: map[string]fair.Client{}, budget: budget, searches: fair.NewTurns(searchesMax, searchesPerClient)}
}

// group returns the present settings of a group.
func (s *Shares) group(id string) Group {
	g := s.cfg.Group(id)
	g.InFlight = cmp.Or(g.InFlight, 2000)
	g.Deliveries = cmp.Or(g.Deliveries, 5)
	return g
}

func (g *Group) limits(c *charge) limits {
	return limits{lock: g.Lock, deliveries: g.Deliveries, inFlight: g.InFlight, noRenewal: g.NoRenewal, letters: g.DeadLetters, charge: c}
}

// Open returns the share-partition of a partition that this broker leads. The first caller takes it
// over from the last leader, and other callers wait for that.
func (s *Shares) Open(ctx context.Context, k Key, log Log) (*Partition, error) {
	o, err := logio.AwaitOffsets(ctx, log)
	if err != nil && !errors.Is(err, logio.ErrLeaseEnded) {
		return nil, err
	}
	s.mu.Lock()
	p := s.byKey[k]
	fresh := p == nil || p.left || p.epoch != o.Epoch || p.log != log
	if fresh && err != nil { // only a confirmed leader may take over
		s.mu.Unlock()
		return nil, err
	}
	old, left := p, p != nil && p.left
	if fresh {
		c := &charge{limit: s.budget, payer: s.payers[k.Group], fixedBytes: partitionBytes + int64(len(k.Group))}
		p = &Partition{key: k, epoch: o.Epoch, log: log, s: s, charge: c, opened: make(chan struct{}), acknowledging: make(chan struct{}, 1)}
		s.byKey[k] = p
	}
	s.mu.Unlock()
	if fresh {
		if old != nil {
			old.close()
		}
		if left {
			_ = old.Keep(ctx) // if that fails, its last letters are written again
		}
		if p.fault = p.open(ctx); p.fault != nil {
			s.drop(p)
		}
		close(p.opened)
		s.announceLetters(p.WaitingLetters() > 0)
	}
	select {
	case <-p.opened:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if err := p.fault; err != nil {
		return nil, err
	}
	if err := p.live(); err != nil {
		s.drop(p)
		return nil, err
	}
	return p, nil
}

func (s *Shares) drop(p *Partition) {
	s.mu.Lock()
	current := s.byKey[p.key] == p
	if current {
		delete(s.byKey, p.key)
	}
	s.mu.Unlock()
	if current {
		p.close()
	}
}

// close ends the charge of a share-partition that has left byKey. It wakes the waiting members,
// whose requests would keep its window in memory. It may wait, so the caller must hold no lock.
func (p *Partition) close() {
	p.charge.close()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	p.wake()
}

// open takes the share-partition over. It stores where the group begins before the first record is
// delivered. Otherwise another leader could begin at another end of the log.
func (p *Partition) open(ctx context.Context) error {
	if !p.charge.fits(0) {
		return ErrMemory
	}
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), p.s.cfg.KeepWithin)
	defer stop()
	state, err := p.s.cfg.Persister.Take(fair.WithClient(ctx, p.charge.payer), p.key, p.epoch)
	if err != nil {
		return err
	}
	unset := state.Start == Unset
	if unset {
		if state.Start, err = p.findStart(ctx); err != nil {
			return fmt.Errorf("find where group %s begins: %w", p.key.Group, err)
		}
	}
	o, err := logio.AwaitOffsets(ctx, p.log)
	if err != nil {
		return err
	}
	// Others may have used up the memory meanwhile. The size of a stored state is no reason to refuse
	// it, because it can shrink only while it is open.
	if !p.charge.fits(0) {
		return ErrMemory
	}
	p.state, p.window = *state, windowOf(state)
	p.state.Batches = nil
	p.window.trim(o.LogStart, o.HighWatermark) // a restored log may be shorter
	p.charge.set(len(p.window.runs))
	if !unset {
		return nil
	}
	p.changes++
	return p.Keep(ctx)
}

// searchesMax and searchesPerClient limit the searches by time that run at once. Most wait for the
// bucket, but each can unpack some megabytes.
const searchesMax, searchesPerClient = 48, 32

// findStart returns where a new group begins to read.
func (p *Partition) findStart(ctx context.Context) (record.Offset, error) {
	r, now := p.s.cfg.Group(p.key.Group).Reset, p.s.cfg.Now()
	o, err := logio.AwaitOffsets(ctx, p.log)
	switch {
	case err != nil:
		return 0, err
	case r.Earliest:
		return o.LogStart, nil
	case r.Back == 0:
		return o.HighWatermark, nil
	}
	turn := p.s.searches.Reserve(ctx, p.charge.payer, 1)
	if turn == nil {
		return 0, fmt.Errorf("%w: too many searches by time are running; retry", ErrNotKept)
	}
	defer turn.Release()
	found, err := p.log.Find(fair.WithClient(ctx, p.charge.payer), now.Add(-r.Back).UnixMilli(), logio.ReadUncommitted)
	if err != nil {
		return 0, err
	}
	if found.Offset < 0 {
		return o.HighWatermark, nil
	}
	return found.Offset, nil
}

const (
	// stepEvery is the shortest possible lock: no lock expires between two calls of Step.
	stepEvery = time.Second
	// savesMax limits how many saves run at a time that no request waits for.
	savesMax = 16
)

// Run calls Step until ctx ends. After each Step it starts keep, unless the last one still runs. So
// a coordinator that does not answer does not delay the release of locks.
func (s *Shares) Run(ctx context.Context) error {
	var keeping sync.WaitGroup
	defer keeping.Wait()
	one := make(chan struct{}, 1)
	for {
		next := s.Step()
		select {
		case one <- struct{}{}:
			keeping.Go(func() {
				s.keep(ctx)
				<-one
			})
		default:
		}
		t := time.NewTimer(max(0, next.Sub(s.cfg.Now())))
		select {
		case <-ctx.Done():
			t.Stop()
			return nil
		case <-t.C:
		}
	}
}

// Step releases expired locks, and forgets share-partitions with another leader. It returns when to
// call it again.
func (s *Shares) Step() (next time.Time) {
	now := s.cfg.Now()
	next = now.Add(stepEvery)
	for _, p := range s.all() {
		if p.live() != nil || s.finished(p) {
			s.drop(p)
			continue
		}
		if due := p.step(now); !due.IsZero() && due.Before(next) {
			next = due
		}
	}
	return next
}

// keep saves the changes that no request waits for.
func (s *Shares) keep(ctx context.Context) {
	var saves errgroup.Group
	saves.SetLimit(savesMax)
	for _, p := range s.Unkept() {
		if ctx.Err() != nil {
			break
		}
		saves.Go(func() error {
			if err := p.Keep(ctx); err != nil && ctx.Err() == nil {
				s.cfg.Log.Debug("a share-partition is not kept yet and will be",
					"group", p.key.Group, "topic", p.key.Topic, "partition", p.key.Partition, "error", err)
			}
			return nil
		})
	}
	_ = saves.Wait() // an unsaved change is found again by the next call
}

// Unkept returns the share-partitions with changes that are neither stored nor being saved, in
// order.
func (s *Shares) Unkept() []*Partition {
	out := slices.DeleteFunc(s.all(), func(p *Partition) bool { return !p.unsaved() })
	slices.SortFunc(out, func(a, b *Partition) int {
		return cmp.Or(strings.Compare(a.key.Group, b.key.Group), bytes.Compare(a.key.Topic[:], b.key.Topic[:]), cmp.Compare(a.key.Partition, b.key.Partition))
	})
	return out
}

// all returns the open share-partitions.
func (s *Shares) all() []*Partition {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := make([]*Partition, 0, len(s.byKey))
	for _, p := range s.byKey { // each by itself: the order shows nowhere
		if p.isOpened() {
			out = append(out, p)
		}
	}
	return out
}

func (p *Partition) isOpened() bool {
	select {
	case <-p.opened:
		return true
	default:
		return false
	}
}

func (p *Partition) unsaved() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.saved < p.changes && p.saving == nil && p.lost == nil
}

// Lock returns how long a group's members may keep the records that they acquire.
func (s *Shares) Lock(group string) time.Duration { return s.cfg.Group(group).Lock }
