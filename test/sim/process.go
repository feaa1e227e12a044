package sim

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"

	"tidewater/broker/bucket"
	controller "tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
	"tidewater/broker/coordinator/share"
	"tidewater/broker/coordinator/txn"
	"tidewater/broker/log/multiraft"
	"tidewater/broker/log/partition"
	"tidewater/broker/log/segment"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
)

// process is one run of a broker, from its start to its crash. Nothing in it is reused afterwards,
// so a crash loses all that the broker's packages held in memory.
type process struct {
	w    *world
	node *node
	boot int

	up      bool // start has succeeded
	dead    bool
	fuse    int  // I/O calls left until the crash; 0 means no crash is planned
	missing bool // the disk lacks a replica that the broker ran before
	sick    bool // the process has failed and is about to exit

	dirs   dirs
	mover  mover
	bucket userBucket
	budget *partition.Budget
	files  *segment.Cache
	parts  []*hostedReplica // the partitions that have a model, by slot
	// controller is the Raft group that stands for the controller. idle holds the groups that no
	// client writes to, including controller.
	controller *partition.Partition
	idle       []*partition.Partition
	heard      [nodesMax]time.Time // last heartbeat response, by broker id
	tier       tier
	compaction *partition.Compaction

	// view is what the process has of cluster.controller, or nil. released says that the process has
	// removed its replicas of the table topic. Their groups still run, but nothing else uses them.
	view     *controller.View
	released bool

	txns         *txn.Coordinator   // nil without transactions
	groups       *group.Coordinator // nil without a copier or share group
	coordinators []*coordinatorDriver
	shares       *share.Shares // nil without a share group

	stepping bool // a step is scheduled
	working  int  // actor turns on the stack: 0 or 1, plus one for a background task
	yields   bool // the running actor waits for a background task
}

// hostedReplica is one process's replica of a partition that has a model.
type hostedReplica struct {
	*partition.Partition
	process *process
	model   *model
	ready   bool // the replica has served its offsets since it was opened
}

// pass lets d of virtual time go by while the process waits for I/O.
func (proc *process) pass(d time.Duration) { proc.w.during(proc, proc.w.now.Add(d), nil) }

// arm makes the process crash at the n-th call from now that burn counts.
func (proc *process) arm(n int) { proc.fuse = n }

// burn runs at each disk or bucket call. If a crash at this call matters, burn counts the fuse down
// and panics at zero. It always panics in a dead process, in case the code under test has recovered
// from the first panic.
func (proc *process) burn(matters bool) {
	if proc.dead {
		panic(crash{proc})
	}
	if !matters || proc.fuse == 0 {
		return
	}
	if proc.fuse--; proc.fuse == 0 {
		proc.dead = true
		panic(crash{proc})
	}
}

// start opens the parts of a broker, in the same order as package server.
func (proc *process) start() error {
	w := proc.w
	proc.dirs.process, proc.mover.process = proc, proc
	proc.dirs.openDisks()
	proc.bucket = w.bucketFor(bucketUser{node: proc.node, pass: proc.pass, touch: func(c objstore.Call, after bool) { proc.burn(c.Write() || !after) }})
	if err := proc.dirs.openRaft(); err != nil {
		return err
	}
	if err := proc.openCache(); err != nil {
		return err
	}
	if err := proc.openCoordinators(); err != nil {
		return err
	}
	if err := proc.openPartitions(); err != nil {
		return err
	}
	proc.openActors()
	openHandover(proc)
	attendMoves(proc)
	followController(proc)
	proc.openShares()
	return nil
}

const (
	// liveFilesMax is the journal's cap, in files. It is small, so that histories reach it often.
	liveFilesMax  = 12
	entryBytesMax = 10 << 10
)

// roundTrip returns the round-trip time that brokers assume between each other. It is high for
// every third seed, which makes leaders request long leases.
func (w *world) roundTrip() time.Duration {
	if w.cfg.Seed%3 == 0 {
		return 300 * time.Millisecond
	}
	return 0
}

func (proc *process) openCache() (err error) {
	proc.tier.ends = bucket.NewEndOffsets(proc.w.cfg.Bucket)
	proc.tier.cache, err = remote.OpenCache(remote.CacheConfig{
		FS: proc.dirs.all[0].disk, Dir: "cache", BytesMax: 64 << 10, FreeBytesMin: 1, MemoryBytesMax: 64 << 10, Alone: true, Now: proc.w.clock,
		Wake: func(work remote.TaskKind) {
			proc.w.add(proc.w.millis(1, 100), event{process: proc, run: func() {
				proc.tier.cache.Do(context.Background(), work)
				proc.tier.cache.Sweep()
			}})
		},
	})
	return err
}

// openPartitions opens every partition and starts its group.
func (proc *process) openPartitions() error {
	proc.budget, proc.files = partition.NewBudget(8<<20, 32<<10), segment.NewCache(8, 1<<20)
	for _, id := range proc.node.c.groupIDs() {
		p, err := proc.openPartition(id, func(p *partition.Partition) {
			if t := proc.w.model(id); t != nil {
				proc.parts = append(proc.parts, &hostedReplica{Partition: p, process: proc, model: t})
			} else {
				proc.idle = append(proc.idle, p)
			}
		})
		if err != nil {
			return err
		}
		if id == proc.node.c.controllerID() {
			proc.controller = p
		}
	}
	proc.stepSoon()
	if !proc.node.c.alone() {
		proc.tick(multiraft.TickEveryDefault - 5*time.Millisecond + proc.w.millis(0, 10))
		proc.beat()
	}
	return nil
}

// openPartition opens a partition in the directory of its replica, calls use, and then starts its
// Raft group.
func (proc *process) openPartition(id record.PartitionID, use func(*partition.Partition)) (*partition.Partition, error) {
	cfg := proc.partitionConfig(id)
	cfg.Budget, cfg.Cache = proc.budget, proc.files
	if t := proc.w.model(id); t != nil && proc.node.c.mounted && cfg.Mark == nil && proc.node.origin(id) != multiraft.Joining {
		var err error
		if cfg.Restored, err = mountedStart(proc, t); err != nil {
			return nil, err
		}
	}
	p, err := partition.Open(cfg)
	if err != nil {
		return nil, fmt.Errorf("open partition %s: %w", cfg.Topic, err)
	}
	use(p)
	err = proc.dirs.of(id).raft.Start(proc.groupConfig(id, p, cfg))
	if errors.Is(err, multiraft.ErrMissing) {
		proc.w.stats.Missing++
		proc.missing = true
		return p, nil
	}
	if err != nil {
		return nil, fmt.Errorf("start partition %s: %w", cfg.Topic, err)
	}
	return p, nil
}

// background schedules a task that a real broker would run on its own goroutine.
func (proc *process) background(task func(context.Context)) {
	proc.w.add(proc.w.millis(0, 5), event{process: proc, task: true, run: func() {
		task(context.Background())
		proc.stepSoon()
	}})
}

// after calls fn after d, unless the process has died.
func (proc *process) after(d time.Duration, fn func()) {
	proc.w.add(d, event{process: proc, front: true, run: func() {
		fn()
		proc.stepSoon()
	}})
}

func (proc *process) groupConfig(id record.PartitionID, p *partition.Partition, cfg partition.Config) multiraft.GroupConfig {
	at := record.Index(0)
	if m := p.StartMark(); m != nil {
		at = m.Index
	}
	if cfg.Mark != nil {
		at = cfg.Mark.Index
	}
	group := multiraft.GroupConfig{
		ID: id, Replica: proc.node.replica(id), Origin: proc.node.origin(id), Voters: proc.node.c.voters(), NodeOf: nodeOf, Mark: p.StartMark(),
		StateMachine: newCheckedMachine(proc, id, p.StateMachine(), at),
		Sum:          partition.Sum,
	}
	if cfg.Restored != nil {
		group.FloorTerm = cfg.Restored.FloorTerm
	}
	return group
}

// tick advances the Raft clocks of the process at a fixed interval, which differs slightly between
// processes.
func (proc *process) tick(every time.Duration) {
	proc.w.add(every, event{process: proc, front: true, run: func() {
		for _, d := range proc.dirs.all {
			d.raft.SetOverloaded(proc.w.overloaded())
			d.raft.Tick()
		}
		proc.stepSoon()
		proc.tick(every)
	}})
}

// overloaded makes idle leaders doze: in one seed of four, and for half of the time before the
// epilogue.
func (w *world) overloaded() bool {
	return w.cfg.Seed%4 == 3 && !w.closing && w.now.Sub(w.start)/(10*time.Second)%2 == 1
}

func (proc *process) partitionConfig(id record.PartitionID) partition.Config {
	w := proc.w
	cfg := partition.Config{
		ID: id, Topic: idleName, Settings: w.shape.idleSettings(), Host: partition.OnNode(proc.dirs.of(id).raft), FS: proc.dirs.of(id).disk,
		Shared:   proc.dirs.of(id).shared,
		Identity: segment.Identity{ClusterID: proc.node.c.layout.ClusterID, Incarnation: uint64(proc.node.c.layout.Incarnation)},
		Now:      proc.node.clock, Wait: proc.wait, Log: w.log,
		Source: copies{proc}, Background: proc.background, After: proc.after, Replicas: proc.others, Corruption: &w.rot, Fault: w.cfg.Parts,
	}
	if t := w.model(id); t != nil {
		cfg.Topic, cfg.Settings = t.topic.name, t.topic.settings(&w.shape)
	}
	if cfg.Settings.Tiered {
		cfg.Remote = remote.New(remote.Config{
			Store: proc.bucket, Dir: proc.dir(id), Cache: proc.tier.cache, ChunkBytes: 4 << 10,
			Compacted: cfg.Settings.CleanupCompact, ManifestAgeMax: manifestAgeMax, Now: w.clock,
		})
		cfg.Fenced = func() bool { return proc.tier.passed }
		cfg.Stopped = func() bool { return proc.released || proc.tier.handover != nil && proc.tier.handover.Stopped() }
		cfg.Closed = func() error {
			if proc.view == nil {
				return nil
			}
			return proc.view.RefusesRecords(id.Topic)
		}
	}
	switch id.Topic {
	case proc.node.c.topic().id:
		cfg.Pin = func() (record.Offset, bool) { return proc.translated(id), true }
	case w.ids.controller:
		cfg.Topic = controllerName
	}
	if w.shape.Link && id == w.mirrorID() {
		cfg.Link = staleLinkState
	}
	cfg.Dir = proc.folder(id)
	if g, ok := proc.dirs.of(id).raft.Recovered(id); ok {
		cfg.Mark = &g.Mark
	}
	if proc.node.origin(id) != multiraft.Joining {
		cfg.Restored = proc.node.c.restored[id]
	}
	return cfg
}

// folder returns the path of a replica's files within its data directory.
func (proc *process) folder(id record.PartitionID) string {
	topic := idleName
	if t := proc.w.model(id); t != nil {
		topic = t.topic.name
	} else if id.Topic == proc.w.ids.controller {
		topic = controllerName
	}
	return fmt.Sprintf("partitions/%s-%d", topic, id.Partition)
}

// partition returns this process's replica of a Raft group.
func (proc *process) partition(id record.PartitionID) *partition.Partition {
	if t := proc.w.model(id); t != nil {
		return proc.parts[t.slot].Partition
	}
	for _, p := range proc.idle {
		if p.ID() == id {
			return p
		}
	}
	return nil
}

func (proc *process) dir(id record.PartitionID) manifest.Dir {
	return proc.w.dir(proc.node.c.layout, id)
}

// errStuck means that a wait for a commit gave up, because the journal is full or has failed, or
// other brokers are unreachable.
var errStuck = errors.New("the entry is not committed")

// waitMax is how long an actor waits for other brokers.
const waitMax = time.Second

// wait implements partition.Config.Wait. It steps the groups until they are idle. If done is still
// open and there are other brokers, it runs other events for up to waitMax.
func (proc *process) wait(ctx context.Context, done <-chan struct{}) error {
	proc.stepToRest()
	if !isClosed(done) && !proc.node.c.alone() {
		proc.w.during(proc, proc.w.now.Add(waitMax), func() bool { return isClosed(done) })
	}
	if !isClosed(done) {
		return errStuck
	}
	return ctx.Err()
}

// isClosed polls a channel. It uses reflection because test/lint forbids select in this
// package.
func isClosed(done <-chan struct{}) bool {
	x, ok := reflect.ValueOf(done).TryRecv()
	return !ok && x.IsValid()
}

// stepSoon schedules a step of the groups. The delay stands for the duration of a journal flush.
func (proc *process) stepSoon() {
	if proc.stepping {
		return
	}
	proc.stepping = true
	flush := proc.w.millis(0, 8)
	if proc.node.slow {
		flush = proc.w.millis(20, 300)
	}
	proc.w.add(flush, event{process: proc, front: true, run: func() {
		proc.stepping = false
		proc.step()
	}})
}

// step does one iteration of a real broker's shard loop and journal loop.
func (proc *process) step() {
	busy := false
	for _, d := range proc.dirs.all {
		busy = d.work() || busy
	}
	if busy {
		proc.stepSoon()
	}
	proc.afterStep()
}

// stepToRest steps the groups until they have no work left, without advancing the clock.
func (proc *process) stepToRest() {
	for n := 0; proc.dirs.step() && n < 1000; n++ {
		proc.w.trace.note("step")
	}
	proc.afterStep()
}

// afterStep checks the journals and partitions, and reacts to changes of leadership and to failed
// groups.
func (proc *process) afterStep() {
	for _, d := range proc.dirs.all {
		d.look()
	}
	for _, p := range proc.parts {
		p.model.watch(proc, p)
	}
	proc.lead()
	if proc.up && !proc.missing && proc.dirs.stopped() {
		proc.end("every group has stopped")
	}
}

// end makes a failed process exit shortly, so that the broker restarts.
func (proc *process) end(why string) {
	if proc.sick {
		return
	}
	proc.sick = true
	proc.w.say("boot %d: %s", proc.boot, why)
	proc.w.add(proc.w.millis(10, 200), event{process: proc, run: func() { proc.dead = true }})
}
