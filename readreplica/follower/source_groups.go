package follower

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
	"tidewater/internal/logio"
	"tidewater/internal/observe/problem"
	"tidewater/internal/record"
	"tidewater/readreplica"
)

// Every broker reads the source's __consumer_offsets, which clients do not see. The coordinator of
// a group answers from it where the group has no offset on the replica.
//
// An offset above the end of its log would reset the consumer. So offsets are lowered to the ends
// of the logs. With several brokers, the leader of a partition may have read less of the bucket
// than the coordinator. The coordinator therefore uses offsets and ends as they were rangeMargin
// ago, and a leader that is further behind lets the consumer wait (Log.Read).

const (
	// sourceProgressEvery is the shortest time between two sights that wait for rangeMargin.
	sourceProgressEvery = time.Second
	// offsetsReadBytes is the size of one read of the source's __consumer_offsets.
	offsetsReadBytes = 1 << 20
)

// sourceProgress is how far this broker had read the source at one time. It does not change.
type sourceProgress struct {
	at          time.Time
	incarnation uint32
	offsets     readreplica.Topic                    // zero if the source has no groups
	logs        map[record.PartitionID]logio.Offsets // without those that could not be read yet
	behind      map[int32]bool                       // partitions of offsets of which the bucket may have more
}

// offsetsLog is one partition of the source's __consumer_offsets.
type offsetsLog struct {
	table   *group.ForeignOffsets
	next    record.Offset
	skipped bool // the log start has passed next, and table may have deleted offsets
	loaded  bool // step writes it under sourceGroups.mu
}

// sourceGroups has the committed offsets of the source's groups.
type sourceGroups struct {
	source followedSource
	view   func() *cluster.View // of this cluster
	theirs func() *cluster.View // of the source
	keeps  func(topic string) bool
	room   group.ForeignBudget

	mu     sync.Mutex        // guards what follows
	sights []*sourceProgress // the first one is in use, the others are too new
	newest *sourceProgress   // the last one that see got
	read   *sourceProgress   // the one that logs follow; nil before the first
	logs   []*offsetsLog
	err    error // of the last step
}

// see adds a sight, which is used after the time wait. The first one of an incarnation is used at
// once.
func (s *sourceGroups) see(next *sourceProgress, wait time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.newest = next
	if n := len(s.sights); n == 0 || wait == 0 || s.sights[0].incarnation != next.incarnation {
		s.sights = []*sourceProgress{next}
	} else if next.at.Sub(s.sights[n-1].at) >= sourceProgressEvery {
		s.sights = append(s.sights, next)
	}
	for len(s.sights) > 1 && next.at.Sub(s.sights[1].at) >= wait {
		s.sights = slices.Delete(s.sights, 0, 1)
	}
}

// step reads the source's offsets up to the sight that is in use. It has one caller.
func (s *sourceGroups) step(ctx context.Context) error {
	s.mu.Lock()
	if len(s.sights) == 0 {
		s.mu.Unlock()
		return nil
	}
	to, newest := s.sights[0], s.newest
	if s.read == nil || s.read.incarnation != to.incarnation || s.read.offsets != to.offsets {
		for _, l := range s.logs {
			l.table.Close()
		}
		s.logs = nil
		s.room.Refused.Store(0)
		for range to.offsets.Partitions {
			table := group.NewForeignOffsets(&s.room, s.keeps)
			table.LostFrom = s.lostFrom
			s.logs = append(s.logs, &offsetsLog{table: table})
		}
	}
	s.read = to
	logs := s.logs
	s.mu.Unlock()

	var faults []error
	for n, l := range logs {
		id := record.PartitionID{Topic: to.offsets.ID, Partition: int32(n)}
		ends, known := to.logs[id]
		p := s.source.Partition(id)
		if !known || p == nil {
			faults = append(faults, fmt.Errorf("read %s-%d of the source: its manifest is not read yet", cluster.ConsumerOffsetsTopic, n))
			continue
		}
		// A busy source moves its log start more often than a sight gets old enough. So a log that must be
		// loaded is read to its newest end. That is safe, because sourceGroups.of lowers the offsets.
		behind := to.behind[int32(n)]
		if now, known := newest.logs[id]; known && (!l.loaded || l.next < now.LogStart) {
			ends, behind = now, newest.behind[int32(n)]
		}
		if l.next < ends.LogStart { // the offsets that still count come after the log start
			s.mu.Lock()
			l.loaded = false
			s.mu.Unlock()
		}
		// After these two errors, a later sight has the new log start or the new incarnation.
		switch err := l.follow(ctx, p, ends); {
		case err == nil:
			s.mu.Lock()
			l.loaded = l.loaded || !behind
			s.mu.Unlock()
		case !errors.Is(err, logio.ErrOffsetOutOfRange) && !errors.Is(err, logio.ErrClosed):
			faults = append(faults, fmt.Errorf("read %s-%d of the source: %w", cluster.ConsumerOffsetsTopic, n, err))
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = errors.Join(faults...)
	return s.err
}

// lostFrom is group.Config.LostFrom of the source.
func (s *sourceGroups) lostFrom(topic string, partition int32, epoch record.LeaderEpoch) (record.Offset, bool) {
	v := s.theirs()
	if t := v.TopicByName(topic); t != nil {
		if p := v.PartitionOf(record.PartitionID{Topic: t.ID, Partition: partition}); p != nil {
			return p.LostFrom(epoch)
		}
	}
	return 0, false
}

// logReader is what follow needs of a readreplica.Partition.
type logReader interface {
	Read(context.Context, logio.ReadRequest) (logio.ReadResult, error)
}

// follow reads the log up to the high watermark of ends.
func (l *offsetsLog) follow(ctx context.Context, log logReader, ends logio.Offsets) error {
	if l.next < ends.LogStart {
		l.table.Skip()
		l.next, l.skipped = ends.LogStart, true
	}
	var reader record.Reader
	for l.next < ends.HighWatermark {
		res, err := log.Read(ctx, logio.ReadRequest{Offset: l.next, BytesMax: offsetsReadBytes, MinOne: true, CurrentEpoch: -1})
		if err != nil {
			return err
		}
		from := l.next
		for b, err := range record.Batches(res.Batches...) {
			if err == nil && b.BaseOffset() >= ends.HighWatermark {
				break
			}
			if err == nil {
				err = l.table.Take(&reader, b)
			}
			if err != nil {
				return err
			}
			l.next = b.NextOffset()
		}
		if l.next <= from {
			return fmt.Errorf("no batch at offset %d, below the high watermark %d", from, ends.HighWatermark)
		}
	}
	if l.skipped {
		l.table.DropBefore(ends.LogStart)
		l.skipped = false
	}
	return nil
}

// of returns the offsets of a group in the topics that this cluster follows.
func (s *sourceGroups) of(name string, wanted group.WantedOffsets) group.InheritedOffsets {
	s.mu.Lock()
	read, log := s.read, (*offsetsLog)(nil)
	if len(s.logs) > 0 {
		log = s.logs[record.KeyedPartition(name, int32(len(s.logs)))]
	}
	waits := read == nil || log != nil && !log.loaded
	s.mu.Unlock()
	if waits || log == nil {
		return group.InheritedOffsets{Incomplete: waits}
	}
	offsets, complete := log.table.Of(name, wanted)
	out, v := group.InheritedOffsets{Incomplete: !complete}, s.view()
	for _, o := range offsets {
		t := v.TopicByName(o.Topic)
		if t == nil || !t.Followed() || int(o.Partition) >= len(t.Partitions) {
			continue
		}
		ends, known := read.logs[record.PartitionID{Topic: t.ID, Partition: o.Partition}]
		if !known {
			out.Incomplete = true
			continue
		}
		o.Offset = min(o.Offset, int64(ends.HighWatermark))
		out.Offsets = append(out.Offsets, o)
	}
	return out
}

// problems reports why groups may not get the source's offsets.
func (s *sourceGroups) problems() (list []problem.Problem) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		list = append(list, problem.Problem{
			Cause:  "groups without an offset on this read replica wait, or get an old one of the source: " + s.err.Error(),
			Remedy: "make the source's bucket reachable; if it is, run 'tidewater bucket check'",
		})
	}
	if s.room.Refused.Load() > 0 {
		list = append(list, problem.Problem{
			Cause: fmt.Sprintf("the offsets of the source's groups need more than %d MiB; some groups without an offset on this read replica wait",
				s.room.BytesMax>>20),
			Remedy: "restart this broker with more --memory, or with fewer topics in --replica-topics",
		})
	}
	return list
}

// sourceProgressOf returns how far the source is read, nil while its topics are not known. failed
// says that the last read of the bucket had an error.
func sourceProgressOf(source *readreplica.Cluster, failed bool) *sourceProgress {
	if failed && len(source.Topics()) == 0 {
		return nil
	}
	next := &sourceProgress{at: time.Now(), incarnation: source.Incarnation(), logs: map[record.PartitionID]logio.Offsets{}, behind: map[int32]bool{}}
	for _, t := range source.Topics() {
		if t.Name == cluster.ConsumerOffsetsTopic {
			next.offsets = t
		}
		for n := range t.Partitions {
			id := record.PartitionID{Topic: t.ID, Partition: n}
			p := source.Partition(id)
			if o, err := p.Offsets(); err == nil && p.Opened() {
				next.logs[id] = o
			}
			if t == next.offsets && !source.CaughtUp(id) {
				next.behind[n] = true
			}
		}
	}
	return next
}

// look adds a sight after a read of the bucket.
func (f *Follower) look(failed bool) {
	wait := rangeMargin
	if len(f.cfg.Controller.View().Brokers()) <= 1 {
		wait = 0
	}
	if next := sourceProgressOf(f.source, failed); next != nil {
		f.groups.see(next, wait)
	}
}

// FollowGroups reads what the source's groups have committed since the last call.
func (f *Follower) FollowGroups(ctx context.Context) error { return f.groups.step(ctx) }

// Inherited implements group.Config.Inherited.
func (f *Follower) Inherited(name string, wanted group.WantedOffsets) group.InheritedOffsets {
	return f.groups.of(name, wanted)
}
