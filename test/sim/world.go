package sim

import (
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"time"

	"github.com/google/uuid"

	"tidewater/broker/bucket"
	"tidewater/broker/coordinator/group"
	"tidewater/broker/coordinator/share"
	"tidewater/broker/coordinator/txn"
	"tidewater/broker/coordinatorhost"
	"tidewater/broker/log/journal"
	"tidewater/broker/log/multiraft"
	"tidewater/broker/log/partition"
	sharedfiles "tidewater/broker/log/shared"
	"tidewater/broker/replicas/dirmove"
	"tidewater/broker/tables"
	"tidewater/catalog/server"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/upsert"
	"tidewater/internal/disk"
	"tidewater/internal/record"
	"tidewater/recovery/mount"
	"tidewater/recovery/restored"
	"tidewater/tiering/archive"
	"tidewater/tiering/compact"
	"tidewater/tiering/manifest"
	"tidewater/tiering/move"
)

// Config describes one history.
type Config struct {
	Seed uint64
	// Shape overrides the shape that is drawn from the seed, unless it is nil.
	Shape *Shape
	// PastEvery, if not 0, is the pause between two restores of a copy of the bucket to a past time.
	PastEvery time.Duration
	// DrillDir, if not empty, enables drills (drill.go). They keep their files in this real directory.
	DrillDir string
	// Planted faults: deliberate bugs that the checks must catch. The zero values plant none.
	Journal    journal.Fault
	Sweeps     sharedfiles.Fault
	Raft       multiraft.Fault
	Parts      partition.Fault
	Archive    archive.Faults
	Bucket     bucket.Fault
	Commit     snapshot.Faults
	Txns       txn.Fault
	Markers    coordinatorhost.Fault
	Tables     tables.Fault
	Moves      dirmove.Fault
	Groups     group.Fault
	Shares     share.Fault
	Restore    restored.Fault
	Tiered     compact.Fault
	BucketMove move.Fault
	Mount      mount.Fault
	// KeepPartial sets restored.Config.KeepPartial. UntruncatedTable is a planted fault: committers
	// leave the rows of aborted transactions in the table.
	KeepPartial, UntruncatedTable bool
	// FailbackCommitted sets partition.OfflineLog.CommittedOnly.
	FailbackCommitted bool
	// LinkIgnoresFloor is a planted fault: a link appends after its cutover.
	LinkIgnoresFloor bool
	// DrillWithoutOverlay is a planted fault: a drill restores into the bucket.
	DrillWithoutOverlay bool
	Disk                []disk.Rule // applied to every disk
	// Blind disables the checks of these rules that inspect broker memory or the bucket. Tests use
	// it to show that the effects of a fault on clients are caught too.
	Blind []Rule
	// Line receives every line of the trace. It may be nil.
	Line func(string)
}

// Stats counts what happened in a history, so that tests can verify that the checks were exercised.
type Stats struct {
	Acked, Reads, ColdReads, Crashes, PowerCuts, Outages, LostReplies, Full, SyncFailures    int
	Restores, Zombies, FencedZombies, Segments, Rounds, JournalUses, Retries, Rows           int
	ReplicaReads, Deletes, Elections, Truncations, Partitions, LostMessages, Doubled, Copies int
	Pauses, ClockJumps, SlowDisks, Wipes, Rot, RotSeen, Missing, Replaced                    int
	// Entries that were acked from memory, and those of them that were lost.
	Replicated, ReplicatedLost int
	// Commits that a leader learned of before its own flush finished.
	CommittedByOthers int
	// Transactions and their markers; compacted and merged segments.
	Commits, Aborts, Fenced, LateMarkers, Compacted, Joined int
	// Merges of table files that the broker committed, and those of outside writers.
	Merges, Rewrites int
	// TableTasks were run for a table's owner, which got an earlier answer for LateOutputs of them.
	TableTasks, LateOutputs int
	// UpsertChecks counts the commits after which a table with one row per key equaled its map.
	UpsertChecks int
	// SegmentMerges counts the merged segments that were stored in the bucket.
	SegmentMerges int
	// OvertakingTails counts the tail objects that were stored before an earlier one.
	OvertakingTails int
	// CompactedInBucket counts the segments in the bucket that compaction has replaced.
	CompactedInBucket int
	// The copier and the share group.
	Copied, CopiersFenced, Shared, SharedAgain int
	// Holes that were punched in shared files, and shared files that a journal has used again.
	Holes, SharedFilesReused int
	// Replica moves between data directories.
	Moves, MovesCutOff, MovesCanceled int
	// Promotes that were complete, and those that died, gave up or took over; failbacks, and the
	// batches that they saved.
	Promotes, Unconfirmed, Failbacks, Saved int
	// Bucket moves that switched, those of them that led back to the first bucket, and moves that
	// ended without a switch; lists that lacked new objects.
	BucketMoves, BucketMovesBack, BucketMovesEnded, OldLists int
	// Topics that were unmounted and mounted, and unmounts that were canceled.
	Mounts, UnmountsCanceled int
}

// Report is the outcome of one history.
type Report struct {
	Seed       uint64
	Hash       uint64 // hash of the whole trace
	Events     int
	Violations []Violation
	Last       []string // last lines of the trace
	RotMended  int64    // number of repaired segments
	// Drills counts the drills that succeeded, and KeptOpen the promotes that kept a transaction open.
	Drills, KeptOpen int
	Stats            Stats
}

// Rule names an invariant that the simulation checks.
type Rule string

// The general rules.
const (
	acked      Rule = "acked stays readable"
	same       Rule = "same bytes at the same offset"
	offsets    Rule = "offsets without gap, never back"
	once       Rule = "idempotent records once"
	cold       Rule = "cold bytes equal hot bytes"
	rows       Rule = "table equals log"
	latest     Rule = "table has the last value of each key"
	past       Rule = "table within the bucket"
	votes      Rule = "no vote lost"
	bounded    Rule = "journal bounded"
	archived   Rule = "trimmed only what the bucket holds"
	agreed     Rule = "replicas agree on what is committed"
	oneLeader  Rule = "one leader per epoch"
	ordered    Rule = "an append follows all that was acked before it began"
	equal      Rule = "replicas at rest are equal"
	held       Rule = "restore reaches what the bucket confirmed"
	reused     Rule = "objects are immutable"
	follows    Rule = "a read replica reaches what the bucket confirmed"
	fencing    Rule = "a stale writer does nothing that lasts"
	handed     Rule = "a complete promote has every acked record"
	saved      Rule = "a failback saves what the new cluster lacks"
	oneBucket  Rule = "exactly one bucket decides"
	moved      Rule = "a move takes along what the bucket confirmed"
	mounted    Rule = "a mounted topic has every acked record"
	oneCluster Rule = "a topic is in one cluster"
	readOnly   Rule = "a drill writes nothing to the bucket"
	rest       Rule = "the cluster settles when faults end"
	working    Rule = "healthy parts answer"
	sane       Rule = "no panic, no corruption"
)

// The rules for transactions, compacted topics and share groups. They use Jepsen's names where one
// exists. Duplicates are reported under the rule once.
const (
	lost        Rule = "lost"
	writeCycle  Rule = "write cycle (G0)"
	abortedRead Rule = "aborted read (G1a)"
	circular    Rule = "circular information flow (G1c)"
	torn        Rule = "torn transaction"
	stable      Rule = "last stable offset below open transactions"
	revived     Rule = "deleted key back"
	again       Rule = "finished share records are not delivered again"
)

// Violation is one broken rule.
type Violation struct {
	Rule   Rule
	Detail string
}

func (v Violation) String() string { return string(v.Rule) + ": " + v.Detail }

// world is the whole state of one history: the clock, the bucket, the clusters, the clients and the
// models.
type world struct {
	cfg    Config
	shape  Shape
	rng    *rand.Rand
	start  time.Time
	now    time.Time
	seq    uint64
	queue  queue
	trace  trace
	events int
	stats  Stats
	rot    partition.Corruption // corruption counters, shared by all brokers
	log    *slog.Logger

	violations []Violation

	buckets      []*backingStore // the second one is empty until a move
	backingStore *backingStore   // the bucket that decides
	bucketMoves  bucketMoves
	tables       *server.Server // the catalog without fault injection, for checks
	outage       outage
	healed       time.Time // when the last outage ended
	// disturbed is the latest time until which a single broker is or was cut off from the bucket.
	disturbed      time.Time
	ids            ids
	active         *cluster // the cluster that clients use
	clusters       []*cluster
	topics         []*topic
	parts          []*model // partitions of all topics, by slot
	unmounted      []*model // partitions of the topics that old clusters have given up
	mounts         mounts
	link           linkSource
	producers      []*producer
	writers        []*writer
	transactions   transactions
	shared         map[batchKey]*deliveryHistory // by slot and offset
	shareConsumers int                           // number ever created
	replica        *replica                      // the read replica, or nil

	tasks []*task              // all that were started
	keys  []*upsert.IndexStore // all that were opened

	depth            int  // calls of during on the stack
	turns            int  // actor turns on the stack
	closing          bool // the epilogue has begun: no new records or faults
	rested           bool // the cluster has settled, and passed the first audit
	still            bool // an audit is reading, so no events run
	restoring        bool
	promoting        bool // a promote has not reached its restore yet
	restores         int
	drills, keptOpen int // see Report
	nextPID          int64
	promises         int // number of promises that all journals have made
	payload          uint64
	alien            map[uint64]bool // true for payloads that were sent to a zombie cluster
}

// ids holds the cluster id and the topic ids, which all incarnations share. A mount replaces
// cluster and topic.
type ids struct {
	cluster                 [16]byte
	topic, idle, controller record.TopicID
	transactions, register  record.TopicID
	offsets, copies         record.TopicID
}

const (
	idleName       = "quiet"
	controllerName = "controller"
	bucketURI      = "s3://lake"
	otherBucketURI = "gs://reservoir/streams"
)

// startMs is the virtual start time. It must be earlier than the real clock: iceberg-go writes the
// real time into table metadata, and that time must not precede a snapshot's timestamp.
const startMs = 1_600_000_000_000

// Run simulates one history and reports the violations that it found.
func Run(ctx context.Context, cfg Config) *Report {
	w := newWorld(cfg)
	w.trace.line(0, "seed %d: %+v", cfg.Seed, w.shape)
	w.play(ctx)
	w.trace.line(w.elapsed(), "end: %d events, %+v", w.events, w.stats)
	return &Report{
		Seed: cfg.Seed, Hash: w.trace.hash.Sum64(), Events: w.events, Violations: w.violations,
		Last: w.trace.last(), Stats: w.stats, RotMended: w.rot.Repaired.Load(), Drills: w.drills, KeptOpen: w.keptOpen,
	}
}

// play runs the history to its end, or to the first violation or panic.
func (w *world) play(ctx context.Context) {
	defer w.mounts.close()
	defer w.closeKeys()
	defer w.stopTasks()
	defer func() {
		if r := recover(); r != nil {
			if _, ok := r.(abortSignal); !ok {
				panic(r)
			}
		}
	}()
	w.begin(ctx)
	if w.cfg.PastEvery > 0 {
		w.after(w.cfg.PastEvery, func() { w.restorePast(ctx) })
	}
	if w.cfg.DrillDir != "" {
		w.again(2*time.Second, func() { w.startTask(nil, func(t *task) { drill(ctx, t) }) })
	}
	w.runUntil(w.start.Add(w.shape.Length))
	if !w.failed() {
		w.epilogue(ctx)
	}
}

func newWorld(cfg Config) *world {
	w := &world{
		cfg: cfg, rng: rand.New(rand.NewPCG(cfg.Seed, 0x7469646577617465)), trace: newTrace(cfg.Line),
		start: time.UnixMilli(startMs).UTC(), log: slog.New(slog.DiscardHandler), nextPID: 1000, alien: map[uint64]bool{},
		transactions: transactions{by: map[batchKey]*transaction{}, cut: map[producerPartition]bool{}}, shared: map[batchKey]*deliveryHistory{},
	}
	w.now = w.start
	w.shape = draw(w.rng)
	w.shape.WriteCaching = cfg.Seed%3 == 0
	w.shape.SlowFlushes = w.shape.WriteCaching || cfg.Seed%2 == 0
	if cfg.Seed%3 == 1 {
		w.shape.transact(w.rng)
	}
	w.shape.mix(cfg.Seed, w.rng)
	if cfg.Seed%5 < 2 {
		w.shape.Dirs = 2
	}
	w.shape.Merges = cfg.Seed%7 == 6
	w.shape.TableTasks = cfg.Seed%13 < 9 && w.shape.Brokers > 1
	w.shape.SegmentMerges = cfg.Seed%4 >= 2 && !w.shape.Merges
	w.shape.TieredRegister = cfg.Seed%9 == 4 || cfg.Seed > quickSeeds && cfg.Seed%9 == 7
	if cfg.Seed%5 == 3 && !w.shape.WriteCaching && !w.shape.groups() {
		w.shape.PromoteEvery = 4 * time.Second
	}
	if cfg.Seed%11 == 5 && !w.shape.Merges {
		w.shape.BucketMoveEvery = 2500 * time.Millisecond
	}
	if cfg.Seed%9 == 2 && w.shape.Transactions == 0 && w.shape.PromoteEvery == 0 && !w.shape.Merges {
		w.shape.MountEvery = 4 * time.Second
	}
	if s := &w.shape; cfg.Seed/2%4 == 2 && !s.WriteCaching && !s.groups() && s.MountEvery == 0 {
		s.upsert(2 + int(cfg.Seed/8%2))
	}
	if cfg.Seed%17 < 8 {
		w.shape.LargeBytes = int64(w.shape.ValueBytesMax)
	}
	if cfg.Seed%19 >= 11 {
		w.shape.ConcurrentTails, w.shape.TailBytesMax = true, 2*w.shape.ValueBytesMax+512
	}
	if cfg.Shape != nil {
		w.shape = *cfg.Shape
	}
	w.buckets = []*backingStore{newBackingStore(w, bucketURI), newBackingStore(w, otherBucketURI)}
	w.backingStore, w.bucketMoves.w, w.mounts.w = w.buckets[0], w, w
	w.random(w.ids.cluster[:])
	w.random(w.ids.idle[:])
	w.random(w.ids.controller[:])
	w.newTopics()
	return w
}

// begin creates the first incarnation, starts its brokers and clients, and schedules the faults.
func (w *world) begin(ctx context.Context) {
	l := manifest.Layout{ClusterID: w.ids.cluster}
	l, err := manifest.TakeIncarnation(ctx, w.backingStore, l, 0, manifest.ReasonCreate, "genesis")
	if err != nil {
		w.violate(sane, "take the first incarnation: %v", err)
		return
	}
	if w.tables, err = w.newCatalog(w.backingStore.direct(), l); err != nil {
		w.violate(sane, "open catalog: %v", err)
		return
	}
	w.active = w.newCluster(l, nil)
	w.active.boot()
	w.startProducers()
	for n := range w.shape.Transactions {
		w.newWriter(fmt.Sprintf("writer-%d", n+1))
	}
	if w.shape.Copies {
		w.newWriter(copierID)
	}
	if w.shape.Shares {
		w.newShareConsumer()
		w.newShareConsumer()
		w.newShareConsumer()
	}
	w.newReader()
	if w.shape.Replica {
		w.newReplica()
	}
	w.newFaults()
}

// startProducers starts the plain producers of the active cluster.
func (w *world) startProducers() {
	for _, t := range w.parts {
		for n := 1 + w.rng.IntN(2); n > 0 && !t.topic.internal && !t.topic.copy; n-- {
			w.newProducer(int(t.slot), true)
		}
	}
	w.newProducer(w.rng.IntN(w.shape.Partitions), false)
}

func (w *world) clock() time.Time       { return w.now }
func (w *world) elapsed() time.Duration { return w.now.Sub(w.start) }

func (w *world) random(b []byte) {
	for len(b) >= 8 {
		binary.LittleEndian.PutUint64(b, w.rng.Uint64())
		b = b[8:]
	}
}

func (w *world) uuid() (u uuid.UUID) {
	w.random(u[:])
	return u
}

// say adds a line to the trace.
func (w *world) say(format string, args ...any) { w.trace.line(w.elapsed(), format, args...) }

// violate records a violation, which ends the history.
func (w *world) violate(rule Rule, format string, args ...any) {
	v := Violation{rule, fmt.Sprintf(format, args...)}
	w.violations = append(w.violations, v)
	w.say("VIOLATION %s", v)
}

// violateUnlessBlind is like violate, but does nothing if Config.Blind lists the rule.
func (w *world) violateUnlessBlind(rule Rule, format string, args ...any) {
	if !slices.Contains(w.cfg.Blind, rule) {
		w.violate(rule, format, args...)
	}
}

func (w *world) failed() bool { return len(w.violations) > 0 }

// crash is the panic value of a simulated process crash.
type crash struct{ process *process }

// String keeps the pointer out of the trace, where code reports a panic as an error.
func (crash) String() string { return "simulated crash" }

// abortSignal is the panic value that ends a history after an unexpected panic. It unwinds the
// whole stack, because the code that panicked may never release its locks.
type abortSignal struct{}

// guard calls run on behalf of proc, or of the world if proc is nil. turn says whether run counts
// as an actor turn. guard recovers from a simulated crash and schedules the restart. Any other
// panic is a violation.
func (w *world) guard(proc *process, turn bool, run func()) {
	if turn = turn && proc != nil; turn {
		proc.working++
		w.turns++
	}
	of := proc
	defer func() {
		if turn {
			of.working--
			w.turns--
		}
		r := recover()
		// The crash may belong to another process that run called into.
		if c, ok := r.(crash); ok && c.process != nil {
			proc, r = c.process, nil
		}
		if _, ends := r.(abortSignal); r != nil && !ends {
			w.violate(sane, "panic: %v\n%s", r, debug.Stack())
		}
		if r != nil {
			panic(abortSignal{})
		}
		if proc != nil && proc.dead && proc.node.process == proc {
			proc.node.died(proc)
		}
	}()
	run()
}
