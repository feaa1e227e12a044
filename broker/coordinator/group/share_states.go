package group

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/broker/coordinator/share"
	"tidewater/internal/record"
)

// TakeShare takes a share-partition over for the leader of its partition. The leader before can no
// longer save anything. It calls done once: with the state when that is committed, or with Kafka's
// code.
func (c *Coordinator) TakeShare(k share.Key, epoch record.LeaderEpoch, done func(*share.State, int16)) {
	now := c.cfg.Now()
	c.withGroupQuota(k.Group, func(core *core) { core.takeShare(now, k, epoch, done) })
}

// SaveShare stores the state of a share-partition. It calls done once, with 0 when the state is
// committed.
func (c *Coordinator) SaveShare(k share.Key, s *share.State, done func(int16)) {
	now := c.cfg.Now()
	c.withGroupQuota(k.Group, func(core *core) { core.saveShare(now, k, s, done) })
}

// sharing returns a share group, or the code for the caller.
func (c *core) sharing(id string) (*shareGroup, int16) {
	if code := c.blocked(id); code != 0 {
		return nil, code
	}
	g := c.groups[id]
	if g == nil || g.shares() == nil || g.state == dead {
		return nil, kerr.GroupIDNotFound.Code
	}
	return g.shares(), 0
}

func (c *core) takeShare(now time.Time, k share.Key, epoch record.LeaderEpoch, done func(*share.State, int16)) {
	s, code := c.sharing(k.Group)
	if code != 0 {
		c.tell(func() { done(nil, code) })
		return
	}
	r := ref{k.Topic, k.Partition}
	if s.kept[r] == nil && !s.stateFits(r, &share.State{}) {
		c.tell(func() { done(nil, errBudgetExceeded.code) })
		return
	}
	kept := s.stateOf(r, now)
	if epoch < kept.LeaderEpoch {
		c.tell(func() { done(nil, kerr.FencedLeaderEpoch.Code) })
		return
	}
	// The state may be above the end of the log, or this broker of a read replica has yet to learn
	// what the leader knows of the source. The caller tries again.
	name, _ := c.cfg.topicName(k.Topic)
	if log, followed := c.cfg.followed(topicPartition{name, k.Partition}); s.past[r] || followed && log.Epoch < epoch {
		c.tell(func() { done(nil, kerr.CoordinatorLoadInProgress.Code) })
		return
	}
	next := *kept
	if end, lost := c.cfg.LostFrom(name, k.Partition, kept.LeaderEpoch); lost {
		next.Lower(end) // other records have the offsets of those that the group has finished
	}
	next.Epoch, next.LeaderEpoch, next.Snapshot, next.Written = next.Epoch+1, epoch, 0, now.UnixMilli()
	s.keep(now, r, &next, func(code int16) {
		if code != 0 {
			done(nil, code)
			return
		}
		done(&next, 0)
	})
}

func (c *core) saveShare(now time.Time, k share.Key, state *share.State, done func(int16)) {
	s, code := c.sharing(k.Group)
	if code != 0 {
		c.tell(func() { done(code) })
		return
	}
	r := ref{k.Topic, k.Partition}
	switch kept := s.kept[r]; {
	case kept == nil, kept.Epoch != state.Epoch, state.Snapshot-kept.Snapshot < 0: // the counter wraps
		c.tell(func() { done(kerr.FencedStateEpoch.Code) })
	case state.Snapshot == kept.Snapshot: // a repeated request, because the answer came too late
		c.persist(s.g, now, func(_ time.Time, code int16) { c.tell(func() { done(code) }) })
	case !s.stateFits(r, state):
		c.tell(func() { done(errBudgetExceeded.code) })
	default:
		next := *state
		next.Created, next.Written = kept.Created, now.UnixMilli()
		s.keep(now, r, &next, done)
	}
}

// shareBatchBytes is about the memory of a share.Batch. The first shareBatchesFree of a state do
// not count, so that ordinary groups go on when memory is used up.
const shareBatchBytes, shareBatchesFree = 32, 8

// shareStateSize returns what a state counts, 0 for nil. It includes the group's id: all states of
// a group can be written at once, and the record of each has a copy.
func shareStateSize(groupID string, state *share.State) int64 {
	if state == nil {
		return 0
	}
	return int64(shareStateBytes + len(groupID) + shareBatchBytes*max(len(state.Batches)-shareBatchesFree, 0))
}

func (s *shareGroup) stateGrowth(r ref, next *share.State) int64 {
	return shareStateSize(s.g.id, next) - shareStateSize(s.g.id, s.kept[r])
}

func (s *shareGroup) stateFits(r ref, next *share.State) bool {
	return s.c.memoryBudget.fits(s.g.itself.payer, s.stateGrowth(r, next))
}

// setState sets the state of a partition and counts it, whether or not it fits.
func (s *shareGroup) setState(r ref, next *share.State) {
	s.g.grow(s.stateGrowth(r, next))
	s.kept[r] = next
}

// keep replaces a state, and reports when the new one is committed. A state is never changed,
// because an answer may still refer to it.
func (s *shareGroup) keep(now time.Time, r ref, state *share.State, done func(int16)) {
	s.setState(r, state)
	s.g.touch(shareStateKey, stateName(r))
	s.c.persist(s.g, now, func(_ time.Time, code int16) { s.c.tell(func() { done(code) }) })
}

// lower is lowerOffsets for share groups. After a restore, leaders may have lower epochs than
// before, and take the partitions over again.
func (s *shareGroup) lower(now time.Time, end func(topic string, partition int32) (record.Offset, bool)) (none bool) {
	for r := range s.past { // each by itself: the order shows nowhere
		name, there := s.c.cfg.topicName(r.topic)
		if kept := s.kept[r]; there && kept != nil {
			next := *kept
			if last, known := end(name, r.partition); known {
				next.Lower(last)
			}
			next.Epoch, next.LeaderEpoch = next.Epoch+1, 0
			s.setState(r, &next)
			s.g.touch(shareStateKey, stateName(r))
		}
	}
	if len(s.past) > 0 {
		s.c.persist(s.g, now, func(_ time.Time, code int16) {
			if code == 0 {
				clear(s.past)
			}
		})
	}
	return len(s.past) == 0
}
