package replicas

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/disk"
	"tidewater/internal/logio"
	"tidewater/internal/loop"
	"tidewater/internal/record"
)

// A broker needs a little space to start, to serve groups and transactions, and to delete a topic.
// Each of these rules keeps some for it if the one before was not enough:
//
//  1. A leader refuses the records of clients while its disk counts as full, or while it could only
//     commit them on a full disk. Some space is still free then (checkSpace, spaceBudget).
//  2. If other files take that space, the broker releases its reserve (disk.AdjustReserve).
//  3. Segments leave half of what the reserve provides to the controller's store (segmentDisk).
//     Their entries stay in the journal, whose files have their space already.
//  4. If the journal fills up too, the controller's entries still pass (multiraft/priority.go).

// fullDisksEvery is how often a broker asks the others whether their disks are full.
const fullDisksEvery = time.Second

// watchFullDisks keeps ps.fullDisks up to date until ctx ends.
func (ps *Set) watchFullDisks(ctx context.Context) error {
	ask := func() {
		// The writers must be known before the last space begins.
		writers := slices.ContainsFunc(ps.dirs.all, func(d *Dir) bool { return producerLimit(d.space.available()) > 0 })
		ps.fullDisks.Store(ps.cfg.Controller.FullDisks(ctx, ps.fullDisks.Load(), writers))
	}
	ask()
	return loop.Every(ctx, fullDisksEvery, ask)
}

// checkSpace is partition.Config.CheckSpace.
func (ps *Set) checkSpace(h *Replica, user string, bytes int, internal bool) error {
	large, payer := ps.dirs.largeUsers.Load(), user
	err := cmp.Or(ps.checkFull(h.on, h.ID()), large.check(user, h.ID()))
	if internal {
		payer, err = internalUser, cmp.Or(err, large.check(internalUser, h.ID()))
	}
	if err != nil {
		return err
	}
	if user != "" && !h.on.budget.logins.Load() {
		h.on.budget.logins.Store(true)
	}
	ps.dirs.writers.add(cluster.Writer{Partition: h.ID(), User: payer, Bytes: int64(bytes)})
	h.trims.Store(0)
	return nil
}

// reserveSpace is partition.Config.ReserveSpace for a replica in d. A batch that waits is tried
// many times, so a failure must count for no disk.
func (ds *Dirs) reserveSpace(d *Dir, id record.PartitionID, user string, bytes int64) error {
	if err := d.budget.reserve(user, bytes); err != nil {
		return err
	}
	if err := ds.largeUsers.Load().spend(user, id, bytes); err != nil {
		_ = d.budget.reserve(user, -bytes) // a release does not fail
		return fmt.Errorf("%w: %w", logio.ErrStorage, err)
	}
	return nil
}

// checkFull returns an error if a replica in d could only commit records on a full disk.
//
// The leader decides for its followers. If they refused the records instead, these would stay
// uncommitted in its log, ahead of the entries that free space: a new log start or archived end.
func (ps *Set) checkFull(d *Dir, id record.PartitionID) error {
	if d.full.Load() {
		return fmt.Errorf("%w on broker %d; see 'tidewater cluster status'", disk.ErrFull, ps.cfg.Node)
	}
	disks := ps.fullDisks.Load()
	if disks == nil {
		return nil
	}
	p := ps.view().PartitionOf(id)
	if p == nil {
		return nil
	}
	var full []int32
	usable, voters, adding := 0, 0, p.Adding()
	for _, node := range p.Nodes() {
		if slices.Contains(adding, node) {
			continue
		}
		if voters++; node != ps.cfg.Node && disks.Has(node, id) {
			full = append(full, node)
		} else if ps.up(node) {
			usable++
		}
	}
	if len(full) > 0 && usable <= voters/2 {
		return fmt.Errorf("%w on brokers %v, so no majority of the replicas has space; see 'tidewater cluster status'", disk.ErrFull, full)
	}
	return nil
}

// segmentsLeaveBytes is the free space that segments and the journal's spare files do not use.
const segmentsLeaveBytes = disk.WorkingBytes / 2

// segmentDisk is a data directory as its partitions use it. While the disk counts as full, a write
// fails with disk.ErrFull unless it leaves segmentsLeaveBytes.
type segmentDisk struct {
	disk.FS
	full    *atomic.Bool
	writing atomic.Int64 // bytes of the writes under way, which Free may not show yet
}

// Open implements disk.FS.
func (s *segmentDisk) Open(name string) (disk.File, error) { return s.wrap(s.FS.Open(name)) }

// Create implements disk.FS.
func (s *segmentDisk) Create(name string) (disk.File, error) {
	if s.full.Load() && s.lacks(0) { // even an empty file takes an inode
		return nil, disk.ErrFull
	}
	return s.wrap(s.FS.Create(name))
}

func (s *segmentDisk) lacks(bytes int64) bool {
	free, err := s.Free()
	return err == nil && free-bytes < segmentsLeaveBytes
}

func (s *segmentDisk) wrap(f disk.File, err error) (disk.File, error) {
	if err != nil {
		return nil, err
	}
	return segmentFile{f, s}, nil
}

type segmentFile struct {
	disk.File
	on *segmentDisk
}

// WriteAt implements disk.File.
func (f segmentFile) WriteAt(p []byte, off int64) (int, error) {
	if f.on.full.Load() {
		writing := f.on.writing.Add(int64(len(p)))
		defer f.on.writing.Add(-int64(len(p)))
		if f.on.lacks(writing) {
			return 0, disk.ErrFull
		}
	}
	return f.File.WriteAt(p, off)
}
