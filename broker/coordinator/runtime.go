package coordinator

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Log is a partition of the internal topic: a broker/log/partition on its leader.
type Log interface {
	Append(r logio.AppendRequest)
	// EndTransaction appends the marker of a producer's transaction.
	EndTransaction(m logio.Marker, done func(error))
	Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error)
	CompactedLog
}

// fullDiskBytesMax is the largest refusable batch that a full disk still accepts.
const fullDiskBytesMax = 256 << 10

// Append appends a batch of a coordinator's records to its log. done gets the offset of the first
// record. guard is set for records of a producer's transaction only. A full disk refuses a large
// batch if refusable is set. Renewals and deletions must not set it, since they free space.
func Append(log Log, epoch record.LeaderEpoch, b *record.Builder, guard logio.Guard, refusable bool, done func(base record.Offset, err error)) {
	batch, err := b.Build(0)
	if err != nil {
		done(-1, err)
		return
	}
	log.Append(logio.AppendRequest{Batch: batch, Acks: logio.AcksAll, Internal: true, Epoch: epoch, Guard: guard, Client: guard.Client,
		NeedsSpace: refusable && len(batch) > fullDiskBytesMax,
		Done:       func(r logio.AppendResult) { done(r.BaseOffset, r.Err) }})
}

// Core is the state of the keys of one partition. It goes through these phases:
//
//	Loading ── Loaded ──▸ serving ── Resign, or a write with an unknown result ──▸ Dropped
type Core interface {
	// State collects the records of the log while the core loads. Only Step's caller uses it, without
	// the Runtime's mutex. Loaded then starts to serve.
	State() State
	Loading() bool
	Loaded(now time.Time)
	// Dropped: the Runtime called Resign, or the core stopped because it does not know what its log
	// holds. It refuses all requests.
	Dropped() bool
	Resign()
	// Step does the work that is due. Next returns when there is work again, or zero for never.
	Step(now time.Time)
	Next() time.Time
	// Take returns the effects since the last Take, in order.
	Take() []Effect
	RenewableState
}

// Effect is one thing to do outside of a core. Exactly one field is set.
type Effect struct {
	// Answer answers a request. It must not block.
	Answer func()
	// Write appends records to the log in the given leader epoch.
	Write func(log Log, epoch record.LeaderEpoch, end CompletionFunc)
	// Read reads the log, and calls end before it returns. The next Step runs it, unless the core is
	// dropped by then.
	Read func(ctx context.Context, log logio.OffsetReader, end CompletionFunc)
	// Begin starts other asynchronous work.
	Begin func(end CompletionFunc)
}

// CompletionFunc reports the result of an effect: the Runtime calls tell with its mutex held, so
// tell may change the core. An effect calls it once, on any goroutine. It does not wait for the
// mutex, so tell can run after it has returned.
type CompletionFunc func(tell func(now time.Time))

// Config is what a Runtime needs.
type Config[C Core] struct {
	What       string       // what is coordinated, for log lines: "groups"
	Partitions func() int32 // of the internal topic, 0 while there is none
	// New returns the core for a partition that this broker starts to lead.
	New        func(partition int32, epoch record.LeaderEpoch) C
	StepEvery  time.Duration // how long Run sleeps at most
	LoadBytes  int           // read by one Step
	LogRecords int           // a log with more is shortened if most of them are superseded
	Now        func() time.Time
	Log        *slog.Logger
}

// Runtime runs the cores of the partitions that this broker leads. All methods are safe for
// concurrent use, except that Step has one caller at a time: Run or a test.
type Runtime[C Core] struct {
	cfg  Config[C]
	wake chan struct{} // capacity 1: Run has something to do

	// mu guards the fields below and the cores. It is never held during a call to a log, a client or
	// other I/O.
	mu      handoffMutex
	shards  map[int32]*Shard[C]
	nobody  *Shard[C] // refuses requests for keys whose partition another broker leads
	answers []func()
	writes  []shardEffect[C]
	begins  []shardEffect[C]
	// writing: a goroutine is passing writes to the logs.
	writing  bool
	sleeping time.Time // until when Run sleeps
}

// Shard is a partition that this broker leads, in one epoch.
type Shard[C Core] struct {
	partition int32
	epoch     record.LeaderEpoch
	log       Log
	core      C
	reads     []Effect // for the next Step
	flying    int      // writes without a result
	load      Replay   // Step's caller owns load, urgency and compactor
	urgency   fair.SharedLoad
	compactor Compactor
}

type shardEffect[C Core] struct {
	*Shard[C]
	Effect
}

// New returns a Runtime without partitions.
func New[C Core](cfg Config[C]) *Runtime[C] {
	c := &Runtime[C]{cfg: cfg, wake: make(chan struct{}, 1), shards: map[int32]*Shard[C]{}, nobody: &Shard[C]{core: cfg.New(-1, 0)}}
	c.nobody.core.Resign()
	return c
}

// Lead starts to serve a partition that this broker leads in the given epoch. Step loads it first.
//
// The caller may repeat Lead for the same epoch, for example after a leader was uncertain for a
// while. Then the core stays: a new one could load the log before the writes that are on their way,
// and would miss them.
func (c *Runtime[C]) Lead(partition int32, epoch record.LeaderEpoch, log Log) {
	c.mu.Lock()
	if s := c.shards[partition]; s == nil || s.epoch != epoch || s.log != log {
		c.drop(partition)
		c.begin(partition, epoch, log)
	}
	c.mu.Unlock()
	c.answerAll()
}

// begin starts a new core, which loads the partition. The caller holds mu.
func (c *Runtime[C]) begin(partition int32, epoch record.LeaderEpoch, log Log) {
	c.shards[partition] = &Shard[C]{partition: partition, epoch: epoch, log: log, core: c.cfg.New(partition, epoch)}
	c.signal()
}

// Resign stops to serve a partition. Clients that wait for a record get their answer when the log
// reports the result of the write.
func (c *Runtime[C]) Resign(partition int32) {
	c.mu.Lock()
	c.drop(partition)
	c.mu.Unlock()
	c.answerAll()
}

// drop removes a partition, if it is there. The caller holds mu.
func (c *Runtime[C]) drop(partition int32) {
	if s := c.shards[partition]; s != nil {
		s.core.Resign()
		c.collect(s)
		delete(c.shards, partition)
	}
}

// Loaded reports whether this broker serves a partition.
func (c *Runtime[C]) Loaded(partition int32) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.serving(partition) != nil
}

// serving returns a partition that answers requests, or nil. The caller holds mu.
func (c *Runtime[C]) serving(partition int32) *Shard[C] {
	if s := c.shards[partition]; s != nil && !s.core.Loading() && !s.core.Dropped() {
		return s
	}
	return nil
}

// shardOf returns the partition of a key, or nobody. The caller holds mu.
func (c *Runtime[C]) shardOf(key string) *Shard[C] {
	if n := c.cfg.Partitions(); n > 0 {
		if led := c.shards[record.KeyedPartition(key, n)]; led != nil {
			return led
		}
	}
	return c.nobody
}

// With runs fn on the core of a key, and carries out its effects. If this broker does not lead the
// key's partition, fn gets a core that refuses all requests.
func (c *Runtime[C]) With(key string, fn func(C)) *Shard[C] {
	c.mu.Lock()
	s := c.shardOf(key)
	fn(s.core)
	c.collect(s)
	c.nudge(s)
	c.mu.Unlock()
	c.settle()
	return s
}

// WithPartition is With for a partition. It returns false, without a call of fn, if this broker
// does not serve it.
func (c *Runtime[C]) WithPartition(partition int32, fn func(C)) bool {
	c.mu.Lock()
	s := c.serving(partition)
	if s != nil {
		fn(s.core)
		c.collect(s)
		c.nudge(s)
	}
	c.mu.Unlock()
	c.settle()
	return s != nil
}

// Each is With for all partitions that this broker leads, in order.
func (c *Runtime[C]) Each(fn func(C)) {
	c.mu.Lock()
	for _, p := range slices.Sorted(maps.Keys(c.shards)) {
		fn(c.shards[p].core)
		c.collect(c.shards[p])
	}
	c.mu.Unlock()
	c.settle()
}

// Replaced reports whether another broker may have led the partition since the core loaded. Its
// decisions are in the log, and not in the core. Requests that write do not need this check: the
// log refuses writes of an older epoch. Requests that only read the core call it after the read.
// arrived is the request's time for AwaitLeader, or zero. Replaced does not wait.
func (s *Shard[C]) Replaced(arrived time.Time) bool {
	if s.log == nil {
		return true
	}
	ctx := context.Background()
	if !arrived.IsZero() {
		ctx = logio.WithArrival(ctx, logio.Arrival{At: arrived})
	}
	o, err := logio.AwaitOffsets(ctx, s.log)
	return err != nil || o.Epoch != s.epoch
}

// AwaitLeader waits while the log of a key has no lease, until it can serve the logio.Arrival of
// ctx. It precedes a request that calls Replaced, so the caller must hold no turn yet.
func (c *Runtime[C]) AwaitLeader(ctx context.Context, key string) {
	c.mu.Lock()
	s := c.shardOf(key)
	c.mu.Unlock()
	if s.log != nil {
		_, _ = logio.AwaitOffsets(ctx, s.log) // Replaced reports an error
	}
}

// collect moves a core's effects to the queues of the Runtime. The caller holds mu, calls settle or
// answerAll after it has released mu, or wakes Run.
func (c *Runtime[C]) collect(s *Shard[C]) {
	for _, e := range s.core.Take() {
		switch {
		case e.Answer != nil:
			c.answers = append(c.answers, e.Answer)
		case e.Write != nil:
			s.flying++
			c.writes = append(c.writes, shardEffect[C]{s, e})
		case e.Read != nil:
			s.reads = append(s.reads, e)
		default:
			c.begins = append(c.begins, shardEffect[C]{s, e})
		}
	}
}

// passingMax is about how long one caller of settle passes on the writes of others. Busy clients
// can refill the queue forever, and the caller may be Run, which ends rebalances and loads logs.
const passingMax = 100 * time.Millisecond

// settle carries out the queued effects. The caller does not hold mu.
func (c *Runtime[C]) settle() {
	c.answerAll()
	c.mu.Lock()
	begins := c.begins
	c.begins = nil
	// Writes must reach a log in the order in which its core made them, but mu must be free during
	// Append. So one goroutine passes all writes on. Another one that finds writing set leaves its
	// writes in the queue, and the first one takes them in its next round.
	var until time.Time
	for round := 0; !c.writing && len(c.writes) > 0; round++ {
		if round == 1 {
			until = c.cfg.Now().Add(passingMax)
		} else if round > 1 && c.cfg.Now().After(until) {
			c.signal() // the next request or Step continues
			break
		}
		writes := c.writes
		c.writes, c.writing = nil, true
		c.mu.Unlock()
		for _, w := range writes {
			w.Write(countedLog{w.log, &w.compactor.grown}, w.epoch, func(tell func(now time.Time)) { c.end(w.Shard, 1, tell) })
		}
		c.mu.Lock()
		c.writing = false
	}
	c.mu.Unlock()
	for _, b := range begins {
		b.Begin(func(tell func(now time.Time)) { c.end(b.Shard, 0, tell) })
	}
	c.answerAll() // effects may have ended at once, with answers
}

// answerAll sends all queued answers. The caller does not hold mu.
func (c *Runtime[C]) answerAll() {
	c.mu.Lock()
	answers := c.answers
	c.answers = nil
	c.mu.Unlock()
	for _, a := range answers {
		a()
	}
}

// end reports the result of an effect to its core. writes is 1 if the effect was a write, else 0.
// end may run on a log's own goroutine, which it must not block. So it sends answers, and leaves
// new writes and other work to Run.
func (c *Runtime[C]) end(s *Shard[C], writes int, tell func(now time.Time)) {
	c.mu.submit(func() []func() { return c.applyResult(s, writes, tell) })
}

// applyResult is end with mu held. It returns the answers to send.
func (c *Runtime[C]) applyResult(s *Shard[C], writes int, tell func(now time.Time)) (answers []func()) {
	s.flying -= writes
	tell(c.cfg.Now())
	c.collect(s)
	c.nudge(s)
	// The core stopped by itself after a write with an unknown result, while this broker still leads.
	// Load the log into a new core. Wait for all writes first: one that lands after the load would be
	// missing in the new core.
	if s.core.Dropped() && s.flying == 0 && c.shards[s.partition] == s {
		c.begin(s.partition, s.epoch, s.log)
	}
	if len(c.writes)+len(c.begins) > 0 || s.compactor.urgent() {
		c.signal()
	}
	answers, c.answers = c.answers, nil
	return answers
}

// nudge wakes Run if a core has work before Run would step it. The caller holds mu.
func (c *Runtime[C]) nudge(s *Shard[C]) {
	if next := s.core.Next(); !next.IsZero() && next.Before(c.sleeping) {
		c.signal()
	}
}

// signal wakes Run. The caller holds mu, so there is one sender at a time, and the send never
// blocks.
func (c *Runtime[C]) signal() {
	if len(c.wake) == 0 {
		c.wake <- struct{}{}
	}
}
