package replicas

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/log/journal"
	"tidewater/broker/log/partition"
	"tidewater/broker/log/segment"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/internal/limit/scheduler"
	"tidewater/internal/logio"
	"tidewater/internal/observe/loglimit"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// Replica is a replica that runs on this broker.
type Replica struct {
	*partition.Partition
	Topic      string // its name
	number     int32
	ReplicaID  uint64 // its id in the Raft group
	configured uint64 // version of the properties that it uses; only Sync reads and writes it
	// bucket is the topic's remote.storage.enable.
	bucket                         atomic.Bool
	on                             *Dir   // the data directory that it is in
	folder                         string // in that directory
	followers                      inSyncFollowers
	trims                          atomic.Int64 // in the last space, since the last records
	refusedCopy                    atomic.Bool  // a copy has paused while one of its writers was refused
	archived                       bool         // its segments are uploaded to the bucket
	compacted                      bool         // its reader of the bucket expects compaction
	checking                       checkFailures
	compactingBucket               loglimit.RepeatFilter
	writing, retaining             loglimit.RepeatFilter // of the loops that write segments and apply retention
	mending, scrubbing, compacting loglimit.RepeatFilter // of the loops that repair and compact
}

// Config is what the replicas of a broker need from the rest of it.
type Config struct {
	Node       int32
	Identity   segment.Identity // of new segments, without the partition
	Dirs       *Dirs
	Controller Controller
	// Network carries calls to other brokers, and Source reads segments of their replicas. Both
	// are nil in a cluster of one.
	Network rpc.Network
	Source  partition.SegmentSource
	// Bucket is nil for a broker without a bucket of its own.
	Bucket Bucket
	// Memory has the broker's pools of memory.
	Memory *memory.Budget
	// ProducerExpiration is producer.id.expiration.ms, or 0 for its default.
	ProducerExpiration time.Duration
	// ScrubBytesPerSecond and CompactionBytesPerSecond limit what these jobs read. 0 turns them
	// off.
	ScrubBytesPerSecond, CompactionBytesPerSecond int64
	// Scheduler runs compaction and the scrub.
	Scheduler *scheduler.Scheduler
	// Pin returns the offset from which a table still needs a partition's records, false if none
	// does.
	Pin func(record.PartitionID) (record.Offset, bool)
	// SchemasTopic is the topic of the schema registry, which stays on the disk.
	SchemasTopic string
	// Restored returns what a partition begins with after a restore, nil for all others.
	Restored func(record.PartitionID) *partition.RestoredState
	// Mounted reads from the bucket what a partition of a mounted topic begins with.
	Mounted func(topic string, id record.PartitionID) (*partition.RestoredState, error)
	// Look is called when Sync has to run although the view has not changed.
	Look func()
	// Started is when the broker began to start. LeaderlessFor is for tests (0: leaderlessFor).
	Started       time.Time
	LeaderlessFor time.Duration
	// Done ends when the broker shuts down. Copies from other replicas end with it.
	Done  context.Context
	Log   *slog.Logger
	Fault Fault
}

// Fault breaks this package on purpose, to show that a test notices.
type Fault struct {
	// SweepSetAside frees the batches in shared files of a replica whose folder is missing.
	SweepSetAside bool
}

// Controller is the cluster's controller as replicas use it.
type Controller interface {
	// View returns the newest state of the cluster that this broker knows.
	View() *cluster.View
	// Fresh returns a view that includes everything committed before the call.
	Fresh(context.Context) (*cluster.View, error)
	// Settings returns the topic's settings, with the brokers' defaults.
	Settings(*cluster.Topic) topicconfig.Settings
	// Quorum returns the members of the controller's group.
	Quorum(context.Context) (cluster.Quorum, error)
	// FullDisks returns the full and the limited disks of all brokers, nil if there are none.
	FullDisks(ctx context.Context, before *cluster.FullDisks, writers bool) *cluster.FullDisks
}

// Bucket is this broker's side of the bucket as replicas use it.
type Bucket interface {
	// AwaitUploads waits until the bucket has what the leaders here have committed, or cannot get it.
	AwaitUploads(ctx context.Context)
	// Remote returns the part of a partition's log that is in the bucket.
	Remote(topic string, id record.PartitionID, compacted bool) partition.Remote
	// Compact compacts a partition in the bucket until nothing is due, if this broker leads it.
	Compact(ctx context.Context, p *partition.Partition, limits *partition.Compaction) error
	// Archive uploads the partition's segments from now on, until Drop.
	Archive(topic string, p *partition.Partition)
	// Discard deletes the objects of a partition that is no longer tiered from now on, until Drop.
	Discard(topic string, p *partition.Partition)
	Drop(record.PartitionID)
	// UploadSealed makes the archive look for sealed segments now. It does not block.
	UploadSealed()
	// Fenced reports whether a newer incarnation of the cluster owns the bucket.
	Fenced() bool
	// Stopped reports whether a promote has stopped the writes of this cluster.
	Stopped() bool
	// Away reports whether the bucket as a whole has stopped answering.
	Away(now time.Time) bool
	// FreeCache deletes cached chunks of bucket objects and returns how many bytes that has freed.
	FreeCache(bytes int64) int64
}

// Set is the set of replicas on this broker. Sync opens, configures and removes them as the
// cluster's view changes. Sync has one caller; the other methods are safe for concurrent use.
//
// Lock order: syncing before mu. mu is never held during disk access or while a Raft group is
// called.
type Set struct {
	cfg   Config
	dirs  *Dirs
	files *segment.Cache
	// Budget is the memory of batches: those that are in no segment yet, and cached ones.
	Budget *partition.Budget
	// Corruption and Compaction count what the jobs have done.
	Corruption partition.Corruption
	Compaction partition.Compaction
	copying    sync.WaitGroup // tasks that bring replicas up to date
	Moves      *Moves
	followers  followers
	catchUp    catchUp
	Aside      *OfflineSet
	Unrepaired RepairFailures
	fullDisks  atomic.Pointer[cluster.FullDisks]

	// Leads has the changes of leadership that the broker has not handled yet.
	Leads Leaderships

	// syncing is held by Sync, and while a replica is taken out of service to move to another
	// directory.
	syncing sync.Mutex
	// leaving are removed replicas whose files a step still uses. A step is one run of a job that uses
	// a partition's segments, such as WriteSegments, Retain or an install. That step removes the folder
	// when it ends. Until then no other replica of the partition is opened, since it would use the same
	// folder. Guarded by syncing.
	leaving map[record.PartitionID]*Replica
	// leftovers has a []leftover for each partition that Sweep has found, until it is deleted.
	leftovers sync.Map
	// again: Sync has to run although the view has not changed.
	again atomic.Bool

	mu sync.RWMutex // guards what follows
	// byID has each open *Replica. Only its changes need mu. If requests locked it, each change would
	// wait until all busy connections have run.
	byID sync.Map
	// haltedMoves are replicas that were halted to move to another directory, until the move has ended.
	haltedMoves map[record.PartitionID]*haltedMove
	// copied is the partition whose replica is being copied to another directory, the zero id if
	// none is.
	copied record.PartitionID
	// sorted is the result of All, nil if byID has changed since.
	sorted []*Replica
}

const (
	// leavingAgain is the pause before Sync looks again whether the files of a removed replica are
	// free.
	leavingAgain = time.Second
	// filesMax limits the open files of sealed segments.
	filesMax = 1024
)

// New returns an empty set. The first Sync opens the replicas.
func New(cfg Config) *Set {
	ps := &Set{
		cfg: cfg, dirs: cfg.Dirs, files: newSegmentCache(cfg.Memory),
		Budget:      newBudget(cfg.Memory),
		Leads:       NewLeaderships(),
		haltedMoves: map[record.PartitionID]*haltedMove{}, leaving: map[record.PartitionID]*Replica{},
	}
	ps.followers.behind = map[follower]followerProgress{}
	ps.Moves = newMoves(ps)
	ps.Aside = &OfflineSet{ps: ps, all: map[record.PartitionID]offlineReplica{}}
	// In a cluster of one there is no leader to catch up with, so the broker is ready at once.
	ps.catchUp.done.Store(cfg.Network == nil)
	return ps
}

// newSegmentCache returns the cache of the files, indexes and buffers of all segments.
func newSegmentCache(pools *memory.Budget) *segment.Cache {
	c := segment.NewCache(filesMax, pools.Size(memory.SegmentIndexes))
	pools.Track(memory.SegmentIndexes, c.IndexBytes)
	pools.Shrinkable(memory.SegmentIndexes, c.ResizeIndexes)
	pools.Track(memory.SegmentBuffers, c.SpareBytes)
	pools.Shrinkable(memory.SegmentBuffers, func(bytes int64) { c.ScaleSpare(float64(bytes) / float64(pools.Size(memory.SegmentBuffers))) })
	return c
}

// newBudget returns the memory of batches.
func newBudget(pools *memory.Budget) *partition.Budget {
	b := partition.NewBudget(pendingMax(pools), pools.Size(memory.RecentBatches))
	pools.Track(memory.UnwrittenBatches, func() int64 { pending, _ := b.Use(); return pending })
	pools.Track(memory.RecentBatches, func() int64 { _, cached := b.Use(); return cached })
	pools.Shrinkable(memory.RecentBatches, b.ResizeCache)
	producers := fair.NewStorageLimit(pools.Size(memory.Producers))
	producers.Exhausted = pools.Exhausted
	b.LimitHugeBatches(pools.BatchBytesMax(), pools.Short)
	b.LimitBodies(pools.BodyBytesMax(), pools.Exhausted)
	b.LimitProducers(producers)
	pools.Track(memory.Producers, producers.Used)
	b.LimitRetained(pools.Size(memory.Aborts), pools.Size(memory.SegmentLists))
	pools.Track(memory.Aborts, b.AbortBytes)
	pools.Track(memory.SegmentLists, b.SegmentListBytes)
	return b
}

// FreeForCoordinators returns the disk space in bytes from which coordinators derive each user's
// rate of writes. Those do not wait for the Budget, so it is 0 while that is overfull.
func (ps *Set) FreeForCoordinators() int64 {
	if ps.Budget.Overfull() {
		return 0
	}
	return ps.dirs.LeastFree()
}

// pendingMax returns how many bytes of batches may be in no segment yet, uncommitted ones included.
//
// Budget shares these bytes fairly among clients. The layers below have two limits that are not
// shared fairly, so this limit has to be reached first:
//   - the memory for Raft entries (memory.RaftEntries)
//   - the size of the journal. Uncommitted entries keep old journal files in use. Writing the
//     entries again frees these files, but that is done only while all uncommitted entries are at
//     most a quarter of the journal (multiraft/relocate.go).
func pendingMax(pools *memory.Budget) int64 {
	return min(pools.Size(memory.UnwrittenBatches), journal.LiveBytesMaxDefault/4)
}

// view returns the newest state of the cluster that this broker knows.
func (ps *Set) view() *cluster.View { return ps.cfg.Controller.View() }

// up reports whether a broker answers, as far as this one knows.
func (ps *Set) up(node int32) bool {
	if node == ps.cfg.Node {
		return true
	}
	if ps.cfg.Network == nil {
		return false
	}
	_, ok := ps.cfg.Network.Up(node)
	return ok
}

// Handle answers the calls of other brokers about the replicas.
func (ps *Set) Handle(n *peer.Network) {
	n.Handle(rpc.InStep.Answer(ps.InStep))
	n.Handle(rpc.Settled.Answer(ps.Settled))
	n.Handle(rpc.Trimmed.Answer(ps.AnswerTrimmed))
	n.HandleStream(rpc.AnswerSegments(ps.ServeSegments))
}

// HostedLeader returns the leader that this broker's replica knows, and false if it has no replica.
func (ps *Set) HostedLeader(id record.PartitionID) (int32, record.LeaderEpoch, bool) {
	h, err := ps.Get(id)
	if err != nil {
		return 0, 0, false
	}
	l := h.Leadership()
	return l.Leader, record.LeaderEpoch(l.Term), true
}

// Leader returns the leader of a partition and its epoch, as this broker's replica knows them.
func (ps *Set) Leader(id record.PartitionID) (int32, record.LeaderEpoch) {
	if leader, epoch, ok := ps.HostedLeader(id); ok {
		return leader, epoch
	}
	return cluster.NoLeader, -1
}

// Get returns the open replica of a partition.
func (ps *Set) Get(id record.PartitionID) (*Replica, error) {
	h := ps.find(id)
	if h == nil {
		return nil, fmt.Errorf("%w: %s", logio.ErrUnknownPartition, id)
	}
	return h, nil
}

// find returns nil unless the partition has an open replica.
func (ps *Set) find(id record.PartitionID) *Replica {
	found, _ := ps.byID.Load(id)
	h, _ := found.(*Replica)
	return h
}

// All returns the open replicas ordered by id. The list is shared, so callers must not change it.
func (ps *Set) All() []*Replica {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.sorted != nil {
		return ps.sorted
	}
	list := []*Replica{}
	for _, h := range ps.byID.Range {
		list = append(list, h.(*Replica))
	}
	slices.SortFunc(list, func(a, b *Replica) int { return a.ID().Compare(b.ID()) })
	ps.sorted = list
	return list
}

// In returns the open replicas in a data directory.
func (ps *Set) In(d *Dir) []*Replica {
	all := ps.All()
	if len(ps.dirs.all) == 1 {
		return all
	}
	return slices.DeleteFunc(slices.Clone(all), func(h *Replica) bool { return h.on != d })
}

// put registers an open replica, or removes it from the register if h is nil.
func (ps *Set) put(id record.PartitionID, h *Replica) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.sorted = nil
	if h == nil {
		ps.byID.Delete(id)
		return
	}
	ps.byID.Store(id, h)
	h.on.later.add(h) // its active segment may be old enough to be sealed
}

// Dir returns the data directory that the replica is in.
func (h *Replica) Dir() *Dir { return h.on }

// replicaSet is a set that many goroutines add to and one loop empties.
type replicaSet struct {
	mu  sync.Mutex
	set map[*Replica]struct{}
}

func (s *replicaSet) add(list ...*Replica) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.set == nil {
		s.set = map[*Replica]struct{}{}
	}
	for _, h := range list {
		s.set[h] = struct{}{}
	}
}

// take returns the members of the set and empties it.
func (s *replicaSet) take() []*Replica {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := make([]*Replica, 0, len(s.set))
	for h := range s.set {
		list = append(list, h)
	}
	clear(s.set)
	return list
}
