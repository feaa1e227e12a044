package replicas

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/log/journal"
	"tidewater/broker/log/multiraft"
	"tidewater/broker/log/shared"
	"tidewater/broker/replicas/datadir"
	"tidewater/broker/replicas/dirmove"
	"tidewater/internal/disk"
	"tidewater/internal/observe/loglimit"
	"tidewater/internal/record"
)

// Dir is one of the broker's data directories. Each has its own journal, and its own loops
// that run the Raft groups of the replicas in it.
type Dir struct {
	Path          string
	ID            datadir.DiskID
	Disk          disk.FS
	Host          *multiraft.Host // runs its groups; nil until Dirs.Start
	journal       *journal.Journal
	shared        *shared.Store // of the journal
	sweeper       *shared.Sweeper
	sweepFailures sweepFailures
	// pending are the replicas at which the segments loop looks in its next round. It looks at those in
	// later once in laterEvery.
	pending, later   replicaSet
	sealed           atomic.Bool // a replica has sealed a segment in this round of the segments loop
	space            diskSpace
	budget           spaceBudget
	full             atomic.Bool // Full at the last look, for appends
	segments         segmentDisk // set by Dirs.Start
	checks           segmentChecks
	growth           diskGrowth
	reserving        loglimit.RepeatFilter // of watchSpace
	producerThrottle producerThrottle
	oldSpares        oldSpares             // of watchLargeUsers
	freeing          loglimit.RepeatFilter // of FreeSpace
	// freedLogged is when FreeSpace last logged that it removed segments, freeFailed when it last
	// failed.
	freedLogged, freeFailed time.Time
}

// OpenDisks opens the file system of each locked directory. wrap may be nil; tests use it for a bad
// disk.
func OpenDisks(locked *datadir.LockedDirs, wrap func(disk.FS) disk.FS, log *slog.Logger) (all []*Dir, _ error) {
	for _, d := range locked.Dirs {
		local, err := disk.NewOS(d.Path, log)
		if err != nil {
			return nil, fmt.Errorf("open data directory %s: %w", d.Path, err)
		}
		opened := &Dir{Path: d.Path, ID: d.ID, Disk: local}
		if wrap != nil {
			opened.Disk = wrap(local)
		}
		all = append(all, opened)
	}
	return all, nil
}

// Free returns the free bytes of the file system, -1 if they are unknown.
func (d *Dir) Free() int64 {
	if n, err := d.Disk.Free(); err == nil {
		return n
	}
	return -1
}

// Total returns the size of the file system, -1 if it is unknown.
func (d *Dir) Total() int64 {
	if n, err := d.Disk.Total(); err == nil {
		return n
	}
	return -1
}

// Dirs are all data directories of a broker. Each one has its own journal, and its
// own loops that run the groups of the replicas in it. The controller's group is always in the
// first directory. Dirs are safe for concurrent use.
type Dirs struct {
	cfg DirsConfig
	all []*Dir
	// recovered is what each journal had when it was opened, nil after Start.
	recovered [][]journal.Group
	// interrupted are the moves between directories that the last stop cut off.
	interrupted []dirmove.InterruptedMove
	dead        chan error        // gets the error of the first journal that fails
	memory      *multiraft.Memory // of the entries in all directories, nil until Start
	// braking is true while a directory limits its producers, so that other requests take no lock.
	braking atomic.Bool
	// largeUsers is set by Set.watchLargeUsers.
	largeUsers atomic.Pointer[largeUsers]
	writers    writerCounts

	mu sync.RWMutex // guards what follows
	// at has the directory of each replica, and held the number of replicas in each directory.
	// Neither counts the controller's group.
	at   map[record.PartitionID]*Dir
	held map[*Dir]int
	// wishes are the directories that clients chose for replicas that this broker does not have
	// yet (Kafka's AlterReplicaLogDirs).
	wishes map[record.PartitionID]*Dir
}

// newDirs finds out where each replica is. recovered are the groups in the journal of each
// directory.
func newDirs(dirs []*Dir, recovered [][]journal.Group) (*Dirs, error) {
	ds := &Dirs{all: dirs, dead: make(chan error, 1), at: map[record.PartitionID]*Dir{}, held: map[*Dir]int{}, wishes: map[record.PartitionID]*Dir{}}
	at, err := dirmove.Locate(movable(dirs), recovered)
	if err != nil {
		return nil, err
	}
	for id, i := range at {
		switch {
		case id != cluster.GroupID():
			ds.at[id] = dirs[i]
			ds.held[dirs[i]]++
		case i > 0:
			return nil, fmt.Errorf("data directory %s has the controller's group, which belongs in %s; "+
				"start the broker with the data directories that it used last", dirs[i].Path, dirs[0].Path)
		}
	}
	return ds, nil
}

// of returns the directory of a group, nil if it has none.
func (ds *Dirs) of(id record.PartitionID) *Dir {
	if id == cluster.GroupID() {
		return ds.all[0]
	}
	ds.mu.RLock()
	defer ds.mu.RUnlock()
	return ds.at[id]
}

// place returns the directory of a replica. A new replica goes to the directory that a client has
// chosen for it, else to the one with the most free space per replica.
func (ds *Dirs) place(id record.PartitionID) *Dir {
	if d := ds.of(id); d != nil {
		return d
	}
	// Read the free space before the lock: a disk that hangs must not block everything else.
	room := make([]int64, len(ds.all))
	if len(ds.all) > 1 {
		for i, d := range ds.all {
			room[i] = d.Free() // -1 if unknown, so such a disk is the last choice
		}
	}
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if d := ds.at[id]; d != nil {
		return d // another call was faster
	}
	if d := ds.wishes[id]; d != nil {
		delete(ds.wishes, id)
		ds.put(id, d)
		return d
	}
	best := 0
	for i, d := range ds.all {
		if room[i]/int64(ds.held[d]+1) > room[best]/int64(ds.held[ds.all[best]]+1) {
			best = i
		}
	}
	ds.put(id, ds.all[best])
	return ds.all[best]
}

// put sets the directory of a replica; nil means that it has none any more. The caller holds
// ds.mu.
func (ds *Dirs) put(id record.PartitionID, d *Dir) {
	if old := ds.at[id]; old != nil {
		ds.held[old]--
		delete(ds.at, id)
	}
	if d != nil {
		ds.at[id] = d
		ds.held[d]++
	}
}

// move sets the directory of a replica; nil means that it has none any more.
func (ds *Dirs) move(id record.PartitionID, to *Dir) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	ds.put(id, to)
}

// wishesMax limits the wishes that are kept. More are ignored.
const wishesMax = 10_000

// wish makes place choose this directory for a replica that the broker does not have yet. A
// restart forgets the wish.
func (ds *Dirs) wish(id record.PartitionID, d *Dir) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if _, known := ds.wishes[id]; known || len(ds.wishes) < wishesMax {
		ds.wishes[id] = d
	}
}

// in returns the replicas in a directory.
func (ds *Dirs) in(d *Dir) (ids []record.PartitionID) {
	ds.mu.RLock()
	defer ds.mu.RUnlock()
	for id, at := range ds.at {
		if at == d {
			ids = append(ids, id)
		}
	}
	return ids
}

// Replicas returns the number of replicas in a directory.
func (ds *Dirs) Replicas(d *Dir) int {
	ds.mu.RLock()
	defer ds.mu.RUnlock()
	return ds.held[d]
}

// undoPlace undoes place for a replica that could not be started. If the journal has its group,
// the replica must stay in this directory.
func (ds *Dirs) undoPlace(id record.PartitionID) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if d := ds.at[id]; d != nil {
		if _, known := d.Host.Recovered(id); !known {
			ds.put(id, nil)
		}
	}
}

// Do implements cluster.Host.
func (ds *Dirs) Do(id record.PartitionID, task func(*multiraft.Group)) error {
	d := ds.of(id)
	if d == nil {
		return fmt.Errorf("%w: group %s", multiraft.ErrStopped, id)
	}
	return d.Host.Do(id, task)
}

// known reports whether a journal has a group that has not started yet.
func (ds *Dirs) known(id record.PartitionID) bool {
	d := ds.of(id)
	if d == nil {
		return false
	}
	_, ok := d.Host.Recovered(id)
	return ok
}

// startAll starts the groups of replicas that were placed, in all directories at the same time.
// The errors have the order of gcs.
func (ds *Dirs) startAll(gcs []multiraft.GroupConfig) []error {
	if len(ds.all) == 1 {
		return ds.all[0].Host.StartAll(gcs)
	}
	errs := make([]error, len(gcs))
	in := map[*Dir][]int{}
	for i := range gcs {
		d := ds.of(gcs[i].ID)
		in[d] = append(in[d], i)
	}
	var starting sync.WaitGroup
	for d, mine := range in {
		starting.Go(func() {
			part := make([]multiraft.GroupConfig, len(mine))
			for i, n := range mine {
				part[i] = gcs[n]
			}
			for i, err := range d.Host.StartAll(part) {
				errs[mine[i]] = err
			}
		})
	}
	starting.Wait()
	return errs
}

// remove stops a replica and removes its group from the journal.
func (ds *Dirs) remove(id record.PartitionID) error {
	d := ds.of(id)
	if d == nil {
		return fmt.Errorf("%w: group %s", multiraft.ErrStopped, id)
	}
	err := d.Host.Remove(id)
	if err == nil {
		ds.mu.Lock()
		defer ds.mu.Unlock()
		ds.put(id, nil)
	}
	return err
}

// Receive delivers messages from other brokers to their groups. It drops those for groups that are
// not here. It does not keep the slice.
func (ds *Dirs) Receive(messages []multiraft.Message) {
	if len(ds.all) == 1 {
		ds.all[0].Host.Receive(messages)
		return
	}
	parts := make(map[*Dir][]multiraft.Message, len(ds.all))
	for i := range messages {
		if d := ds.of(messages[i].Group); d != nil {
			parts[d] = append(parts[d], messages[i])
		}
	}
	for d, part := range parts {
		d.Host.Receive(part)
	}
}

// PeerUp tells all groups that a broker answers heartbeats.
func (ds *Dirs) PeerUp(node int32, boot uint64) {
	for _, d := range ds.all {
		d.Host.PeerUp(node, boot)
	}
}

// PeerDown tells all groups that a broker does not answer heartbeats.
func (ds *Dirs) PeerDown(node int32) {
	for _, d := range ds.all {
		d.Host.PeerDown(node)
	}
}

// Stats returns the sum of the counters of all directories. Full is set if any journal is full.
func (ds *Dirs) Stats() multiraft.Stats {
	var sum multiraft.Stats
	for _, d := range ds.all {
		s := d.Host.Stats()
		sum.Groups += s.Groups
		sum.Ticking += s.Ticking
		sum.Quiesced += s.Quiesced
		sum.Installs += s.Installs
		sum.Proposals += s.Proposals
		sum.Messages += s.Messages
		sum.Dropped += s.Dropped
		sum.Flushes += s.Flushes
		sum.Writes += s.Writes
		sum.Bytes += s.Bytes
		sum.Relocated += s.Relocated
		sum.HeldTold += s.HeldTold
		sum.Throttled += s.Throttled
		sum.Capacity += s.Capacity
		sum.Uncommitted += s.Uncommitted
		sum.Replicated += s.Replicated
		sum.Full = sum.Full || s.Full
	}
	return sum
}

// Close stops all groups. The journals stay open.
func (ds *Dirs) Close() error {
	var errs []error
	for _, d := range ds.all {
		if d.Host != nil {
			errs = append(errs, d.Host.Close())
		}
	}
	return errors.Join(errs...)
}
