package replicas

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"time"

	"golang.org/x/sync/errgroup"

	"tidewater/broker/log/journal"
	"tidewater/broker/log/multiraft"
	"tidewater/broker/log/shared"
	"tidewater/broker/replicas/datadir"
	"tidewater/broker/replicas/dirmove"
	"tidewater/internal/disk"
	"tidewater/internal/limit/memory"
)

// DirsConfig is what the Raft groups of a broker need from the rest of it.
type DirsConfig struct {
	Node        int32
	ClusterID   [16]byte
	Incarnation uint64
	// Memory has the broker's pools of memory.
	Memory *memory.Budget
	// JournalFileBytes is journal.Config.FileBytes. Only tests set it.
	JournalFileBytes int64
	// Flushed is called after each flush of a journal.
	Flushed func(dir string, took time.Duration)
	// Transport, Answers, RoundTrip and OnOverload are those of multiraft.Config.
	Transport  multiraft.Transport
	Answers    func(node int32, within time.Duration) bool
	RoundTrip  func(node int32) time.Duration
	OnOverload func()
	Log        *slog.Logger
}

// A start opens the replicas of a broker in this order:
//
//	OpenDirs    reads the journals, and decides for each interrupted move which directory has the replica
//	Journals     after unsafe recovery, the caller rewrites the groups that lost their majority
//	Start        starts the loops that run the groups, and deletes what interrupted moves have left
//	Sync         opens the partitions that the cluster's view names, and starts their groups
//
// No group runs before Start. So a start that finds directories which do not belong together can
// still refuse them.

// OpenDirs reads the journals of all data directories, which have been locked.
func OpenDirs(cfg DirsConfig, dirs []*Dir) (*Dirs, error) {
	ds, err := openJournals(&cfg, dirs)
	if err != nil {
		return nil, errors.Join(err, closeJournals(dirs))
	}
	ds.cfg = cfg
	return ds, nil
}

func openJournals(cfg *DirsConfig, dirs []*Dir) (*Dirs, error) {
	recovered := make([][]journal.Group, len(dirs))
	var reading errgroup.Group
	for i, d := range dirs {
		reading.Go(func() (err error) {
			recovered[i], err = openJournal(cfg, d)
			return err
		})
	}
	if err := reading.Wait(); err != nil {
		return nil, err
	}
	var moves []dirmove.InterruptedMove
	if len(dirs) > 1 {
		var err error
		if moves, err = dirmove.Recover(movable(dirs), recovered); err != nil {
			return nil, err
		}
	}
	ds, err := newDirs(dirs, recovered)
	if err != nil {
		return nil, err
	}
	ds.recovered, ds.interrupted = recovered, moves
	return ds, nil
}

func openJournal(cfg *DirsConfig, d *Dir) ([]journal.Group, error) {
	end, err := datadir.LoadJournalEnd(d.Path)
	if err != nil {
		return nil, err
	}
	d.shared = shared.NewStore(d.Disk, datadir.JournalDir)
	d.shared.Enable()
	d.sweeper = shared.NewSweeper(d.shared, cfg.Log.With("dir", d.Path))
	j, recovered, err := journal.Open(journal.Config{
		FS: d.Disk, Dir: datadir.JournalDir, EndMin: end, ClusterID: cfg.ClusterID, Incarnation: cfg.Incarnation,
		FileBytes: cfg.JournalFileBytes, LeaveBytes: segmentsLeaveBytes, Shared: d.shared, Salt: randomSalt, Log: cfg.Log, Beside: inBackground,
	})
	if errors.Is(err, journal.ErrOlder) {
		return nil, fmt.Errorf("data directory %s has another journal than it had: "+
			"bring that one back, or empty the directory so that the broker joins as a new one: %w", d.Path, err)
	}
	if err != nil {
		return nil, fmt.Errorf("open journal in %s: %w", d.Path, err)
	}
	d.journal = j
	return recovered, nil
}

func randomSalt() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return binary.LittleEndian.Uint64(b[:])
}

// inBackground runs fn on its own goroutine. wait returns when fn has returned.
func inBackground(fn func()) (wait func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		fn()
	}()
	return func() { <-done }
}

// OpenJournal is the journal of a data directory, with the groups that it contained when it was
// opened.
type OpenJournal struct {
	Dir     string
	Journal *journal.Journal
	Groups  []journal.Group
}

// Journals returns the journals of all directories. Only between OpenDirs and Start may the
// caller change groups: it writes them to the journal, and updates them here.
func (ds *Dirs) Journals() []OpenJournal {
	all := make([]OpenJournal, len(ds.all))
	for i, d := range ds.all {
		all[i] = OpenJournal{Dir: d.Path, Journal: d.journal, Groups: ds.recovered[i]}
	}
	return all
}

// Start starts the loops that run the groups. The groups themselves start later, each when its
// replica is opened.
func (ds *Dirs) Start() error {
	ds.memory = multiraft.NewMemory(ds.cfg.Memory.Size(memory.RaftEntries))
	ds.cfg.Memory.Track(memory.RaftEntries, ds.memory.Used)
	for i, d := range ds.all {
		// After a torn write, the journal may have taken the space that datadir.Lock has released.
		_ = disk.ReleaseReserve(d.Path) // if the space is needed, the next write reports the full disk
		// From now on this broker makes promises with this journal. If the journal is replaced by
		// an older copy, the next start must notice it.
		if err := datadir.SaveJournalEnd(d.Path, d.journal.End()); err != nil {
			return err
		}
		if err := ds.openHost(d, ds.recovered[i]); err != nil {
			return err
		}
		// A full disk must be known before the first segment is written.
		d.segments.FS, d.segments.full = d.Disk, &d.full
		d.look(time.Now())
		d.checks.load(d.Path, ds.cfg.Incarnation)
	}
	ds.recovered = nil
	// Deleting journal entries needs the loops.
	return endMoves(ds.all, ds.interrupted)
}

// endMoves ends the moves that a start has found, many at a time, so that they share the flushes of
// the journals. There may be thousands if the broker was emptying a disk.
func endMoves(dirs []*Dir, all []dirmove.InterruptedMove) error {
	places := movable(dirs)
	for i := range places {
		if err := places[i].Sweep(); err != nil {
			return err
		}
	}
	var ends errgroup.Group
	ends.SetLimit(endWorkers)
	for i := range all {
		ends.Go(func() error { return all[i].End(places) })
	}
	return ends.Wait()
}

// endWorkers is how many replicas are removed from the journals at the same time.
const endWorkers = 64

// openHost starts the loops of one directory. Processors are divided among the directories.
func (ds *Dirs) openHost(d *Dir, recovered []journal.Group) (err error) {
	n := len(ds.all)
	cfg := multiraft.Config{
		Node: ds.cfg.Node, Shards: max(runtime.GOMAXPROCS(0)/n, 1), Journal: d.journal, Recovered: recovered, Log: ds.cfg.Log,
		Memory: ds.memory,
		// More than spillShare of pendingShare, so that the segments loop writes such entries early.
		UnwrittenBytesMax: pendingMax(ds.cfg.Memory) / 4 * 3,
		InstallsMax:       max(multiraft.InstallsMaxDefault/n, 1),
		Transport:         ds.cfg.Transport, Answers: ds.cfg.Answers, RoundTrip: ds.cfg.RoundTrip, OnOverload: ds.cfg.OnOverload,
		OnFlush: func(took time.Duration) { ds.cfg.Flushed(d.Path, took) },
		OnDead: func(err error) {
			select {
			case ds.dead <- fmt.Errorf("the journal of data directory %s failed; the broker stops so that other brokers take over its partitions: "+
				"check the disk, then restart: %w", d.Path, err):
			default: // another journal failed before, and Dead has room for one error
			}
		},
	}
	if d.Host, err = multiraft.Open(cfg); err != nil {
		return fmt.Errorf("open replication in %s: %w", d.Path, err)
	}
	return nil
}

// Watch returns the error of the first journal that fails, which must stop the broker. The
// journal's groups have stopped by then, but other brokers elect new leaders for them only when
// this one does not answer heartbeats. A broker that is alone in its cluster and has one directory
// continues: no other broker could serve its data. Watch then returns nil, as when ctx ends.
func (ds *Dirs) Watch(ctx context.Context, alone bool) error {
	select {
	case <-ctx.Done():
		return nil
	case err := <-ds.dead:
		if alone && len(ds.all) == 1 {
			ds.cfg.Log.Error("journal failed: all writes are rejected until restart", "error", err)
			return nil
		}
		return err
	}
}

// CloseJournals closes the journals, after the groups have stopped.
func (ds *Dirs) CloseJournals() error { return closeJournals(ds.all) }

func closeJournals(dirs []*Dir) error {
	var errs []error
	for _, d := range dirs {
		if d.journal == nil {
			continue
		}
		if err := d.journal.Close(); err != nil {
			errs = append(errs, err)
		} else {
			errs = append(errs, datadir.SaveJournalEnd(d.Path, d.journal.End()))
		}
	}
	return errors.Join(errs...)
}
