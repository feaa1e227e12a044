package replicas

import (
	"fmt"
	"time"

	"tidewater/broker/log/journal"
	"tidewater/broker/log/multiraft"
	"tidewater/internal/disk"
	"tidewater/internal/limit/memory"
	"tidewater/internal/logio"
)

// A broker cannot refuse all writes of a user: seals, markers, tombstones and renewals follow from
// what it has accepted before. It owes them space:
//
//	├───────── used ─────────┼───── owed ─────┼───── available ─────┤
//	                         ├──────────────── free ────────────────┤
//
// The largest user stops, and space is freed, by what is available. The owed space is an upper
// estimate that any user can raise. So only the free space makes a disk full. Other large users
// stop when they really take the owed space (overdraft).
// Nothing is owed without logins, because only users have limits.

const (
	// replicaOwedBytes is a folder, the seal of the active segment, and one more sealed segment. Idle
	// replicas count too, because one request can reach all of them.
	replicaOwedBytes = (1 + 3 + 5) * disk.BlockBytes
	// This much is owed for a user's default budget of audit events, and for an hour of its writes at
	// the lowest rates. A user has both on each broker, and any disk can have replicas of all these
	// logs. The sum is at most allFixedOwedShare of a disk.
	fixedOwedShare, fixedOwedBytesMax = 1.0 / 16, 64 << 20
	allFixedOwedShare                 = 1.0 / 4
	// The journal grows to about this size before it makes partitions release its old files.
	grownJournalShare, grownJournalBytes = 1.0 / 4, multiraft.PinnedBytesMaxDefault + journal.FileBytesDefault

	// Each chunk takes whole blocks. So in the last space, less than smallChunkBytes wait for
	// smallChunkAge. That is the longest timeout of a transaction.
	smallChunkBytes, smallChunkAge = 16 * disk.BlockBytes, 15 * time.Minute
	// trimsMax is how often clients can move a log's start in the last space, until it gets records.
	trimsMax = 16
)

// owedPerByte is the disk space that a byte in a pool of memory may still need.
var owedPerByte = map[memory.Pool]float64{
	memory.Producers: 1, memory.Aborts: 1, // a snapshot
	memory.GroupMembers: 1, memory.SharePartitions: 1, // a renewal
	memory.GroupOffsets: 1.25, // a renewal, and tombstones
	memory.Transactions: 4,    // a renewal, and markers
}

// owedIn returns the space that d owes. The pools count for each directory.
func (ps *Set) owedIn(d *Dir, unwritten int64, brokers int) int64 {
	if !d.budget.logins.Load() {
		return 0
	}
	replicas := int64(ps.dirs.Replicas(d))
	_, total := d.space.read()
	s := diskSpace{total: total}
	fixed := int64(max(brokers, 1)) * s.bound(fixedOwedShare, fixedOwedBytesMax)
	owed := unwritten + replicas*replicaOwedBytes + s.bound(allFixedOwedShare, fixed)
	for pool, factor := range owedPerByte {
		owed += int64(factor * float64(ps.cfg.Memory.Used(pool)))
	}
	return owed
}

// journalGrowth returns how much a journal of this capacity may still take. Even a refused user can
// cause that, because each flush begins a new block.
func (s *diskSpace) journalGrowth(capacity int64) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return max(s.bound(grownJournalShare, grownJournalBytes)-capacity, 0)
}

// owe stores the owed space. Call it after look.
func (s *diskSpace) owe(bytes int64) {
	s.owed.Store(bytes)
	s.last.Store(bytes > 0 && s.userLimit() > 0)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.free-bytes >= s.bound(fullShare, fullBytesMax) {
		s.overdraft = nil
	}
}

// Owed returns the free bytes that the directory keeps for writes that it cannot refuse.
func (d *Dir) Owed() int64 { return d.space.owed.Load() }

// available is read without the owed space.
func (s *diskSpace) available() (bytes, total int64) {
	free, total := s.read()
	return max(free-s.owed.Load(), 0), total
}

// userLimit returns how many bytes the largest user may have on the disk, 0 for no limit.
func (s *diskSpace) userLimit() int64 {
	free, total := s.read()
	limit := userLimit(free-s.owed.Load(), total)
	if limit == 0 {
		return 0
	}
	limit = max(limit, int64(largestUserShare*float64(total)))
	if byFree := userLimit(free, total); byFree > 0 {
		return min(limit, byFree)
	}
	return limit
}

// overdraft is a disk at the moment when only owed space kept it from being full.
type overdraft struct {
	free  int64
	users map[string]int64
}

// overdrawnBy reports whether a user who now has these bytes has taken too much of the owed space.
// The free space must confirm that, because a user also grows when another broker's counts arrive.
func (o *overdraft) overdrawnBy(user string, bytes, free int64) bool {
	const freeParts = 8
	return o != nil && min(bytes-o.users[user], o.free-free) > free/freeParts
}

// beginOverdraft returns the disk's overdraft, and begins one if that is due. owe ends it.
func (s *diskSpace) beginOverdraft(available int64, users map[string]int64) *overdraft {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.overdraft == nil && available < s.bound(fullShare, fullBytesMax) {
		s.overdraft = &overdraft{free: s.free, users: users}
	}
	return s.overdraft
}

// chunkAgeFor returns how long so many bytes of a partition wait for more before they are written.
func (s *diskSpace) chunkAgeFor(bytes int64) time.Duration {
	if bytes < smallChunkBytes && s.last.Load() {
		return smallChunkAge
	}
	return chunkAge
}

// checkTrim is partition.Config.CheckTrim. A refused user could otherwise add one entry to the log
// for each of its records.
func (h *Replica) checkTrim() error {
	if !h.on.space.last.Load() || h.trims.Add(1) <= trimsMax {
		return nil
	}
	return fmt.Errorf("%w: the disk is nearly full, and records were deleted %d times in a row: lower the topic's retention, or delete it",
		logio.ErrStorage, trimsMax)
}
