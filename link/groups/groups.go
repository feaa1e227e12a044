// Package groups copies the committed offsets of groups from the sources of links. Each broker
// copies those of the groups that it coordinates.
//
//	the controller's leader, every 5 s ▸ CopyAll ─┬▸ list, read ▸ limit to the log ▸ coordinator
//	OffsetFetch without a local commit ▸ Await ───┘
//
// Invariants:
//   - A copy is never above the end of its log. So no group skips a record after a forced cutover,
//     after a link's deletion, or on a read replica.
//   - A consumer gets an offset that the source had after the consumer's request, or retries. Only
//     if the source cannot be asked for failoverMax does it get the last copy.
//   - Clients cause one round at a time, with a pause, and only requests for groups that exist.
//   - No copy is deleted, because the source also deletes offsets together with an old topic.
//     A copy expires when the source has not listed its group for offsets.retention.minutes.
//
// Goroutines: one for each link in use, until the link changes or Close. Locks: Copier.mu is not
// held during a request. After a crash, __consumer_offsets has the copies.
package groups

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/semaphore"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
	"tidewater/broker/coordinatorhost"
	"tidewater/internal/guard"
	"tidewater/internal/loop"
	"tidewater/internal/record"
	"tidewater/link/source"
	"tidewater/security/auth"
)

const (
	// roundPause is the pause after a round for clients, and roundTimeout its longest duration. A
	// client waits for at most two rounds of a link, which is less than its own timeout.
	roundPause, roundTimeout = 200 * time.Millisecond, 8 * time.Second
	// failoverMax is how long the source may take to replace a coordinator. Kafka notices a dead
	// broker after 9 s, or after 18 s with ZooKeeper.
	failoverMax = 30 * time.Second
)

// Config is what a Copier needs of its broker.
type Config struct {
	View         func() *cluster.View
	Coordinators *coordinatorhost.Coordinators
	Source       func(*cluster.Link) source.Config
}

// Copier is one broker's part. It is safe for concurrent use.
type Copier struct {
	cfg     Config
	running sync.WaitGroup

	mu        sync.Mutex
	followers map[string]*follower // by link; nil after Close
}

// follower copies the offsets of one revision of a link.
type follower struct {
	Config
	link *cluster.Link
	from *source.Client
	live context.Context
	stop context.CancelFunc
	// turn is held from reading offsets until they are stored, so an older one replaces no newer one.
	turn *semaphore.Weighted
	// waiters has no buffer, so a client that gives up leaves nothing behind.
	waiters chan waiter
	// listedMs is when all brokers of the source last listed their groups, or else the start.
	listedMs atomic.Int64
}

// waiter is an OffsetFetch that waits for a round: one pass for all that have come before it.
type waiter struct {
	places []group.Place
	done   chan *pass // has room for the result
}

// New returns a Copier that has no connection yet.
func New(cfg Config) *Copier { return &Copier{cfg: cfg, followers: map[string]*follower{}} }

// Close stops all goroutines, and waits for them.
func (c *Copier) Close() {
	c.mu.Lock()
	for _, f := range c.followers {
		f.stop()
	}
	c.followers = nil
	c.mu.Unlock()
	c.running.Wait()
}

// follower returns the follower of a link, and starts it if necessary.
func (c *Copier) follower(l *cluster.Link) (*follower, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch old := c.followers[l.Name]; {
	case c.followers == nil:
		return nil, context.Canceled
	case old != nil && old.link.Revision >= l.Revision:
		return old, nil
	case old != nil:
		old.stop()
	}
	from, err := source.Open(c.cfg.Source(l))
	if err != nil {
		return nil, err
	}
	f := &follower{Config: c.cfg, link: l, from: from, turn: semaphore.NewWeighted(1), waiters: make(chan waiter)}
	f.listedMs.Store(time.Now().UnixMilli())
	f.live, f.stop = context.WithCancel(context.Background())
	c.followers[l.Name] = f
	c.running.Go(f.run)
	return f, nil
}

// run makes the rounds, until the link changes.
func (f *follower) run() {
	defer f.from.Close()
	defer f.stop()
	for l := f.link; l != nil && l.Revision == f.link.Revision; l = f.View().Link(l.Name) {
		select {
		case <-f.live.Done():
			return
		case <-time.After(roundTimeout):
		case first := <-f.waiters:
			f.round(first)
			_ = loop.Sleep(f.live, roundPause)
		}
	}
}

// round serves all clients that wait now.
func (f *follower) round(first waiter) {
	all, p := []waiter{first}, f.newPass()
	for more := true; more; {
		select {
		case w := <-f.waiters:
			all = append(all, w)
		default:
			more = false
		}
	}
	for _, w := range all {
		for _, at := range w.places {
			p.named.Add(at.Group, at.Topic, at.Partition)
		}
	}
	ctx, cancel := context.WithTimeout(f.live, roundTimeout)
	defer cancel()
	_ = guard.Call(func() error { return p.run(ctx, func(id string) bool { return p.named[id] != nil }) }) // CopyAll reports the same errors
	for _, w := range all {
		w.done <- p
	}
}

// await returns the next round, or nil if the client or the follower ends first.
func (f *follower) await(ctx context.Context, places []group.Place) *pass {
	w := waiter{places, make(chan *pass, 1)}
	for queue := f.waiters; ; queue = nil {
		select {
		case queue <- w:
		case p := <-w.done:
			return p
		case <-f.live.Done():
			return nil
		case <-ctx.Done():
			return nil
		}
	}
}

// Await brings the copies up to date that an OffsetFetch would return. It returns the groups whose
// client must try again. A request for all topics comes from a tool, and does not wait.
func (c *Copier) Await(ctx context.Context, cl group.Client, req *kmsg.OffsetFetchRequest) (pending map[string]bool) {
	v := c.cfg.View()
	if len(v.Links()) == 0 {
		return nil
	}
	byLink, pending := map[string][]group.Place{}, map[string]bool{}
	confirmed := c.cfg.Coordinators.Groups.Uncommitted(ctx, cl, req, func(topic string) bool { return followed(v, topic) != nil })
	for at := range confirmed {
		if m := followed(v, at.Topic); hasPartition(v, m, at.Partition) && !auth.OfTransform(auth.Group, at.Group) {
			byLink[m.Link] = append(byLink[m.Link], at)
		}
	}
	for link, places := range byLink {
		f, err := c.follower(v.Link(link))
		if err != nil { // the source cannot be asked
			continue
		}
		p := f.await(ctx, places)
		for _, at := range places {
			pending[at.Group] = pending[at.Group] || p == nil || p.isPending(at, confirmed[at], time.Now())
		}
	}
	return pending
}

// CopyAll copies the offsets of all groups in some partitions of __consumer_offsets, which has
// partitions in all.
func (c *Copier) CopyAll(ctx context.Context, l *cluster.Link, some map[int32]bool, partitions int32) (Report, error) {
	f, err := c.follower(l)
	if err != nil {
		return Report{}, err
	}
	p, wants := f.newPass(), func(id string) bool { return some[record.KeyedPartition(id, partitions)] }
	err = guard.Call(func() error { return p.run(ctx, wants) })
	return p.report, err
}

// followed returns the mirror of a topic whose offsets are copied now, and nil for other topics.
// The offsets of a stopped topic, or of one that was cut over by force, may refer to other records.
func followed(v *cluster.View, topic string) *cluster.Mirror {
	t := v.TopicByName(topic)
	if t == nil {
		return nil
	}
	m := v.Mirror(t.ID)
	if m == nil || m.State == cluster.MirrorStopped || m.Forced || v.Link(m.Link).Paused {
		return nil
	}
	return m
}

func hasPartition(v *cluster.View, m *cluster.Mirror, partition int32) bool {
	return v.PartitionOf(record.PartitionID{Topic: m.Topic, Partition: partition}) != nil
}
