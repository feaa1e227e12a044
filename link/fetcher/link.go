package fetcher

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/broker/log/partition"
	"tidewater/broker/replicas"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/parallel"
	"tidewater/internal/loop"
	"tidewater/internal/record"
	"tidewater/link/source"
)

const (
	// stepEvery is how often a link compares its feeds with the view and the leaders.
	stepEvery = 200 * time.Millisecond
	// openEvery spaces the attempts for one partition.
	openEvery = time.Second
	// callTimeout limits a call to the source, the controller, the bucket or a table.
	callTimeout = 10 * time.Second
	// staleMetadataMax is how long the source may report an older leader epoch than it has written.
	staleMetadataMax = 15 * time.Second
	// sourceBrokersMax limits the loops of a link, and logsAtOnce its reads, appends and trims.
	sourceBrokersMax, logsAtOnce = 256, 8
)

var (
	errReplaced = errors.New("the partition's leader or state has changed")
	errDisk     = errors.New("the disk is nearly full; copying continues when uploads or retention free space (see 'tidewater cluster status')")
)

// ledPartition is a mirror partition that this broker leads. Only linkFetcher.step changes it.
type ledPartition struct {
	replica *replicas.Replica
	topic   *cluster.Topic
	mirror  *cluster.Mirror
	term    uint64

	feed       *feed // the newest; nil before the first
	err        error // why the last attempt has opened no feed
	triedAt    time.Time
	staleSince time.Time // see staleMetadataMax
	// failure is the last error, until a feed survives a round.
	failure      error
	failingSince time.Time
}

// ended returns why the partition has no running feed, or nil.
func (p *ledPartition) ended() error {
	if p.err != nil {
		return p.err
	}
	return p.feed.Err()
}

func (p *ledPartition) end(err error) {
	if p.err = err; p.feed != nil {
		p.feed.End(err)
	}
}

// linkFetcher copies the partitions of one revision of a link.
type linkFetcher struct {
	cfg     *Config
	link    *cluster.Link
	memory  *fair.Capped
	limiter limiter
	cancel  context.CancelFunc
	running sync.WaitGroup
	// turns has a value for each loop that appends: a few bytes can cause megabytes of holes.
	turns chan struct{}
	// published has copies of led, for other goroutines.
	published atomic.Pointer[[]ledPartition]

	client  *source.Client
	view    *cluster.View
	mirrors []*cluster.Mirror // of view
	led     map[record.PartitionID]*ledPartition
	loops   map[int32]*brokerLoop // by broker of the source
}

func (l *linkFetcher) run(ctx context.Context) {
	l.running.Go(func() { _ = loop.Every(ctx, stepEvery, func() { l.trim(ctx) }) })
	_ = loop.Every(ctx, stepEvery, func() { l.step(ctx) }) // both end only with ctx
	for _, p := range l.led {
		p.end(errReplaced)
	}
	if l.client != nil {
		l.client.Close()
	}
	l.running.Wait()
}

func (l *linkFetcher) inTurn(work func()) {
	l.turns <- struct{}{}
	defer func() { <-l.turns }()
	work()
}

// step gives each partition that this broker leads a feed, or stops its topic.
func (l *linkFetcher) step(ctx context.Context) {
	l.findLed()
	var due []*ledPartition
	now, all := time.Now(), make([]ledPartition, 0, len(l.led))
	for _, p := range l.led {
		err := p.ended()
		if stop, ok := errors.AsType[*StopError](err); ok {
			l.stopTopic(ctx, p, stop)
		} else if p.replica.ShortOfSpace() {
			p.end(errDisk)
		} else if err != nil && now.Sub(p.triedAt) >= openEvery {
			due = append(due, p)
		}
		switch {
		case err == nil && p.feed.answered.Load():
			p.failure, p.failingSince = nil, time.Time{}
		case err != nil && !errors.Is(err, errReplaced):
			p.failure, p.failingSince = err, cmp.Or(p.failingSince, now)
		}
		all = append(all, *p)
	}
	l.published.Store(&all)
	if len(due) > 0 {
		l.openFeeds(ctx, due)
	}
	for node, b := range l.loops {
		// An empty loop keeps its session. Otherwise a partition that always fails would leave one
		// session per attempt in the source's cache.
		if len(l.loops) >= sourceBrokersMax && len(b.live()) == 0 {
			b.cancel()
			delete(l.loops, node)
		} else if len(due) > 0 {
			loop.Wake(b.wake)
		}
	}
}

// findLed updates led, and ends the feeds of another term or state.
func (l *linkFetcher) findLed() {
	if v := l.cfg.Controller.View(); v != l.view {
		l.view, l.mirrors = v, slices.DeleteFunc(v.Mirrors(l.link.Name), func(m *cluster.Mirror) bool { return !m.Copies() })
	}
	led, leaders := make(map[record.PartitionID]*ledPartition, len(l.led)), map[int32]bool{l.cfg.Node: true}
	for _, m := range l.mirrors {
		t := l.view.Topic(m.Topic)
		for n := range t.Partitions {
			id := record.PartitionID{Topic: t.ID, Partition: int32(n)}
			leaders[t.Partitions[n].Leader] = true
			r, err := l.cfg.Replicas.Get(id)
			if err != nil || !r.Leadership().Ready {
				continue
			}
			p, term := l.led[id], r.Leadership().Term
			if p == nil {
				p = new(ledPartition)
			}
			if p.replica != r || p.term != term || p.topic.ConfigVersion != t.ConfigVersion || p.mirror.GapAcceptedMs != m.GapAcceptedMs {
				p.end(errReplaced)
				p.triedAt = time.Time{}
			}
			p.replica, p.term, p.topic, p.mirror, led[id] = r, term, t, m, p
		}
	}
	for id, p := range l.led {
		if led[id] == nil {
			p.end(errReplaced)
		}
	}
	delete(leaders, cluster.NoLeader)
	l.led = led
	l.limiter.set(float64(l.link.BytesPerSecond) / float64(len(leaders)))
}

// stopTopic stores why a topic cannot go on. After a failure, the next step tries again.
func (l *linkFetcher) stopTopic(ctx context.Context, p *ledPartition, stop *StopError) {
	// The first cause stays. A cutover still has to undo its steps before the state changes.
	if l.cfg.Controller.View().Mirror(p.topic.ID) != p.mirror || p.mirror.State != cluster.Mirroring && p.mirror.Cause != "" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	cause := fmt.Sprintf("partition %d: %v", p.replica.ID().Partition, stop)
	// A leader that was replaced has an old end, and could report a gap that does not exist.
	if p.replica.Confirm(ctx) == nil && l.cfg.Controller.StopMirror(ctx, p.mirror, cause) == nil {
		l.cfg.Log.Error("mirror topic stopped", "link", l.link.Name, "topic", p.topic.Name, "cause", cause)
	}
}

// place is where the source has a partition.
type place struct {
	topicID [16]byte
	kmsg.MetadataResponseTopicPartition
}

// openFeeds looks partitions up at the source, and passes them to the loops of their leaders.
func (l *linkFetcher) openFeeds(ctx context.Context, due []*ledPartition) {
	places, err := l.locate(ctx, due)
	due = slices.DeleteFunc(slices.Clone(due), func(p *ledPartition) bool {
		if p.triedAt, p.err = time.Now(), err; err == nil {
			p.err = p.check(places[p])
		}
		if p.err == nil {
			p.err = l.startLoop(ctx, places[p].Leader)
		}
		return p.err != nil
	})
	reading, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	// Each partition must get its own result, so the calls continue after ctx has ended.
	_ = parallel.AtMost(logsAtOnce)(context.WithoutCancel(ctx), len(due), func(_ context.Context, i int) error {
		due[i].err = l.openFeed(reading, due[i], places[due[i]])
		return nil
	})
}

// locate sends one Metadata request for all partitions.
func (l *linkFetcher) locate(ctx context.Context, due []*ledPartition) (_ map[*ledPartition]*place, err error) {
	if l.client == nil {
		if l.client, err = source.Open(l.cfg.Source(l.link)); err != nil {
			return nil, err
		}
	}
	wanted := map[string]map[int32]*ledPartition{}
	for _, p := range due {
		if wanted[p.topic.Name] == nil {
			wanted[p.topic.Name] = map[int32]*ledPartition{}
		}
		wanted[p.topic.Name][p.replica.ID().Partition] = p
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	topics, err := l.client.Topics(ctx, l.link.SourceCluster, slices.Collect(maps.Keys(wanted)))
	places := map[*ledPartition]*place{}
	for name, t := range topics {
		for _, at := range t.Partitions {
			if p := wanted[name][at.Partition]; p != nil {
				places[p] = &place{t.TopicID, at}
			}
		}
	}
	return places, err
}

// check returns why the partition cannot be fetched from a place, which may be nil.
func (p *ledPartition) check(at *place) error {
	switch {
	case at == nil:
		return errors.New("the source does not list the partition: it was deleted, or the link lacks the right Describe")
	case !p.mirror.SourceID.IsZero() && at.topicID != [16]byte{} && at.topicID != p.mirror.SourceID:
		return &StopError{Cause: "the topic was recreated at the source", Remedy: remedyDiverged}
	case at.Leader < 0:
		return errors.New("the partition has no leader at the source")
	}
	return nil
}

// startLoop starts the loop for a broker of the source, unless it runs.
func (l *linkFetcher) startLoop(ctx context.Context, node int32) error {
	if l.loops[node] != nil {
		return nil
	}
	if len(l.loops) >= sourceBrokersMax {
		return fmt.Errorf("the link's topics are on more than %d brokers of the source: divide them among several links", sourceBrokersMax)
	}
	b := &brokerLoop{link: l, source: l.client.Broker(int(node)), wake: make(chan struct{}, 1)}
	ctx, b.cancel = context.WithCancel(ctx)
	l.loops[node] = b
	l.running.Go(func() { b.run(ctx) })
	return nil
}

func (l *linkFetcher) openFeed(ctx context.Context, p *ledPartition, at *place) error {
	id, b, settings := p.replica.ID(), l.loops[at.Leader], l.cfg.Controller.Settings(p.topic)
	var last *Copy
	if p.feed != nil {
		last = p.feed.Copy
	}
	c, err := OpenCopy(ctx, CopyConfig{
		Log: p.replica.Partition, Link: l.link.Name, ConfigVersion: p.topic.ConfigVersion, KeepsHistory: l.link.KeepsHistory(),
		LocalEnd: offsetOf(p.mirror.Ends, id), GapsBelow: offsetOf(p.mirror.GapsBelow, id), SinceMs: max(p.mirror.CreatedMs, p.mirror.GapAcceptedMs),
		Compacted: settings.CleanupCompact, DeleteRetention: settings.DeleteRetention, Drained: func() { loop.Wake(b.wake) },
		SourceEpoch: record.LeaderEpoch(at.LeaderEpoch),
	}, last)
	if err != nil {
		return err
	}
	// A former leader of the source lacks the newest records, and would report a divergence. But if
	// the epoch stays lower, the log is another one.
	if _, epoch := c.Position(); at.LeaderEpoch >= 0 && at.LeaderEpoch < int32(epoch) {
		cause := fmt.Sprintf("the source's leader epoch has gone back from %d to %d", epoch, at.LeaderEpoch)
		if p.staleSince = cmp.Or(p.staleSince, time.Now()); time.Since(p.staleSince) < staleMetadataMax {
			return errors.New(cause)
		}
		return &StopError{Cause: cause + ", so the topic has diverged or was recreated", Remedy: remedyDiverged}
	}
	p.staleSince = time.Time{}
	p.feed = &feed{Copy: c, sourcePartition: sourcePartition{p.topic.Name, id.Partition}, id: id, topicID: at.topicID, leaderEpoch: at.LeaderEpoch}
	b.add(p.feed)
	return nil
}

func offsetOf(offsets []record.Offset, id record.PartitionID) record.Offset {
	if int(id.Partition) < len(offsets) {
		return offsets[id.Partition]
	}
	return 0
}

func (l *linkFetcher) partitions() []ledPartition {
	if all := l.published.Load(); all != nil {
		return *all
	}
	return nil
}

// trim moves the log starts. It can wait for tables, so it has a goroutine of its own.
func (l *linkFetcher) trim(ctx context.Context) {
	var due []ledPartition
	for _, p := range l.partitions() {
		if o, err := p.replica.Offsets(); err == nil && p.ended() == nil && o.LogStart < p.feed.Start() && p.feed.Start() <= o.HighWatermark {
			due = append(due, p)
		}
	}
	_ = parallel.AtMost(logsAtOnce)(ctx, len(due), func(ctx context.Context, i int) error {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		p, start := due[i], due[i].feed.Start()
		_ = l.cfg.GuardTrim(ctx, p.feed.id, start, func() error { // the next call tries again
			// After a cutover, the source no longer decides what is deleted.
			if known := partition.ConfigFloorAt(p.topic.ConfigVersion); known.Max(p.replica.Partition) > known {
				return errReplaced
			}
			_, err := p.replica.Trim(ctx, start)
			return err
		})
		return nil
	})
}
