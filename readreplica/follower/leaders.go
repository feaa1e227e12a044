package follower

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/readreplica"
)

// Every broker of a read replica reads all followed partitions, so no election is needed: each
// broker computes the leaders from the brokers that it finds serving. Brokers that disagree for a
// moment send a client back and forth, but none of them returns a wrong record.

const (
	// LeadersEvery is the pause between two calls of Leaders.Update.
	LeadersEvery = 50 * time.Millisecond
	// epochMargin and rangeMargin are how far past the start of its lead a broker must have read the
	// bucket before it tells a client that the log ends below the client's position. A reader looks
	// for tail objects once a second, and for new tail series every five seconds. The shorter
	// margin is for the question that every consumer asks a new leader: a wrong answer repeats a
	// few records, and a wrong OFFSET_OUT_OF_RANGE resets the consumer.
	epochMargin = time.Second
	rangeMargin = 6 * time.Second
)

// Leaders divides the followed partitions among the brokers of a read replica.
type Leaders struct {
	node int32
	view func() *cluster.View
	// session returns the session of a broker that answers heartbeats.
	session func(node int32) (uint64, bool)
	source  followedSource
	now     func() time.Time
	epochs  epochs

	mu      sync.Mutex // guards what follows
	brokers brokerSet
	seen    *cluster.View               // of the last Update
	logs    map[record.PartitionID]*Log // led here, and used since this broker leads them
}

func newLeaders(node int32, view func() *cluster.View, source followedSource, now func() time.Time) *Leaders {
	stored := func(id record.PartitionID) record.LeaderEpoch {
		if p := view().PartitionOf(id); p != nil {
			return p.LeaderEpoch
		}
		return 0
	}
	return &Leaders{node: node, view: view, source: source, now: now, logs: map[record.PartitionID]*Log{},
		epochs: epochs{source: source, stored: stored, now: now, all: map[record.PartitionID]*epochState{}}}
}

// followedSource is what Leaders needs of a readreplica.Cluster.
type followedSource interface {
	Partition(record.PartitionID) *readreplica.Partition
	Lag(record.PartitionID) time.Duration
}

// brokerSet are the ids of all brokers, and of those that may lead. Both are sorted.
type brokerSet struct{ all, serving []int32 }

// leaderOf gives the partitions of a topic to all brokers in turn. Those of a broker that does not
// serve go to the others, and no other partition moves.
func (s *brokerSet) leaderOf(id record.PartitionID) int32 {
	turn := uint64(binary.BigEndian.Uint32(id.Topic[:])) + uint64(id.Partition)
	if node := s.all[turn%uint64(len(s.all))]; slices.Contains(s.serving, node) {
		return node
	}
	return s.serving[turn/uint64(len(s.all))%uint64(len(s.serving))]
}

// Update checks which brokers serve.
func (l *Leaders) Update() {
	v := l.view()
	var next brokerSet
	var leaving []int32
	for _, b := range v.Brokers() {
		next.all = append(next.all, b.ID)
		// A broker registers its session when it has read the source and listens for clients.
		switch session, up := l.session(b.ID); {
		case !up || session != b.Session || len(b.Listeners) == 0:
		case b.Maintenance || b.Draining:
			leaving = append(leaving, b.ID)
		default:
			next.serving = append(next.serving, b.ID)
		}
	}
	if len(next.serving) == 0 {
		next.serving = leaving
	}
	if len(next.serving) == 0 {
		next = brokerSet{all: []int32{l.node}, serving: []int32{l.node}}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if v == l.seen && slices.Equal(next.serving, l.brokers.serving) {
		return
	}
	l.brokers, l.seen = next, v
	l.epochs.keep(func(id record.PartitionID) bool { return v.PartitionOf(id) != nil })
	maps.DeleteFunc(l.logs, func(id record.PartitionID, _ *Log) bool {
		return v.PartitionOf(id) == nil || next.leaderOf(id) != l.node
	})
}

// Of returns the leader of a partition and its leader epoch (epochs.go). ok is false unless the
// partition is followed.
func (l *Leaders) Of(id record.PartitionID) (node int32, epoch record.LeaderEpoch, ok bool) {
	v := l.view()
	p := v.PartitionOf(id)
	if p == nil || !v.Topic(id.Topic).Followed() {
		return cluster.NoLeader, -1, false
	}
	if p.Leader == cluster.NoLeader { // no broker has read the partition yet
		return cluster.NoLeader, p.LeaderEpoch, true
	}
	// Without a majority of the brokers, the controller learns no new epochs.
	epoch = max(p.LeaderEpoch, l.epochs.of(id, l.source.Partition(id)).shown)
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.brokers.leaderOf(id), epoch, true
}

// Log returns a followed partition for a client. It fails with logio.ErrNotLeader if another broker
// leads it.
func (l *Leaders) Log(id record.PartitionID, p *readreplica.Partition) (*Log, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if leader := l.brokers.leaderOf(id); leader != l.node {
		return nil, fmt.Errorf("%w: broker %d serves %s", logio.ErrNotLeader, leader, id)
	}
	log := l.logs[id]
	if log == nil || log.Partition != p {
		log = &Log{Partition: p, leaders: l, id: id, since: l.now(), alone: len(l.seen.Brokers()) <= 1}
		l.logs[id] = log
	}
	return log, nil
}

// Log is a followed partition while this broker leads it. The leader before may have read further
// in the bucket, so a client may be ahead of this broker. That client must wait, and must not be
// told that its records do not exist.
//
// Each lead has its own Log, by which share groups notice that they have to load their state again.
type Log struct {
	*readreplica.Partition
	leaders *Leaders
	id      record.PartitionID
	since   time.Time // when a client first used it
	alone   bool      // there was no other broker then
}

// current returns an error until this broker has read what the bucket had at margin after since.
func (g *Log) current(margin time.Duration) error {
	if g.alone || g.leaders.now().Sub(g.since)-g.leaders.source.Lag(g.id) >= margin {
		return nil
	}
	return fmt.Errorf("%w: this broker has just begun to serve %s, and reads its newest records from the bucket", logio.ErrNotAvailable, g.id)
}

// epoch returns the epochs of the log, and an error while clients must wait for them.
func (g *Log) epoch() (epoch, error) {
	e := g.leaders.epochs.of(g.id, g.Partition)
	if e.undecided {
		return e, fmt.Errorf("%w: the source was restored, and this broker reads the new log of %s from the bucket", logio.ErrNotAvailable, g.id)
	}
	return e, nil
}

// Offsets implements kafka.Partition.
func (g *Log) Offsets() (logio.Offsets, error) {
	e, undecided := g.epoch()
	o, err := g.Partition.Offsets()
	o.Epoch = max(o.Epoch, e.shown)
	return o, cmp.Or(err, undecided)
}

// Read implements kafka.Partition.
func (g *Log) Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	o, err := g.Offsets()
	switch {
	case err != nil:
		return logio.ReadResult{Offsets: o}, err
	case r.CurrentEpoch >= 0 && r.CurrentEpoch < o.Epoch:
		return logio.ReadResult{Offsets: o}, fmt.Errorf("%w: client says %d, partition is at %d", logio.ErrFencedEpoch, r.CurrentEpoch, o.Epoch)
	case r.CurrentEpoch == o.Epoch:
		r.CurrentEpoch = -1 // the source's epoch may be lower
	}
	res, err := g.Partition.Read(ctx, r)
	res.Offsets.Epoch = max(res.Offsets.Epoch, o.Epoch)
	if errors.Is(err, logio.ErrOffsetOutOfRange) && r.Offset > res.Offsets.HighWatermark {
		if behind := g.current(rangeMargin); behind != nil {
			return res, behind
		}
		// The client may have its offset from a coordinator that has read further (source_groups.go).
		if lag := g.leaders.source.Lag(g.id); !g.alone && lag >= rangeMargin {
			return res, fmt.Errorf("%w: this broker is %s behind the source in %s", logio.ErrNotAvailable, lag.Round(time.Second), g.id)
		}
	}
	return res, err
}

// EpochEnd implements kafka.Partition.
func (g *Log) EpochEnd(epoch record.LeaderEpoch) (logio.EpochEnd, error) {
	e, err := g.epoch()
	if err == nil && epoch >= e.source {
		err = g.current(epochMargin)
	}
	if err != nil {
		return logio.EpochEnd{}, err
	}
	if epoch > e.shown {
		return g.Partition.EpochEnd(epoch)
	}
	end, err := g.Partition.EpochEnd(min(epoch, e.source))
	if epoch == e.shown {
		end.Epoch = epoch
		return end, err
	}
	// A consumer whose epoch has no records here has read them in the previous incarnation. If that was
	// a restore which is undone now, the logs differ earlier than this log's epochs show.
	l := g.leaders.epochs.lineage.Load()
	if shared, known := l.sharedEnd(g.id, l.previous); known && (e.ambiguous || epoch != e.source && !g.Wrote(epoch)) {
		end.End = min(end.End, shared)
	}
	return end, err
}

// epochOf is the source's leader epoch of a partition, 0 before it is known. p may be nil.
func epochOf(p *readreplica.Partition) record.LeaderEpoch {
	if p != nil {
		if o, err := p.Offsets(); err == nil {
			return max(o.Epoch, 0)
		}
	}
	return 0
}
