package replicas

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"tidewater/broker/log/partition"
	"tidewater/broker/log/shared"
	"tidewater/internal/loop"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
)

const (
	// freeEvery is how often the loop checks the free space. freeTimeout limits one round, which
	// asks the bucket for each segment whether it has it.
	freeEvery   = 2 * spaceEvery
	freeTimeout = time.Minute
	// freeRetryAfter is the pause after a round that failed, so that the bucket is not asked in
	// vain several times a second. freeLogEvery is the pause between two lines about removed
	// segments.
	freeRetryAfter = time.Second
	freeLogEvery   = 10 * time.Minute
)

// FreeSpace frees local disk space while a data directory runs short of it: first chunks of
// the bucket's cache, then segments that the bucket has. By default tiered topics keep
// everything on disk for fast reads (local.retention.ms=-2), but that must not stop producers.
// It has its own loop because it waits for the bucket.
func (ps *Set) FreeSpace(ctx context.Context) error {
	return loop.Every(ctx, freeEvery, func() {
		for _, d := range ps.dirs.all {
			if d.space.lacks() > 0 && time.Since(d.freeFailed) >= freeRetryAfter {
				ps.freeIn(ctx, d)
			}
		}
	})
}

// freeIn is one round of FreeSpace in a directory.
func (ps *Set) freeIn(ctx context.Context, d *Dir) {
	// Count what the last round has left in shared files. The loop of the sweeps logs their errors.
	_ = sharedFiles{ps, d}.sweep(ctx, shared.Exact)
	d.look(time.Now()) // the last look may be from before the last round
	need := ps.freeCache(d, d.space.lacks())
	if need <= 0 {
		return
	}
	round, stop := context.WithTimeout(ctx, freeTimeout)
	defer stop()
	freed, err := ps.FreeSegments(round, d, need)
	d.space.freed.Add(freed)
	now := time.Now()
	if freed > 0 && now.Sub(d.freedLogged) >= freeLogEvery {
		d.freedLogged = now
		ps.cfg.Log.Info("disk space is low; removed local segments that are in the bucket", "dir", d.Path, "bytes", freed, "bytes_since_start", d.Freed())
	}
	if err != nil {
		d.freeFailed = now
	}
	if d.freeing.Worth(err, now) && err != nil && ctx.Err() == nil {
		ps.cfg.Log.Warn("disk space is low, but removing local segments failed; retrying", "dir", d.Path, "error", err)
	}
}

// freeCache frees up to need bytes of the bucket's cache, and returns how many are still needed.
func (ps *Set) freeCache(d *Dir, need int64) int64 {
	if d == ps.dirs.all[0] && need > 0 { // the cache is in the first directory
		need -= ps.cfg.Bucket.FreeCache(need)
	}
	return need
}

// evictableSegment is a segment that can be removed from the disk, since the bucket has it.
type evictableSegment struct {
	of *Replica
	partition.EvictableSegment
	// unread: a table has yet to read its records from this replica.
	unread bool
	gain   int64 // set by sortLargestFirst
}

// FreeSegments removes segments that the bucket has, the oldest first whichever topic they
// belong to, until need bytes are free. Segments that a table has yet to read go last: the table
// then reads them from the bucket, which is slower. Below SpareBytes, the largest go first.
func (ps *Set) FreeSegments(ctx context.Context, d *Dir, need int64) (freed int64, err error) {
	return d.space.freeInTime(ctx, ps.sparesIn(d), need, func(s evictableSegment, tries int) (int64, error) {
		n, err := s.free(ctx, tries)
		if err != nil && !unanswered(err) {
			d.checks.revoke(s.of.ID())
		}
		return n, err
	})
}

// freeFunc is evictableSegment.free, without the context.
type freeFunc func(s evictableSegment, tries int) (freed int64, err error)

// freeInTime is freeOldest for a disk that may fill meanwhile. Each segment costs a request to the
// bucket, and users choose their sizes and timestamps. So the oldest ones may free too little.
func (s *diskSpace) freeInTime(ctx context.Context, spares []evictableSegment, need int64, free freeFunc) (int64, error) {
	began, total := s.available()
	tries := busyTries
	if began < SpareBytes(total) {
		tries = 1
		sortLargestFirst(spares)
	}
	// The round ends when the disk has shrunk further. The next one lists the segments again.
	round, end := context.WithCancel(ctx)
	defer end()
	return freeOldest(round, spares, need, func(spare evictableSegment) (int64, error) {
		n, err := free(spare, tries)
		if available, _ := s.available(); began-available > TightBytes(total)/10 {
			end()
		}
		return n, err
	})
}

// sortLargestFirst orders segments by the bytes that each request to the bucket frees. It ignores
// tables. A partition gives up its segments from the front, so they keep their order.
func sortLargestFirst(spares []evictableSegment) {
	const lookAhead = 16 // so that a few small segments do not hide large ones
	byReplica := map[*Replica][]*evictableSegment{}
	for i, s := range spares {
		byReplica[s.of] = append(byReplica[s.of], &spares[i])
	}
	for _, own := range byReplica {
		gain := int64(math.MaxInt64)
		for i, s := range own {
			next, bytes := own[i:min(i+lookAhead, len(own))], int64(0)
			for _, n := range next {
				bytes += n.Bytes
			}
			gain = min(gain, bytes/int64(len(next)))
			s.gain = gain
		}
	}
	slices.SortStableFunc(spares, func(x, y evictableSegment) int { return cmp.Compare(y.gain, x.gain) })
}

// NextToFree returns the replica whose segment is the first of sparesIn, nil if there is none.
func (ps *Set) NextToFree(d *Dir) *Replica {
	if spares := ps.sparesIn(d); len(spares) > 0 {
		return spares[0].of
	}
	return nil
}

// sparesIn returns the segments of a directory that may be removed, in their usual order.
func (ps *Set) sparesIn(d *Dir) []evictableSegment {
	var spares []evictableSegment
	for _, h := range ps.In(d) {
		own := h.Spares()
		if len(own) == 0 {
			continue
		}
		newest := int64(0)
		tableEnd, read := ps.tableEndIn(h)
		for _, s := range own {
			// A partition gives up its segments from the front, so none is older than the one
			// before.
			newest = max(newest, s.Newest)
			s.Newest = newest
			spares = append(spares, evictableSegment{of: h, EvictableSegment: s, unread: read && s.Next > tableEnd})
		}
	}
	slices.SortStableFunc(spares, compareSpares)
	return spares
}

// A partition whose segments another step uses is tried busyTries times, busyPause apart. Then
// younger segments go first.
const busyTries, busyPause = 4, 20 * time.Millisecond

// free removes the segment, and returns how many bytes that has freed.
func (s evictableSegment) free(ctx context.Context, tries int) (int64, error) {
	for try := 1; ; try++ {
		n, err := s.of.FreeBefore(ctx, s.Next)
		if n > 0 || err != nil || try == tries {
			return n, err
		}
		if err := loop.Sleep(ctx, busyPause); err != nil {
			return 0, err
		}
	}
}

// compareSpares orders segments as they are removed.
func compareSpares(x, y evictableSegment) int {
	switch {
	case x.unread == y.unread:
		return cmp.Compare(x.Newest, y.Newest)
	case x.unread:
		return 1
	}
	return -1
}

// tableEndIn returns the offset from which a table will read this replica, and false if none does.
// A table reads from the broker that writes it, which leads partition 0, or from a partition's
// leader.
func (ps *Set) tableEndIn(h *Replica) (record.Offset, bool) {
	writer, _ := ps.Leader(record.PartitionID{Topic: h.ID().Topic})
	if ps.cfg.Pin == nil || writer != ps.cfg.Node && !h.Leadership().Leading {
		return 0, false
	}
	return ps.cfg.Pin(h.ID())
}

// freeErrorsMax limits the errors that one round reports.
const freeErrorsMax = 5

// freeOldest calls free for each segment in turn until need bytes are free. If the bucket does not
// answer, the round ends: the next partition would only wait for it as well.
func freeOldest(ctx context.Context, spares []evictableSegment, need int64, free func(evictableSegment) (int64, error)) (freed int64, err error) {
	kept := map[*Replica]bool{} // partitions that must keep the rest
	var errs []error
	for _, s := range spares {
		if freed >= need || ctx.Err() != nil {
			break
		}
		if kept[s.of] {
			continue
		}
		n, err := free(s)
		freed += n
		if errors.Is(err, objstore.ErrUnavailable) {
			return freed, err
		}
		if err != nil || n == 0 {
			kept[s.of] = true
			if len(errs) < freeErrorsMax {
				errs = append(errs, err)
			}
		}
	}
	return freed, errors.Join(errs...)
}
