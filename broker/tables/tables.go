package tables

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/broker/auditlog"
	"tidewater/broker/cluster"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/broker/tables/catalogauth"
	"tidewater/catalog"
	"tidewater/catalog/external"
	"tidewater/catalog/server"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/history"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/iceberg/upsert"
	"tidewater/iceberg/worker"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/internal/limit/pace"
	"tidewater/internal/limit/scheduler"
	"tidewater/internal/limit/turns"
	"tidewater/internal/logio"
	"tidewater/internal/observe/tracing"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/tiering/manifest"
)

const (
	// upkeepPerTable is each table's part of the period over which their first cleaning is spread.
	upkeepPerTable = 20 * time.Second
	// endWait is how long Close and Drop wait for committers to end. One ends at its next request to
	// the bucket.
	endWait = 10 * time.Second
)

// pacing is for the work that stays in the broker: finding the rows of keys, replays and rewrites.
// All tables share it.
var pacing = pace.LaneConfig{Speedup: 1.5, Allowed: 128 << 20, Budget: time.Second}

// Config is what tables need of their broker. The functions must be safe for concurrent use.
type Config struct {
	Node int32
	// Running ends when the broker stops.
	Running context.Context
	Log     *slog.Logger
	// Memory has the broker's pools of memory.
	Memory *memory.Budget
	// DeleteGrace is how long the tables of a deleted topic stay, with
	// tidewater.iceberg.delete=true.
	DeleteGrace time.Duration
	// Scheduler runs all work of tables. Workers translate and merge, and Pacer makes the rest yield to
	// requests.
	Workers   *worker.Pool
	Scheduler *scheduler.Scheduler
	Pacer     *pace.Pacer
	Keys      KeyIndexConfig
	// Tracer records the rounds; nil records none.
	Tracer *tracing.Tracer

	// Warehouse returns the bucket in use. AwaitMove waits while a move pauses it, and reports whether
	// a move was under way.
	Warehouse func() Warehouse
	AwaitMove func(context.Context) bool
	// Layout has the cluster's id and incarnation.
	Layout manifest.Layout
	// Fenced reports whether a newer incarnation owns the bucket.
	Fenced func() bool
	// Forks reads from the bucket how much of each log is the same as in an earlier incarnation.
	Forks func(ctx context.Context, incarnation uint64) (Forks, error)

	// External are the broker's other catalogs. PublishPause is the least time between two publications
	// of a table; 0 is the default.
	External     external.Entries
	PublishPause time.Duration

	// Security says how clients of the catalog log in and what they may do. Open sets its TopicOf.
	// Nil lets everybody do everything.
	Security *catalogauth.Config
	// Audit records which users get access to the files of tables. It may be nil.
	Audit *auditlog.Log

	// View returns the newest state of the cluster that this broker has, Fresh one that includes
	// all that was committed before the call.
	View     func() *cluster.View
	Fresh    func(context.Context) (*cluster.View, error)
	Settings func(*cluster.Topic) topicconfig.Settings
	// Observer says which partitions have a leader. WakeFollower has Follow called soon.
	Observer     cluster.Observer
	WakeFollower func()
	// Schemas is the cluster's schema registry.
	Schemas mode.Schemas

	// Replica returns this broker's replica of a partition, and false if it has none.
	Replica func(record.PartitionID) (Replica, bool)
	// Network reaches the other brokers; nil in a cluster of one.
	Network rpc.Network
	// Ends is what this broker knows of the bucket and of the tables of other brokers.
	Ends EndOffsets
}

// EndOffsets is how far bucket and tables hold partitions, as far as this broker knows. All offsets
// are exclusive ends, and 0 if nothing is known.
type EndOffsets struct {
	// Bucket and BucketStart return how far the bucket holds a partition, and which log start it
	// has stored, whoever leads the partition.
	Bucket, BucketStart func(record.PartitionID) record.Offset
	// OfLeader returns the end of the bucket that the leader of a partition told this broker, and
	// false if it has told none.
	OfLeader func(record.PartitionID) (record.Offset, bool)
	// OfTable returns how far a partition's table is, as the broker that writes it told this one. Its
	// Start is the offset for Pin.
	OfTable func(record.PartitionID) rpc.PartitionMark
	// Upload uploads all that is committed in the partitions of a topic that this broker leads.
	Upload func(ctx context.Context, topic record.TopicID) error
	// Exchange tells brokers how far tables are, and stores how far they say that the bucket holds
	// the wanted topics.
	Exchange func(ctx context.Context, nodes []int32, r rpc.EndsRequest, wanted func(record.TopicID) bool) error
}

// Tables keeps a committer for each topic whose table this broker writes, and serves the catalog.
type Tables struct {
	// Final guards the operations that take records from a table.
	Final FinalCommit

	leaders  leaderClient
	tasks    *taskRunner
	external *externalCatalogs
	cfg      Config
	opened   atomic.Pointer[openedWarehouse]
	logs     Logs
	work     *turns.Pool // commit.LoopConfig.Memory
	lane     *pace.Lane  // see pacing
	standIns standIns
	names    tableNames
	forks    forkCache
	compiled compiledTopics
	// metadata is for the metadata of all tables that are written here.
	metadata metadataLimits
	loaded   commit.LoadedTables
	keys     *upsert.IndexStore
	// writerCalls is for the loads and jobs that wait for other brokers.
	writerCalls *fair.Limit
	goals       goalLimit
	// readOnly is set on a read replica, which has only the catalog.
	readOnly bool

	backpressure backpressure
	ages         lagAges
	loads        loadCounters
	// purgeRefused is when the bucket refused to delete the files of a dropped table, in Unix seconds.
	purgeRefused atomic.Int64

	mu     sync.Mutex
	topics map[record.TopicID]*tableWriter
	// unstarted has the tables that this broker should write and cannot start.
	unstarted map[record.TopicID]tableProblem
	// ending has a channel for each committer that was stopped, which is closed when it has ended.
	ending map[chan struct{}]catalog.Ident
}

// tableWriter is one topic's committer.
type tableWriter struct {
	warehouse *openedWarehouse
	id        record.TopicID
	topic     *cluster.Topic // only Follow uses it
	name      string         // of the topic
	ident     catalog.Ident
	loop      *commit.Loop
	lane      *pace.Lane
	// external is the name of the catalog that has the table, or "" for the cluster's own.
	external    string
	files       tablefs.FS
	publication publication
	// release gives the memory of the table's metadata back, when done.
	release func()
}

// Open opens the catalog in the bucket. Follow starts the committers.
func Open(cfg Config) (*Tables, error) {
	t := &Tables{cfg: cfg, work: turns.NewPool(cfg.Memory.Size(memory.TableWork)), writerCalls: fair.New(fair.Config{Max: callsMax}),
		topics: map[record.TopicID]*tableWriter{}, metadata: newMetadataLimits(cfg.Memory),
		ending: map[chan struct{}]catalog.Ident{}}
	t.backpressure.log, t.lane = cfg.Log, cfg.Pacer.Lane(pacing)
	t.goals, t.Final.goals = newGoalLimit(), newGoalLimit()
	t.Final.t, t.leaders = t, leaderClient{t, fair.New(fair.Config{Max: callsMax})}
	t.work.Overloaded, t.work.HasRoom = cfg.Memory.Overloaded, cfg.Memory.HasRoom
	cfg.Memory.Track(memory.TableWork, t.work.Used)
	t.tasks = newTasks(t)
	t.compiled.schemas, t.compiled.wake, t.compiled.exhausted = cfg.Schemas, cfg.WakeFollower, cfg.Memory.Exhausted
	t.compiled.bytesMax = cfg.Memory.Size(memory.CatalogCache) // grows with the broker's memory
	t.forks = newForkCache(cfg.Forks)
	t.logs = Logs{Replica: cfg.Replica, BucketEnd: cfg.Ends.OfLeader, Remote: t.remote}
	var err error
	if t.external, err = openExternalCatalogs(t); err != nil {
		return nil, err
	}
	p, err := t.openWarehouse()
	if err != nil {
		return nil, err
	}
	t.opened.Store(p)
	t.keys, err = openKeys(&t.cfg)
	return t, err
}

// Handle registers the calls that other brokers make about tables.
func (t *Tables) Handle(n *peer.Network) {
	n.HandleGuarded(rpc.CatchUp.Answer(rpc.JSON(t.answerCatchUp)))
	n.HandleGuarded(rpc.TableTask.Answer(t.tasks.answer))
	n.HandleGuarded(rpc.Resolve.Answer(t.answerResolve))
	n.HandleGuarded(rpc.Maintain.Answer(t.answerMaintain))
}

// Catalog returns the catalog in the bucket that is in use.
func (t *Tables) Catalog() *server.Server { return t.warehouse().catalog }

// Follow starts, configures and stops committers until they match the view. It has one caller. It
// waits for no committer, so a table that hangs holds up no other.
func (t *Tables) Follow(_ context.Context, v *cluster.View) {
	unstarted, written := map[record.TopicID]tableProblem{}, map[record.TopicID]bool{}
	for _, topic := range v.Topics() {
		s := t.cfg.Settings(topic)
		if !s.Iceberg.On() || s.ReadReplica != "" || !t.writes(topic.ID) {
			t.stop(topic.ID)
			continue
		}
		written[topic.ID] = true
		if err := t.start(topic, &s); err != nil {
			unstarted[topic.ID] = unstartable(topic.Name, &s.Iceberg, err)
			if unstarted[topic.ID] != t.unstarted[topic.ID] { // only this goroutine writes it
				t.cfg.Log.Error("cannot write the topic's table", "topic", topic.Name, "error", err)
			}
		}
	}
	t.compiled.keep(written)
	t.mu.Lock()
	t.unstarted = unstarted
	t.mu.Unlock()
	for _, one := range t.all() {
		if v.Topic(one.id) == nil {
			t.stop(one.id)
		}
	}
}

// all returns the tables that are written here.
func (t *Tables) all() []*tableWriter {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Values(t.topics))
}

func (t *Tables) get(id record.TopicID) *tableWriter {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.topics[id]
}

// start runs a topic's committer, or gives a running one the topic's new properties.
func (t *Tables) start(topic *cluster.Topic, s *topicconfig.Settings) error {
	rows, err := t.compiled.get(topic.ID, topic.Creator, s.Iceberg)
	if rows == nil {
		// Follow runs again when the schema is compiled. The old one could reject new records.
		t.stop(topic.ID)
	}
	if rows == nil || err != nil {
		return err
	}
	want := *rows
	want.Executor = t.executor(topic.ID, s, false)
	p, ident, running := t.warehouse(), Ident(topic.Name, s.Iceberg.Namespace), t.get(topic.ID)
	if running != nil && (running.warehouse != p || running.ident.String() != ident.String() || running.external != s.Iceberg.Catalog) {
		t.stop(topic.ID) // the bucket has moved, or the topic has another namespace or catalog
	} else if running != nil {
		running.loop.SetTargetLag(s.Iceberg.TargetLag) // the cluster's default may have changed
		running.publication.configure(&s.Iceberg)
		if running.topic.ConfigVersion == topic.ConfigVersion {
			return nil
		}
		running.topic = topic
		running.loop.Configure(want)
		running.loop.Tick(time.Now())
		return nil
	}
	started := &tableWriter{warehouse: p, id: topic.ID, topic: topic, name: topic.Name, ident: ident, lane: t.lane, external: s.Iceberg.Catalog}
	started.publication.configure(&s.Iceberg)
	c, err := t.newCommitter(started, want)
	if err != nil {
		return fmt.Errorf("open table %s: %w", ident, err)
	}
	id := topic.ID // the loop must not keep this version of the topic, which can take 1 MiB
	t.mu.Lock()
	started.loop = commit.NewLoop(t.cfg.Running, c, commit.LoopConfig{
		Scheduler: t.cfg.Scheduler, Memory: t.work, Loaded: &t.loaded, TargetLag: s.Iceberg.TargetLag, Log: t.cfg.Log, Tracer: t.cfg.Tracer,
		Creator:      topic.Creator,
		UpkeepSpread: time.Duration(len(t.topics)) * upkeepPerTable,
		Goal:         func(ctx context.Context, user string) (commit.Goal, error) { return t.leaders.goal(ctx, id, user) },
		Upload:       func(ctx context.Context, user string) error { return t.leaders.upload(ctx, id, user) },
	})
	t.topics[topic.ID] = started
	t.mu.Unlock()
	started.loop.Tick(time.Now())
	return nil
}

// newCommitter returns the committer of a table, and sets the table's files and release.
func (t *Tables) newCommitter(of *tableWriter, want commit.Topic) (*commit.Committer, error) {
	id, p := of.id, of.warehouse
	cfg := commit.Config{
		Config: snapshot.Config{
			Catalog: p.catalog, Point: p.catalog.PointTable, FS: p.files, Ident: of.ident, Owner: t.external.owner(id),
			Sources:   func() []translate.Source { return t.sources(id) },
			Translate: translate.Config{Step: of.step},
			MayHave: func(ctx context.Context, name catalog.Ident, other record.TopicID) error {
				return t.mayHave(ctx, id, name, other)
			},
			RestoreWindow: func() time.Duration { return RestoreWindow(t.cfg.View()) },
			Now:           time.Now, Random: rand.Uint64, Log: t.cfg.Log,
		},
		History: history.Config{
			Forks: func(ctx context.Context, incarnation uint64) (map[int32]history.Fork, bool, error) {
				return t.forks.of(ctx, id, incarnation)
			},
			Origin: func(ctx context.Context) (*history.Origin, error) { return originReader{p, t.cfg.Layout}.of(ctx, id) },
			LeaderOffsets: func(ctx context.Context, id record.PartitionID) (logio.Offsets, error) {
				return t.leaderOffsets(ctx, id, time.Now())
			},
		},
		Maintain: maintain.Config{OtherFolders: p.catalog.OtherFolders, MergeBytes: min(maintain.MergeBytesDefault, t.cfg.Workers.MergeBytesMax())},
		Topic:    want, Spread: t.tasks.spread(of),
		NewestTopic: func(ctx context.Context) (commit.Topic, error) { return t.newestTopic(ctx, id) },
		HasUpsert:   func(ctx context.Context, name string) error { return hasUpsert(ctx, &t.cfg, id, name) },
		Keys:        t.keys, BucketEnd: t.cfg.Ends.Bucket, BucketStart: t.cfg.Ends.BucketStart,
	}
	if of.external != "" {
		session, err := t.external.session(id, of.external, of.ident, t.external.mayWrite)
		if err != nil {
			return nil, err
		}
		cfg.Catalog, cfg.FS = session, session.Files()
		cfg.FS.Concurrent = requests
		cfg.External, cfg.RestoreWindow, cfg.Maintain.OtherFolders, cfg.Point = true, nil, nil, nil
	}
	limited := limitCatalog(cfg.Catalog, t.metadata, id.String(), of.topic.Creator)
	if of.external == "" {
		limited.own = p.catalog
	}
	cfg.Catalog, of.files, of.release = limited, cfg.FS, limited.release
	c, err := commit.New(cfg)
	if err != nil {
		of.release()
	}
	return c, err
}

// sources are the partitions of a topic as its committer reads them.
func (t *Tables) sources(id record.TopicID) []translate.Source {
	topic := t.cfg.View().Topic(id)
	if topic == nil {
		return nil
	}
	return t.logs.Sources(id, int32(len(topic.Partitions)))
}

// step lets the table's work pause for requests, unless a query waits for that work.
func (t *tableWriter) step(ctx context.Context, bytes int) error {
	if t.loop.ReadersWait() {
		return nil
	}
	return t.lane.Step(ctx, bytes)
}

// stop tells a topic's committer to end, and returns a channel that is closed when it has. The
// table stays. The next committer may start before: to the table, they are like those of two
// brokers.
func (t *Tables) stop(id record.TopicID) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	running, ended := t.topics[id], make(chan struct{})
	if running == nil {
		close(ended)
		return ended
	}
	delete(t.topics, id)
	t.ending[ended] = running.ident
	running.loop.Stop()
	go func() {
		running.publication.stop()
		running.loop.Close()
		running.release()
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.ending, ended)
		close(ended)
	}()
	return ended
}

// Close stops all committers and waits for them, endWait at most. A committer that is cut
// off leaves what a crash leaves.
func (t *Tables) Close() {
	t.compiled.close()
	for _, one := range t.all() {
		t.stop(one.id)
	}
	t.mu.Lock()
	ending := maps.Clone(t.ending)
	t.mu.Unlock()
	over, cancel := context.WithTimeout(context.Background(), endWait)
	defer cancel()
	for ended, ident := range ending {
		select {
		case <-ended:
		case <-over.Done():
			t.cfg.Log.Warn("stopped waiting for the committer of a table", "table", ident.String(), "waited", endWait)
		}
	}
	if t.keys == nil { // a read replica has none
		return
	}
	if err := t.keys.Close(); err != nil {
		t.cfg.Log.Warn("failed to delete the key indexes of tables", "err", err)
	}
}

// Pin returns the offset of a partition that retention must not pass, because the table or its
// rebuild lacks what follows, and false if the topic has no table.
func (t *Tables) Pin(id record.PartitionID) (record.Offset, bool) {
	m, ok := t.mark(id)
	return m.Start, ok
}

// End returns the first offset of a partition that its table lacks, and false if the topic has no
// table.
func (t *Tables) End(id record.PartitionID) (record.Offset, bool) {
	m, ok := t.mark(id)
	return m.End, ok
}

func (t *Tables) mark(id record.PartitionID) (rpc.PartitionMark, bool) {
	running := t.get(id.Topic)
	if running == nil {
		// Another broker writes the table and tells how far it is. Until it has, nothing is known
		// to be in the table.
		topic := t.cfg.View().Topic(id.Topic)
		return t.cfg.Ends.OfTable(id), topic != nil && t.cfg.Settings(topic).Iceberg.On()
	}
	status, _ := running.loop.Status() // the offsets hold, whatever the last round's error was
	return markOf(&status, id), true
}

// markOf returns the results of Pin and End for a table that is written here.
func markOf(s *commit.Status, id record.PartitionID) rpc.PartitionMark {
	end := EndsOf(&s.Offsets, id.Topic)[id.Partition].End
	return rpc.PartitionMark{ID: id, Start: min(s.KeepFrom(id.Partition), end), End: end}
}

// EndsOf returns how far a table is with each partition of a topic, by the offsets that the table
// stores. It returns nil if the committer has not read them yet, or if they belong to an older
// topic of the same name.
func EndsOf(o *snapshot.Offsets, topic record.TopicID) map[int32]snapshot.Mark {
	if o.Owner.Topic != topic {
		return nil
	}
	return o.Marks
}
