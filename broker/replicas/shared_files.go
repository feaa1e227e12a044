package replicas

import (
	"context"
	"errors"
	"io/fs"
	"sync"
	"time"

	"tidewater/broker/log/segment"
	"tidewater/broker/log/shared"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/loop"
	"tidewater/internal/observe/loglimit"
	"tidewater/internal/record"
)

const (
	// sweepEvery is the pause between two sweeps of shared files.
	sweepEvery = 100 * time.Millisecond
	// With less free space than hurryBytes, sweeps free all they can at once. That is more than fast
	// producers write in a few sweeps.
	hurryBytes = 4 << 30
)

// A failed step of a sweep is repeated after 10 s. Sweeps are stuck if they have failed for
// sweepsStuckAfter, without a pause of failurePause.
const sweepsStuckAfter, failurePause = time.Minute, 30 * time.Second

// sweepFailures are the recent failures of a directory's sweeps. It is safe for concurrent use.
type sweepFailures struct {
	mu          sync.Mutex
	first, last time.Time
	err         error
}

func (f *sweepFailures) add(now time.Time, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if now.Sub(f.last) >= failurePause {
		f.first = now
	}
	f.last, f.err = now, err
}

// stuck returns the newest error if the sweeps are stuck, else nil.
func (f *sweepFailures) stuck(now time.Time) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if now.Sub(f.last) < failurePause && f.last.Sub(f.first) >= sweepsStuckAfter {
		return f.err
	}
	return nil
}

// sharedFiles frees the space in the shared files of one data directory that no segment needs.
type sharedFiles struct {
	ps *Set
	d  *Dir
}

func (s sharedFiles) run(ctx context.Context) error {
	var failing loglimit.RepeatFilter
	return loop.Every(ctx, sweepEvery, func() {
		err := s.sweep(ctx, shared.Paced)
		if err == nil || ctx.Err() != nil {
			return
		}
		s.d.sweepFailures.add(time.Now(), err)
		if failing.Worth(err, time.Now()) {
			s.ps.cfg.Log.Error("failed to free space in shared files; retrying", "dir", s.d.Path, "error", err)
		}
	})
}

// sweep runs one sweep, with at least the given urgency.
func (s sharedFiles) sweep(ctx context.Context, u shared.Urgency) error {
	if needed, unneeded := s.d.sweeper.Bytes(); needed+unneeded > 0 {
		// Hurry before the key indexes of tables are deleted for lack of space.
		if total := s.d.Total(); s.d.Free()-s.d.Owed() < max(hurryBytes, (TightBytes(total)+SpareBytes(total))/2) {
			u = shared.Hurried
		}
	}
	folders := sync.OnceValues(s.folders)
	return s.d.sweeper.Sweep(ctx, time.Now(), func(id record.PartitionID) (shared.ReferencedRanges, error) { return s.needs(id, folders) }, u)
}

// needs is the directory's shared.ReferencesFunc. folders returns the partitions that have a
// folder.
func (s sharedFiles) needs(id record.PartitionID, folders func() (map[record.PartitionID]bool, error)) (shared.ReferencedRanges, error) {
	if s.ps.cfg.Fault.SweepSetAside {
		if there, err := folders(); err == nil && !there[id] {
			return nil, nil
		}
	}
	if h, err := s.ps.Get(id); err == nil && h.on == s.d {
		needed, err := segment.Referable(s.d.Disk, h.folder)
		if errors.Is(err, fs.ErrNotExist) {
			return nil, shared.ErrUndecided // the replica is new, or is being removed
		}
		return needed, err
	}
	// The replica is not open. It may be set aside, or on its way out or in. An operator may even have
	// moved its folder away for a while. So everything stays until both journal and folder are gone.
	if _, known := s.d.Host.Recovered(id); known {
		return nil, shared.ErrUndecided
	}
	there, err := folders()
	if err == nil && there[id] {
		err = shared.ErrUndecided
	}
	return nil, err
}

// folders returns the partitions that have a folder, or may have one again after a crash.
func (s sharedFiles) folders() (map[record.PartitionID]bool, error) {
	names, err := s.d.Disk.List(datadir.PartitionsDir)
	if err == nil {
		err = s.d.Disk.SyncDir(datadir.PartitionsDir)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	there := make(map[record.PartitionID]bool, len(names))
	for _, name := range names {
		if id, ok := datadir.PartitionOfFolder(name); ok {
			there[id] = true
		}
	}
	return there, nil
}
