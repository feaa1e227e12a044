package replicas

import (
	"context"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/log/journal"
	"tidewater/internal/disk"
	"tidewater/internal/loop"
	"tidewater/internal/observe/problem"
	"tidewater/internal/record"
)

// Disk space of a data directory, and what happens as it runs out:
//
//	free          what happens
//	───────────   ─────────────────────────────────────────────────────────────────
//	below 15 %    chunks of the bucket's cache, then segments that the bucket has, are removed (free_space.go);
//	              if few of them are left, open segments are sealed and uploaded (seal_early.go)
//	below 12 %    large segments go first, and the key indexes of tables are deleted (broker/tables/keys.go);
//	              if the bucket does not answer, segments that it had at a recent check are removed (outage.go)
//	below 10 %    the broker reports the disk as nearly full, and slows producers (slow_producers.go)
//	below 6 %     the records of the largest users are refused (large_users.go), and links stop copying
//	below 2 %     the disk counts as full, as it does when a write found no space:
//	              other brokers lead its partitions (broker/cluster/space.go), and it takes no records (full_disk.go)
//
// On large disks the bounds are lower, since what matters is how long the space lasts. The
// steps that free space or refuse large users leave out what is owed (owed_space.go).
const (
	tightShare, tightBytesMax   = 0.15, 48 << 30
	spareShare, spareBytesMax   = 0.12, 38 << 30
	nearlyShare, nearlyBytesMax = 0.10, 32 << 30
	lastShare, lastBytesMax     = 0.06, 16 << 30
	fullShare, fullBytesMax     = 0.02, 2 << 30

	// spaceEvery is how often the free space is read. Fast producers write some tens of megabytes
	// in this time, which a small disk must have between two limits.
	spaceEvery = 100 * time.Millisecond
	// fullFor is how long a disk counts as full after a write found no space: partitions
	// write again at least once a second while records wait for it.
	fullFor = 3 * time.Second
	// steadyAfter is how long a disk must have had space before its partitions are led
	// there again.
	steadyAfter = time.Minute
)

// diskSpace is the disk space of a data directory, as last read. It is safe for concurrent use.
type diskSpace struct {
	mu          sync.Mutex
	free, total int64     // bytes; 0 and 0 before the first look
	fullAt      time.Time // when the disk was last seen full
	// journalFullSince is zero while the journal takes entries.
	journalFullSince time.Time
	overdraft        *overdraft // nil while the owed space is unused

	freed atomic.Int64 // bytes of local segments that were removed for want of space
	owed  atomic.Int64 // see owed_space.go
	last  atomic.Bool  // a disk with logins has a limit for each user

	copyPausedAt atomic.Int64 // Unix seconds; see pause_copies.go
}

// bound returns a share of the disk, at most bytesMax.
func (s *diskSpace) bound(share float64, bytesMax int64) int64 {
	return min(int64(share*float64(s.total)), bytesMax)
}

// TightBytes returns the free space below which a disk of total bytes runs short of space.
func TightBytes(total int64) int64 {
	s := diskSpace{total: total}
	return s.bound(tightShare, tightBytesMax)
}

// SpareBytes returns the free space below which the key indexes of tables are deleted.
func SpareBytes(total int64) int64 {
	s := diskSpace{total: total}
	return s.bound(spareShare, spareBytesMax)
}

// look stores what the file system reports. journalFull means that the journal refuses entries. It
// also does that when segments are written too slowly, so it counts only if a new journal file has
// no room.
func (s *diskSpace) look(now time.Time, free, total int64, journalFull bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.free, s.total = free, total
	if !journalFull {
		s.journalFullSince = time.Time{}
	} else if s.journalFullSince.IsZero() {
		s.journalFullSince = now
	}
	bound := s.bound(fullShare, fullBytesMax)
	if now.Sub(s.fullAt) < steadyAfter {
		bound *= 2 // a disk that hovers around the bound stays full
	}
	if free < bound || free <= 0 || journalFull && free < 2*journal.FileBytesDefault {
		s.fullAt = now
	}
}

// journalStuck reports whether the journal has refused entries for longer than after a burst.
func (s *diskSpace) journalStuck(now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.journalFullSince.IsZero() && now.Sub(s.journalFullSince) >= 10*time.Second
}

// refused records that a write has found no space.
func (s *diskSpace) refused(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fullAt = now
}

// state returns what the controller needs to know.
func (s *diskSpace) state(now time.Time) cluster.Space {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch ago := now.Sub(s.fullAt); {
	case ago < fullFor:
		return cluster.SpaceFull
	case ago < steadyAfter:
		return cluster.SpaceRegained
	}
	return cluster.SpaceEnough
}

// read returns the free and total bytes at the last look.
func (s *diskSpace) read() (free, total int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.free, s.total
}

// lacks returns how many bytes should be freed, 0 if none. That is a tenth of the limit more than
// needed: the disk of an endless topic stays at its limit, and each round lists all its segments.
func (s *diskSpace) lacks() int64 {
	free, total := s.available()
	if tight := TightBytes(total); free < tight {
		return tight + tight/10 - free
	}
	return 0
}

// problem describes a disk that is full or nearly full, and returns "" for others.
func (s *diskSpace) problem(now time.Time) string {
	full := s.state(now) == cluster.SpaceFull
	s.mu.Lock()
	defer s.mu.Unlock()
	left := fmt.Sprintf("%d of %d MiB are free", s.free>>20, s.total>>20)
	switch {
	case full:
		return "is full: " + left + "; produce to partitions led there fails, and other brokers take over those that have a replica with disk space"
	case s.free < s.bound(nearlyShare, nearlyBytesMax):
		return fmt.Sprintf("is nearly full: %s; producers of partitions led there are limited to %d KiB/s", left, producerLimit(s.free, s.total)>>10)
	}
	return ""
}

// watchSpace reads the free space of all data directories, and sets their limits for producers.
func (ps *Set) watchSpace(ctx context.Context) error {
	ds := ps.dirs
	return loop.Every(ctx, spaceEvery, func() {
		braking, brokers := false, len(ps.view().Brokers())
		for _, d := range ds.all {
			// The look comes first, so that segments do not take what the reserve releases.
			now, unwritten := time.Now(), ps.unwrittenIn(d)
			d.look(now)
			d.space.owe(ps.owedIn(d, unwritten+d.space.journalGrowth(d.Host.Stats().Capacity), brokers))
			d.budget.update(unwritten, d.budget.fitting(d.space.read()))
			d.budget.setUncommitted(d.Host.Stats().Uncommitted)
			if d.budget.logins.Load() {
				d.budget.limitBurst(burstBytes(d.space.available()))
			}
			if err := disk.AdjustReserve(d.Path); d.reserving.Worth(err, now) && err != nil {
				ds.cfg.Log.Warn("failed to adjust the reserve of disk space; retrying", "dir", d.Path, "error", err)
			}
			free, _ := d.space.read()
			d.growth.add(now, d.Freed()-free)
			limit := producerLimit(d.space.read())
			d.producerThrottle.limit.Store(limit)
			braking = braking || limit > 0
		}
		ds.braking.Store(braking)
	})
}

// LeastFree returns the available bytes of the data directory that has the fewest. With several
// users, the disks of other brokers count too: they have replicas of the coordinators' logs.
func (ds *Dirs) LeastFree() int64 {
	least := int64(math.MaxInt64)
	for _, d := range ds.all {
		if free, total := d.space.available(); total > 0 {
			least = min(least, free)
		}
	}
	if l := ds.largeUsers.Load(); l != nil {
		for _, d := range l.disks {
			if d.burst != nil {
				least = min(least, d.BurstBytes*spacePerByte)
			}
		}
	}
	return least
}

// HasRoom reports whether the disk can give the key indexes of tables more bytes. Segments that the
// bucket has make room for them first, and they make room before any user is slowed or refused.
func (d *Dir) HasRoom(bytes int64) bool {
	total := d.Total()
	return total > 0 && d.Free()-d.Owed()-bytes > SpareBytes(total)
}

// Full reports whether the disk is full. Other brokers then lead its partitions.
func (d *Dir) Full() bool { return d.space.state(time.Now()) == cluster.SpaceFull }

// ShortOfSpace reports whether the replica's disk needs its last space for records that cannot
// wait.
func (h *Replica) ShortOfSpace() bool {
	s := &h.on.space
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.free < s.bound(lastShare, lastBytesMax)
}

// Freed returns how many bytes of segments were removed because the disk ran short of space.
func (d *Dir) Freed() int64 { return d.space.freed.Load() }

// look reads a directory's free space. If the file system does not report it, the directory has
// enough space until a write fails.
func (d *Dir) look(now time.Time) {
	free, err := d.Disk.Free()
	total, terr := d.Disk.Total()
	if err != nil || terr != nil {
		free, total = math.MaxInt64, math.MaxInt64
	}
	// Space in shared files that nothing needs counts as free: it is freed at once when it is needed.
	if _, unneeded := d.sweeper.Bytes(); free < total {
		free = min(free+unneeded, total)
	}
	d.space.look(now, free, total, d.Host.Stats().Full)
	d.full.Store(d.space.state(now) == cluster.SpaceFull)
}

// Space returns on which disks the replicas of this broker have space, for the controller.
func (ds *Dirs) Space() cluster.DiskSpace {
	now := time.Now()
	// The controller's own replica is in the first directory.
	s := cluster.DiskSpace{Most: ds.all[0].space.state(now), Others: map[record.PartitionID]cluster.Space{}, UserLimits: ds.largeUsers.Load().report()}
	for _, d := range ds.all[1:] {
		if state := d.space.state(now); state != s.Most {
			for _, id := range ds.in(d) {
				s.Others[id] = state
			}
		}
	}
	return s
}

// Problems returns the data directories that are full or nearly full, or cannot free their space.
func (ds *Dirs) Problems(now time.Time) (out []problem.Problem) {
	for _, d := range ds.all {
		if err := d.sweepFailures.stuck(now); err != nil {
			out = append(out, problem.Problem{Cause: fmt.Sprintf("data directory %s cannot free the space of deleted records: %v", d.Path, err),
				Remedy: "check the disk, and that its file system can punch holes; or move its replicas to another disk"})
		}
		if now.Sub(time.Unix(d.space.copyPausedAt.Load(), 0)) < pauseShownFor {
			out = append(out, problem.Problem{Cause: fmt.Sprintf("replicas in data directory %s do not catch up, because its disk is nearly full", d.Path),
				Remedy: pausedCopyRemedy + ". Until then, their partitions have one copy less"})
		}
		if d.space.journalStuck(now) && !d.Full() {
			out = append(out, problem.Problem{Cause: fmt.Sprintf("the journal of data directory %s is full, so its partitions take no records", d.Path),
				Remedy: "start brokers that are down, repair offline replicas, and check the speed of the disk"})
		}
		if what := d.space.problem(now); what != "" {
			if lasts, fills := d.lasts(0); fills && !d.Full() {
				what += "; at the present rate it is full in " + roughly(lasts)
			}
			out = append(out, problem.Problem{Cause: fmt.Sprintf("the disk of data directory %s %s", d.Path, what),
				Remedy: "enlarge the disk or remove other files from it; or let uploads catch up, if tidewater_topic_upload_waiting_bytes is high; " +
					"or lower local.retention.bytes of tiered topics ('tidewater topic alter'), which leaves their records in the bucket; " +
					"or add a broker, which takes over some of the partitions; or give up records: delete a topic, or lower its retention.ms"})
		}
	}
	return append(out, ds.largeUsers.Load().problems()...)
}
