package bucket

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/log/partition"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/disk"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/internal/limit/pace"
	"tidewater/internal/limit/parallel"
	"tidewater/internal/limit/scheduler"
	"tidewater/internal/loop"
	"tidewater/internal/objstore"
	"tidewater/internal/observe/tracing"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/tiering/archive"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
	"tidewater/tiering/restore"
)

// An upload of batches that the log has no extents for holds its object in memory. Up to heldMax
// run at a time, and share memory.SegmentUploads.
const heldMax = 16

// Config is what this package needs of its broker.
type Config struct {
	// URL is the bucket as the operator wrote it, for messages.
	URL   string
	Store objstore.Store
	// Pinned returns Store without its following of a bucket move. Probes need that: a move does not
	// copy their objects.
	Pinned func() objstore.Store
	// Tracer records the uploads; nil records none.
	Tracer *tracing.Tracer
	Layout manifest.Layout
	Node   int32
	// Boot counts the starts of the data directory. Each start has a tail series of its own.
	Boot uint32
	// InUse reports that the cluster has used a bucket before: one without its data is the wrong one.
	// SaveInUse stores that. Connect calls it before it uploads anything.
	InUse     bool
	SaveInUse func() error
	// Stop is the stop of a promote that this broker answered before its start; the zero value if there
	// is none. SaveStop stores such a stop, or the zero value when it has ended.
	Stop     restore.Step
	SaveStop func(restore.Step) error

	// Properties are those that the broker started with, under Kafka's names.
	Properties map[string]string
	// TailEvery is the time between two rounds of tail objects. DeleteGrace is how long retired objects
	// stay.
	TailEvery, DeleteGrace time.Duration
	// RestoreWindow is how far back a restore can go, if that is longer than DeleteGrace.
	RestoreWindow time.Duration
	// Disk has the cache of bucket objects in CacheDir, with up to CacheBytes. FreeBytesMin of the
	// disk are left alone, and OwedBytes in addition.
	Disk                     disk.FS
	CacheDir                 string
	CacheBytes, FreeBytesMin int64
	OwedBytes                func() int64
	// Memory has the broker's pools of memory.
	Memory *memory.Budget
	// ScratchDir is the path of a directory for temporary files, which each start empties.
	ScratchDir string
	// BehindFile is the path of datadir.BehindFile.
	BehindFile string
	// RevokeChecks deletes the saved checks of uploaded segments, when the bucket forbids a start.
	RevokeChecks func() error
	// DiskForecast says how long the disks last without uploads (replicas.Set.Forecast).
	DiskForecast func(frees bool) string

	// Controller returns the cluster's controller. It is called once Run, or a call of another broker,
	// has begun.
	Controller func() Controller
	// State returns what the metadata in the bucket say of the cluster.
	State func() (archive.ClusterState, error)
	// Network reaches the other brokers, and Others lists them. Network is nil in a cluster of one.
	Network rpc.Network
	Others  func() []int32

	// Pacer makes the uploads of segments yield to requests.
	Pacer *pace.Pacer
	// TrySteps is replicas.Dirs.TrySteps. It may be nil.
	TrySteps func(c fair.Client, steps float64) bool
	// Scheduler runs the scrub and the merges of segments. Uploads have workers of their own.
	Scheduler *scheduler.Scheduler

	Now    func() time.Time
	Random func() uint64
	Log    *slog.Logger
}

// Controller is the cluster's controller as this package uses it.
type Controller interface {
	View() *cluster.View
	Settings(*cluster.Topic) topicconfig.Settings
	Leadership() cluster.Leadership
	Fresh(context.Context) (*cluster.View, error)
	// Cede transfers the controller's leadership. cutOff says that this broker cannot reach the
	// bucket.
	Cede(ctx context.Context, cutOff bool) error
}

// Bucket is one broker's side of the bucket. It can be opened while the bucket is unreachable: what
// needs the bucket waits, everything else goes on.
type Bucket struct {
	*EndOffsets
	cfg      Config
	cache    *remote.Cache
	tokens   [remote.TaskKindCount]chan struct{} // see RunCache
	claim    Claim
	archives archive.Set
	// segments is Config.Store for the archives of partitions. Their uploads are paced.
	segments     objstore.Store
	limiter      archive.Limiter
	heldBytesMax atomic.Int64  // of one upload; see heldMax
	sealed       chan struct{} // wakes the archive loop
	// passes counts the archive loop's passes over all partitions. passFailed is about the last one.
	passes             atomic.Int64
	passFailed         atomic.Bool
	passed             atomic.Bool  // a newer incarnation owns the bucket
	merges             atomic.Int64 // merged segments that were stored
	rootSilence        silence
	compaction         compaction
	handover           *Handover
	lag                lag
	deleted            deletedTopics
	metadata           metadata
	predecessorMonitor *predecessorMonitor
	// discardedAt is when the archive loop last called discard.
	discardedAt time.Time
	// steps is set before any of them runs. One cause fails several steps; the first names it best.
	steps    []*step
	uploader *tailUploader
	// keeping holds a token while housekeeper saves.
	keeping     chan struct{}
	housekeeper *archive.Housekeeper

	mu        sync.Mutex // guards what follows; it is locked before EndOffsets.mu
	parts     map[record.PartitionID]tieredPartition
	notTiered map[record.PartitionID]*untieredPartition
	// archivesMade counts the archives of this process.
	archivesMade int
}

// tieredPartition is a partition that belongs in the bucket.
type tieredPartition struct {
	topic string
	p     *partition.Partition
}

// window returns the restore window.
func (c *Config) window() time.Duration { return max(c.RestoreWindow, c.DeleteGrace) }

// pacing delays the uploads of segments only a little, because a backlog
// reaches the bucket in segments and not in tail objects.
var pacing = pace.LaneConfig{Speedup: 4, Allowed: 64 << 20, Budget: 300 * time.Millisecond}

// Open opens the cache. It asks the bucket nothing.
func Open(cfg Config) (*Bucket, error) {
	b := &Bucket{cfg: cfg, claim: cfg.claim(), uploader: newTailUploader(cfg.TailEvery, cfg.Tracer), parts: map[record.PartitionID]tieredPartition{},
		EndOffsets: NewEndOffsets(Fault{})}
	b.notTiered, b.predecessorMonitor = map[record.PartitionID]*untieredPartition{}, newPredecessorMonitor(&b.cfg)
	b.segments = objstore.Paced{Store: cfg.Store, Step: cfg.Pacer.Lane(pacing).Step}
	b.compaction.lane = cfg.Pacer.Lane(compactPacing)
	b.handover, b.sealed = newHandover(b), make(chan struct{}, 1)
	b.housekeeper, b.keeping = archive.NewHousekeeper(b.housekeeperConfig()), make(chan struct{}, 1)
	b.limiter.Limits, b.limiter.Now = b.limits, cfg.Now
	resizeUploads := func(bytes int64) { b.heldBytesMax.Store(max(bytes/heldMax, 1)) }
	resizeUploads(cfg.Memory.Size(memory.SegmentUploads))
	cfg.Memory.Shrinkable(memory.SegmentUploads, resizeUploads)
	return b, b.openCache()
}

// Store is the bucket, and Layout where this cluster's objects lie in it.
func (b *Bucket) Store() objstore.Store   { return b.cfg.Store }
func (b *Bucket) Layout() manifest.Layout { return b.cfg.Layout }

// Connected reports whether Connect has succeeded.
func (b *Bucket) Connected() bool { return b.Tails() != nil }

// Fenced reports whether a newer incarnation of the cluster owns the bucket.
func (b *Bucket) Fenced() bool { return b.passed.Load() }

// Archive uploads a partition from now on, or from when the bucket answers, until Drop.
func (b *Bucket) Archive(topic string, p *partition.Partition) {
	b.mu.Lock()
	defer b.mu.Unlock()
	a := tieredPartition{topic, p}
	b.parts[p.ID()] = a
	delete(b.notTiered, p.ID())
	if b.Connected() {
		b.upload(a)
	}
}

// upload starts the uploads of a partition. The caller holds mu, and the bucket is connected.
func (b *Bucket) upload(a tieredPartition) {
	b.archives.Add(archive.HostedPartition{Source: Source{a.p}, Archive: b.newArchive(a)})
}

// newArchive returns an archive for a partition. The caller holds mu, and the bucket is connected.
func (b *Bucket) newArchive(a tieredPartition) *archive.Partition {
	// Tiering may be switched off and on within one leader epoch. The second archive uploads the same
	// offsets again, and must not use the keys that wait for their deletion.
	b.archivesMade++
	owner := func() string {
		if t := b.cfg.Controller().View().Topic(a.p.ID().Topic); t != nil {
			return t.Creator
		}
		return ""
	}
	return archive.NewPartition(archive.Config{
		Store: b.segments, Dir: b.dir(a.topic, a.p.ID()), Source: Source{a.p}, Name: fmt.Sprintf("%s.a%d", b.Live()[0], b.archivesMade), Limiter: &b.limiter,
		Grace: b.cfg.DeleteGrace, Window: b.cfg.window(), Least: b.cfg.clusterPeriods, Expired: func() record.Offset { return a.p.Expired() },
		HeldBytesMax: b.heldBytesMax.Load, Now: b.cfg.Now, Deletes: parallel.AtMost(retiredRequests),
		Owner: owner, MayOpen: func() bool {
			return b.cfg.TrySteps == nil || b.cfg.TrySteps(fair.Client{User: "the uploads of " + owner()}, openSteps)
		},
	})
}

// Drop ends the upload of a partition.
func (b *Bucket) Drop(id record.PartitionID) {
	b.mu.Lock()
	delete(b.parts, id)
	delete(b.notTiered, id)
	b.mu.Unlock()
	b.archives.Remove(id)
}

func (b *Bucket) dir(topic string, id record.PartitionID) manifest.Dir {
	return manifest.Dir{Layout: b.cfg.Layout, Topic: topic, ID: id}
}

// untiered reports whether no broker archives a partition any more.
func (b *Bucket) untiered(id record.PartitionID) bool {
	c := b.cfg.Controller()
	t := c.View().Topic(id.Topic)
	return t == nil || !c.Settings(t).Tiered
}

// awaitManifests waits until the archive loop has read the manifests of partitions, or has tried
// to. Until then no tail object has their records, which is so for a moment after a topic was
// created or its leader changed.
func (b *Bucket) awaitManifests(ctx context.Context, partitions []*archive.Partition) error {
	unread := func(p *archive.Partition) bool { _, _, known := p.Manifest(); return !known }
	// The pass that is running may have begun too early, so the one after it counts. After a failed
	// pass the loop pauses for long, and the wait would hold up the other partitions.
	tried := b.passes.Load() + 2
	for b.Tails() != nil && slices.ContainsFunc(partitions, unread) && b.passes.Load() < tried && !b.passFailed.Load() {
		if err := loop.Sleep(ctx, archiveEvery/10); err != nil {
			return err
		}
	}
	return nil
}

// UploadTail uploads the newest records of all partitions now, and waits for the store's answer.
func (b *Bucket) UploadTail(ctx context.Context) error {
	return b.uploader.flush(ctx, b.Tails(), forCluster, never)
}

func never() bool { return false }

// sinceWritten returns how long ago this broker's newest tail object was stored.
func (b *Bucket) sinceWritten() time.Duration {
	if tails := b.Tails(); tails != nil {
		return b.cfg.Now().Sub(tails.Written())
	}
	return math.MaxInt64
}

// errNotConnected reports that the bucket has not answered since the start.
var errNotConnected = errors.New("the bucket has not been reached yet")

// MarkDeleted notes in the bucket that a topic was deleted. Its objects stay for DeleteGrace. A
// topic that was not tiered in the end may have objects from an earlier time.
func (b *Bucket) MarkDeleted(ctx context.Context, topic string, id record.TopicID, tiered bool) (err error) {
	stored := tiered
	for l := b.cfg.Layout; l.Incarnation > 0 && !stored && err == nil; l.Incarnation-- {
		stored, err = manifest.HasTopic(ctx, b.cfg.Store, l, manifest.TopicFolder(topic, id))
	}
	if !stored {
		return err
	}
	err = archive.MarkDeleted(ctx, b.cfg.Store, b.cfg.Layout, topic, id)
	if err == nil && tiered && b.cfg.periods().Grace >= saveGraceMin {
		b.deleted.add(restore.Topic{Name: topic, ID: id}, b.cfg.Now())
	}
	return err
}
