package shared

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/internal/disk"
	"tidewater/internal/record"
)

const (
	// FreeAfter is how long space that is not needed stays, unless the disk is short. Retention removes
	// the segments of partitions at about the same age. So most files lose all their entries within
	// this time, need no holes, and can be used again.
	FreeAfter = 10 * time.Second
	// laterEvery is how often groups are checked whose new entries may be unneeded, or whose last check
	// was not possible. allEvery is how often all groups are, in case that a change was not reported.
	laterEvery, allEvery = 10 * time.Second, 5 * time.Minute
	// loadFilesMax limits how many files one sweep reads for the first time.
	loadFilesMax = 256
	// A sweep frees freeBytesMin, or one part in freeSteps of all that waits if that is more. With the
	// mount option discard, freeing takes the device 0.4 ms per MiB, and every sync waits for it.
	freeBytesMin, freeSteps = 8 << 20, 50
	// A gap with at most keptGapBytesMax of marks and votes is not worth a hole of its own.
	keptGapBytesMax = 3 * disk.BlockBytes
)

// ErrUndecided: it is not known yet which entries a group needs. All of them stay, and the Sweeper
// asks again.
var ErrUndecided = errors.New("the group's segments are not known")

// ReferencesFunc returns the entries of a group to which a segment on the disk may refer, now or
// after a crash.
type ReferencesFunc func(id record.PartitionID) (ReferencedRanges, error)

// Urgency says how long a sweep may put off work.
type Urgency int

const (
	// Paced checks a group at most twice in laterEvery. A busy partition loses a segment each second,
	// and its folder may have tens of thousands.
	Paced Urgency = iota
	// Exact checks all groups that have changed, so that Sweeper.Bytes includes their space.
	Exact
	// Hurried also frees all that space at once.
	Hurried
)

// Sweeper frees the space of entries that no segment refers to. It is safe for concurrent use.
type Sweeper struct {
	store *Store
	log   *slog.Logger
	// Fault plants an error, for tests which prove that their checks find it.
	Fault Fault

	neededBytes, unneededBytes atomic.Int64

	mu       sync.Mutex // held during a sweep; guards what follows
	listed   bool       // the files of earlier processes are known
	unloaded []uint64   // final files whose contents were not read yet
	files    map[uint64]*file
	groups   map[record.PartitionID]runs
	// needed is the result of the last check of each of groups.
	needed map[record.PartitionID]ReferencedRanges
	// later are the groups to check once in laterEvery. changed wait for a check, and recent have had
	// one for a change in this period.
	later, changed, recent map[record.PartitionID]bool
	// unchecked are those of later that have new entries. They do not wait if space is short.
	unchecked                map[record.PartitionID]bool
	checkedLater, checkedAll time.Time
	due                      []*file // files with space to free, by file.due
}

// Fault switches off safety rules. Only the zero value is safe for data.
type Fault struct {
	// FreeNeighbor also frees the entry after one that is not needed.
	FreeNeighbor bool
}

// file is a released file whose contents were read.
type file struct {
	use    uint64
	needed int // number of rows
	// neededBytes is the size of the ranges that are not unneeded.
	neededBytes int64
	// unneeded and freed have a bit for each range of the contents.
	unneeded, freed big.Int
	// unneededBytes is the size of the ranges that are unneeded and not freed. due is when they are
	// freed; zero while the file is not in Sweeper.due.
	unneededBytes int64
	due           time.Time
}

// NewSweeper returns the sweeper of a store whose journal is open. A store must have at most one.
func NewSweeper(store *Store, log *slog.Logger) *Sweeper {
	return &Sweeper{store: store, log: log, files: map[uint64]*file{}, groups: map[record.PartitionID]runs{}, needed: map[record.PartitionID]ReferencedRanges{},
		later: map[record.PartitionID]bool{}, changed: map[record.PartitionID]bool{}, recent: map[record.PartitionID]bool{},
		unchecked: map[record.PartitionID]bool{}}
}

// Bytes returns the space in released files that segments may need, and the space that waits to be
// freed. After a start, both grow until the sweeps have read all files.
func (s *Sweeper) Bytes() (needed, unneeded int64) {
	return s.neededBytes.Load(), s.unneededBytes.Load()
}

// Sweep reads newly released files, finds the entries that are not needed any more, and frees some
// of the space that has waited for FreeAfter. The caller repeats it several times a second. What
// fails is tried again in a later sweep.
func (s *Sweeper) Sweep(ctx context.Context, now time.Time, needs ReferencesFunc, u Urgency) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	// The order matters. A file is loaded when its references are final, so the segments that needs
	// finds afterwards include all that refer to it.
	return errors.Join(s.load(now), s.check(ctx, now, needs, u), s.free(ctx, now, u == Hurried))
}

// load reads the contents of files that have become final.
func (s *Sweeper) load(now time.Time) error {
	if err := s.listOnce(); err != nil {
		return err
	}
	final, failed := s.store.takeFinal()
	if s.unloaded = append(s.unloaded, final...); len(s.unloaded) == 0 {
		return failed
	}
	// A file gets holes only under its new name. Under the old one, a start might replay it.
	if err := s.store.fs.SyncDir(s.store.dir); err != nil {
		return fmt.Errorf("sync %s: %w", s.store.dir, err)
	}
	for range min(len(s.unloaded), loadFilesMax) {
		use := s.unloaded[0]
		s.unloaded = s.unloaded[1:]
		err := s.open(use, func(_ disk.File, c *contents) error {
			s.add(use, c, now)
			return nil
		})
		if err != nil {
			s.unloaded, failed = append(s.unloaded, use), err
		}
	}
	return failed
}

// listOnce finds the files that earlier processes have released.
func (s *Sweeper) listOnce() error {
	if s.listed {
		return nil
	}
	names, err := s.store.fs.List(s.store.dir)
	if err != nil {
		return fmt.Errorf("list %s: %w", s.store.dir, err)
	}
	for _, name := range names {
		use, err := strconv.ParseUint(strings.TrimSuffix(name, fileSuffix), 16, 64)
		// The store has the files that this process has released. They come from takeFinal.
		if err == nil && name == releasedName(use) && !s.store.has(use) {
			s.unloaded = append(s.unloaded, use)
		}
	}
	s.listed = true
	return nil
}

// open calls fn with a released file and its contents. If the file is missing or its contents are
// damaged, nothing in it can be freed. Then open logs that and forgets the file, and returns nil.
func (s *Sweeper) open(use uint64, fn func(disk.File, *contents) error) error {
	name := s.store.path(releasedName(use))
	f, err := s.store.fs.Open(name)
	if err == nil {
		defer f.Close() // a hole that is lost is punched again after the next start
		var c *contents
		if c, err = readContents(f, use); err == nil {
			err = fn(f, c)
		}
	}
	if errors.Is(err, errContents) || errors.Is(err, fs.ErrNotExist) {
		s.log.Error("cannot free the space of a shared file; check the disk", "file", name, "error", err)
		s.forget(use)
		return nil
	}
	if err != nil {
		return fmt.Errorf("sweep %s: %w", name, err)
	}
	return nil
}

func (s *Sweeper) forget(use uint64) {
	if f := s.files[use]; f != nil {
		s.neededBytes.Add(-f.neededBytes)
		s.unneededBytes.Add(-f.unneededBytes)
		delete(s.files, use)
	}
}

// add registers a file. Its entries count as needed until their groups are checked.
func (s *Sweeper) add(use uint64, c *contents, now time.Time) {
	f := &file{use: use, needed: len(c.rows), neededBytes: c.end - c.start(0)}
	s.files[use] = f
	s.neededBytes.Add(f.neededBytes)
	for i, r := range c.rows {
		own := s.groups[r.Group]
		own.add(r, use)
		s.groups[r.Group] = own
		// A check syncs a directory. For an entry that the last check has covered, wait for Changed.
		if !s.needed[r.Group].covers(Range{r.Index, r.Index}) {
			s.later[r.Group], s.unchecked[r.Group] = true, true
		}
		if gap := rangeOfRow(i) - 1; r.AfterCopied || r.From-c.start(gap) > keptGapBytesMax {
			s.drop(f, c, gap, now)
		}
	}
	// The last gap may have entries, and what an earlier use has left.
	s.drop(f, c, c.ranges()-1, now)
	if f.needed == 0 {
		s.store.offer(use)
	}
}

// drop notes that range n of a file is not needed.
func (s *Sweeper) drop(f *file, c *contents, n int, now time.Time) {
	if f.unneeded.Bit(n) == 1 {
		return
	}
	f.unneeded.SetBit(&f.unneeded, n, 1)
	bytes := c.start(n+1) - c.start(n)
	f.neededBytes -= bytes
	f.unneededBytes += bytes
	s.unneededBytes.Add(bytes)
	s.neededBytes.Add(-bytes)
	if f.due.IsZero() {
		f.due, s.due = now.Add(FreeAfter), append(s.due, f)
	}
}

// dueGroups returns the groups to check now, sorted, so that equal runs make equal disk calls.
func (s *Sweeper) dueGroups(now time.Time, u Urgency) []record.PartitionID {
	var ids []record.PartitionID
	for _, id := range s.store.takeChanged() {
		if s.groups[id] != nil {
			s.changed[id] = true
		}
	}
	if now.Sub(s.checkedLater).Abs() >= laterEvery {
		s.checkedLater, ids = now, slices.AppendSeq(ids, maps.Keys(s.later))
		clear(s.later)
		clear(s.recent)
		clear(s.unchecked)
	} else if u > Paced {
		ids = slices.AppendSeq(ids, maps.Keys(s.unchecked))
		clear(s.unchecked)
	}
	for id := range s.changed {
		if u > Paced || !s.recent[id] {
			ids, s.recent[id] = append(ids, id), true
			delete(s.changed, id)
		}
	}
	if now.Sub(s.checkedAll).Abs() >= allEvery {
		s.checkedAll, ids = now, slices.AppendSeq(ids, maps.Keys(s.groups))
	}
	ids = slices.DeleteFunc(ids, func(id record.PartitionID) bool { return s.groups[id] == nil })
	slices.SortFunc(ids, record.PartitionID.Compare)
	return slices.Compact(ids)
}

// check finds the entries that their groups do not need any more.
func (s *Sweeper) check(ctx context.Context, now time.Time, needs ReferencesFunc, u Urgency) (failed error) {
	// Step 1: ask each group, and collect the files in which it may have unneeded entries.
	checked, uses := map[record.PartitionID]ReferencedRanges{}, map[uint64]bool{}
	for _, id := range s.dueGroups(now, u) {
		needed, err := needs(id)
		if err != nil {
			if s.later[id] = true; !errors.Is(err, ErrUndecided) {
				failed = fmt.Errorf("find the segments of %s: %w", id, err)
			}
			continue
		}
		checked[id] = needed
		for _, r := range s.groups[id] {
			for use := r.firstUse; use <= r.lastUse && !needed.covers(r.Range); use++ {
				if f := s.files[use]; f != nil && f.needed > 0 {
					uses[use] = true
				}
			}
		}
	}
	// Step 2: read each of these files once, for all groups.
	var unread error
	for _, use := range slices.Sorted(maps.Keys(uses)) {
		err := ctx.Err()
		if err == nil {
			err = s.open(use, func(_ disk.File, c *contents) error {
				s.dropRows(s.files[use], c, checked, now)
				return nil
			})
		}
		if err != nil {
			unread = err
		}
	}
	// Step 3: forget what was dropped. If a file was not read, the runs must lead to it again.
	for id, needed := range checked {
		if s.needed[id] = needed; unread != nil {
			s.later[id] = true
		} else if s.groups[id] = s.groups[id].trim(needed); len(s.groups[id]) == 0 {
			delete(s.groups, id)
			delete(s.needed, id)
		}
	}
	return errors.Join(failed, unread)
}

// dropRows drops the rows of a file that the checked groups do not need, with the gaps around them.
func (s *Sweeper) dropRows(f *file, c *contents, checked map[record.PartitionID]ReferencedRanges, now time.Time) {
	for i, r := range c.rows {
		n := rangeOfRow(i)
		needed, ok := checked[r.Group]
		if !ok || f.unneeded.Bit(n) == 1 || needed.covers(Range{r.Index, r.Index}) {
			continue
		}
		f.needed--
		for _, n := range [...]int{n - 1, n, n + 1} {
			s.drop(f, c, n, now)
		}
		if s.Fault.FreeNeighbor && i+1 < len(c.rows) {
			s.drop(f, c, rangeOfRow(i+1), now)
		}
	}
	if f.needed == 0 {
		s.store.offer(f.use)
	}
}

// free frees space that is due, the oldest first.
func (s *Sweeper) free(ctx context.Context, now time.Time, hurry bool) (failed error) {
	left := max(freeBytesMin, s.unneededBytes.Load()/freeSteps)
	if hurry {
		left = s.unneededBytes.Load() + 1
	}
	for range len(s.due) {
		f := s.due[0]
		// A time far ahead means that the clock was set back.
		if wait := f.due.Sub(now); left <= 0 || ctx.Err() != nil || !hurry && wait > 0 && wait <= FreeAfter {
			break
		}
		var err error
		switch {
		case s.files[f.use] == nil: // it has become unreadable
		case f.needed == 0:
			err = s.remove(f, &left)
		default:
			err = s.open(f.use, func(handle disk.File, c *contents) error { return s.punch(f, handle, c, &left) })
		}
		switch {
		case err != nil:
			// Let the other files go first.
			f.due, s.due, failed = now.Add(FreeAfter), append(s.due[1:], f), err
		case s.files[f.use] == nil || f.unneededBytes == 0:
			f.due, s.due = time.Time{}, s.due[1:]
		}
	}
	return failed
}

// remove removes a file that nothing needs, unless the journal has taken it. It subtracts the freed
// bytes from left.
func (s *Sweeper) remove(f *file, left *int64) error {
	if s.store.withdraw(f.use) {
		name := s.store.path(releasedName(f.use))
		if err := s.store.fs.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			s.store.offer(f.use)
			return fmt.Errorf("remove %s: %w", name, err)
		}
		*left -= f.unneededBytes
	}
	s.forget(f.use)
	return nil
}

// punch frees unneeded ranges of a file, with one hole for adjacent ones. It subtracts their bytes
// from left, and stops when nothing is left.
func (s *Sweeper) punch(f *file, handle disk.File, c *contents, left *int64) error {
	waits := func(n int) bool { return f.unneeded.Bit(n) == 1 && f.freed.Bit(n) == 0 }
	for n := 0; n < c.ranges() && *left > 0; {
		end := n
		for waits(end) && c.start(end)-c.start(n) < *left {
			end++
		}
		if bytes := c.start(end) - c.start(n); bytes > 0 {
			if err := handle.Punch(c.start(n), bytes); err != nil {
				return err
			}
			f.unneededBytes -= bytes
			s.unneededBytes.Add(-bytes)
			*left -= bytes
		}
		for i := n; i < end; i++ {
			f.freed.SetBit(&f.freed, i, 1)
		}
		n = max(end, n+1)
	}
	return nil
}
