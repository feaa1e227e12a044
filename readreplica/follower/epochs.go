package follower

import (
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/internal/record"
	"tidewater/readreplica"
)

// Clients see the source's leader epochs. But they ignore an epoch that is lower than one they
// know, and they check their position only when the epoch rises. A restored cluster that has not
// started has no epoch of its own yet, so its logs may end in an epoch that the replica has shown.
// The replica then shows a raised epoch, until the source's epochs pass it:
//
//	incarnation   1   2            3
//	source        1   1002  1003   1002  1003 …  1600
//	shown         1   1002  1003   1503  1503 …  1600
//
// The last three digits of a raised epoch are 500 plus the incarnation. So all brokers choose the
// same one, and after a restart a broker recognizes it and does not raise it again.

const (
	// raiseStep is the most by which an epoch is raised. It is not above the gap that a restore leaves
	// between epochs, so the restored cluster's first epoch is higher again.
	raiseStep = 1000
	// ambiguousFor is how long after a raise a consumer's epoch may stand for records of either
	// incarnation. Consumers that run check their position within seconds.
	ambiguousFor = 5 * time.Minute
)

// raised returns the lowest epoch from the given one on that marks a raise in an incarnation.
func raised(from record.LeaderEpoch, incarnation uint32) record.LeaderEpoch {
	mark := record.LeaderEpoch(raiseStep/2 + incarnation%(raiseStep/2))
	return from + (mark-from%raiseStep+raiseStep)%raiseStep
}

// epochs decides which leader epochs a broker shows.
type epochs struct {
	source followedSource
	// stored returns the epoch of a partition in the replica's controller, which never goes back.
	stored  func(record.PartitionID) record.LeaderEpoch
	now     func() time.Time
	lineage atomic.Pointer[lineage] // not nil once the source has a partition

	mu  sync.Mutex
	all map[record.PartitionID]*epochState
}

// epochState is what epochs remembers of one partition.
type epochState struct {
	log     *readreplica.Partition // a new incarnation has a new one
	highest record.LeaderEpoch     // that was shown
	floor   record.LeaderEpoch     // the raised epoch; 0 without a raise
	raised  time.Time              // when this broker chose it
	// switched is since when the new log has no epoch above highest. behind is since when the
	// controller has a higher one than this broker shows. Both are zero otherwise.
	switched, behind time.Time
}

// epoch is the answer of epochs.of.
type epoch struct {
	source, shown record.LeaderEpoch
	// undecided: the log is new and has not been read to its end. Clients must wait.
	undecided bool
	// ambiguous: any older epoch that a client names may be one of the previous incarnation.
	ambiguous bool
}

// of returns the epochs of a partition. p is its log, and may be nil.
func (e *epochs) of(id record.PartitionID, p *readreplica.Partition) epoch {
	if p == nil {
		return epoch{}
	}
	if _, err := p.Offsets(); err != nil {
		return epoch{undecided: true} // the caller has the log of the previous incarnation
	}
	now, source, stored := e.now(), epochOf(p), e.stored(id)
	read := now.Add(-e.source.Lag(id)) // the broker has all that the bucket had then
	e.mu.Lock()
	defer e.mu.Unlock()
	s := e.all[id]
	switch {
	case s == nil:
		s = &epochState{log: p}
		e.all[id] = s
	case s.log != p:
		*s = epochState{log: p, highest: s.highest, switched: now}
	}
	raise := func(above record.LeaderEpoch) {
		s.floor, s.raised = raised(above+1, e.lineage.Load().incarnation), now
	}
	if !s.switched.IsZero() && source <= s.highest {
		// A higher epoch may still come with the manifest or the tail objects.
		if read.Before(s.switched) {
			return epoch{source: source, shown: s.highest, undecided: true}
		}
		raise(s.highest)
	}
	s.switched = time.Time{}
	// The controller is ahead for a moment when another broker has read more of the bucket. If it stays
	// ahead, the source went back while this broker was down.
	switch {
	case stored <= max(source, s.floor):
		s.behind = time.Time{}
	case stored == raised(stored, e.lineage.Load().incarnation) && p.Opened():
		s.floor = stored
	case s.behind.IsZero():
		s.behind = now
	case read.Sub(s.behind) >= rangeMargin:
		raise(stored)
	}
	s.highest = max(s.highest, source, s.floor)
	return epoch{source: source, shown: max(source, s.floor), ambiguous: source < s.floor && now.Sub(s.raised) < ambiguousFor}
}

// keep forgets the partitions that the replica no longer follows.
func (e *epochs) keep(followed func(record.PartitionID) bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	maps.DeleteFunc(e.all, func(id record.PartitionID, _ *epochState) bool { return !followed(id) })
}
