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
//     if the source cannot be asked does it get the last copy.
//   - Clients cause one round at a time, with a pause, and only requests for groups that exist.
//   - No copy is deleted, because the source also deletes offsets together with an old topic.
//     A copy expires when the source has not listed its group for offsets.retention.minutes.
//
// Goroutines: one for each link in use, until the link changes or Close. Locks: Copier.mu and
// follower.mu are not held during a request. After a crash, __consumer_offsets has the copies.
package groups

import (
	"context"
	"sync"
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
	// client waits for at most two rounds, which is less than its own timeout.
	roundPause, roundTimeout = 200 * time.Millisecond, 8 * time.Second
	// wantedMax limits the names that wait for a round. With more, the round reads all groups.
	wantedMax = 10_000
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
	wake chan struct{}

	mu   sync.Mutex
	next *round // has not begun; nil if no client waits
}

// round is one pass for all clients that have asked before its start.
type round struct {
	wanted map[string]bool
	done   chan struct{} // closed when pass is complete
	pass   *pass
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
	f := &follower{Config: c.cfg, link: l, from: from, turn: semaphore.NewWeighted(1), wake: make(chan struct{}, 1)}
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
		case <-f.wake:
			f.mu.Lock()
			r := f.next
			f.next = nil
			f.mu.Unlock()
			ctx, cancel := context.WithTimeout(f.live, roundTimeout)
			r.pass = f.newPass(true, func(id string) bool { return r.wanted[id] || len(r.wanted) == wantedMax })
			_ = guard.Call(func() error { return r.pass.run(ctx) }) // CopyAll reports the same errors
			cancel()
			close(r.done)
			_ = loop.Sleep(f.live, roundPause)
		}
	}
}

// join adds groups to the next round.
func (f *follower) join(places []group.Place) *round {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.next == nil {
		f.next = &round{wanted: map[string]bool{}, done: make(chan struct{})}
		loop.Wake(f.wake)
	}
	for _, p := range places {
		if len(f.next.wanted) < wantedMax {
			f.next.wanted[p.Group] = true
		}
	}
	return f.next
}

// Await brings the copies up to date that an OffsetFetch would return. It returns the groups whose
// client must try again. A request for all topics comes from a tool, and does not wait.
func (c *Copier) Await(ctx context.Context, cl group.Client, req *kmsg.OffsetFetchRequest) (pending map[string]bool) {
	v := c.cfg.View()
	if len(v.Links()) == 0 {
		return nil
	}
	byLink := map[string][]group.Place{}
	for _, p := range c.cfg.Coordinators.Groups.Uncommitted(ctx, cl, req, func(topic string) bool { return followed(v, topic) != nil }) {
		if link := followed(v, p.Topic).Link; !auth.OfTransform(auth.Group, p.Group) {
			byLink[link] = append(byLink[link], p)
		}
	}
	rounds, pending := map[*follower]*round{}, map[string]bool{}
	for link, places := range byLink {
		if f, err := c.follower(v.Link(link)); err == nil { // otherwise the source cannot be asked
			rounds[f] = f.join(places)
		}
	}
	for f, r := range rounds {
		select {
		case <-r.done:
		case <-f.live.Done():
		case <-ctx.Done():
		}
		interrupted := f.live.Err() != nil || ctx.Err() != nil
		for _, p := range byLink[f.link.Name] {
			pending[p.Group] = pending[p.Group] || interrupted || r.pass.isPending(p)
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
	p := f.newPass(false, func(id string) bool { return some[record.KeyedPartition(id, partitions)] })
	err = guard.Call(func() error { return p.run(ctx) })
	return p.report, err
}

// followed returns the mirror of a topic whose offsets are copied now, and nil for other topics.
// The offsets of a stopped topic may refer to other records. In a rollback they go the other way.
func followed(v *cluster.View, topic string) *cluster.Mirror {
	t := v.TopicByName(topic)
	if t == nil {
		return nil
	}
	m := v.Mirror(t.ID)
	if m == nil || m.State == cluster.MirrorStopped || m.State == cluster.MirrorRollingBack || v.Link(m.Link).Paused {
		return nil
	}
	return m
}
