package multiraft

import (
	"fmt"
	"maps"
	"slices"

	"tidewater/broker/log/journal"
	"tidewater/internal/record"
)

// Node runs a broker's groups over one journal without goroutines. It uses the same shards and the
// same journalWriter as Host, but its caller runs each step. The simulation and the crash tests use
// it.
type Node struct {
	cfg    Config
	state  journalState
	stats  counters
	shards []*shard
	writer journalWriter
	known  map[record.PartitionID]*journal.Group
	halted map[record.PartitionID]*HaltedReplica // those of known that ran here before or were adopted
	tasks  []nodeTask
	posts  []func()
	ticks  int
	clock  int64 // advanced by ticks only
}

type nodeTask struct {
	id      record.PartitionID
	task    func(*Group)
	message *Message
}

// NewNode returns a node without running groups.
func NewNode(cfg Config) (*Node, error) {
	if cfg.Transport == nil {
		cfg.Transport = noTransport{}
	}
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	known := cfg.takeRecovered()
	n := &Node{cfg: cfg, known: known, halted: map[record.PartitionID]*HaltedReplica{}}
	n.clock = int64(n.cfg.TickEvery)
	n.state.now = func() int64 { return n.clock }
	n.state.post = func(_ *shard, fn func()) { n.posts = append(n.posts, fn) }
	n.writer = journalWriter{cfg: &n.cfg, state: &n.state, stats: &n.stats}
	for range cfg.Shards {
		n.shards = append(n.shards, newShard(&n.cfg, &n.state, &n.stats))
	}
	return n, nil
}

// takeRecovered moves the groups out of Recovered. Any pointer into that slice would keep all
// replayed entries in memory.
func (c *Config) takeRecovered() map[record.PartitionID]*journal.Group {
	known := make(map[record.PartitionID]*journal.Group, len(c.Recovered))
	for _, g := range c.Recovered {
		known[g.ID] = &g
	}
	c.Recovered = nil
	return known
}

// shardOf distributes the groups evenly over the shards: FNV-1a over topic id and partition.
func shardOf(id record.PartitionID, shards int) int {
	const offset, prime = 2166136261, 16777619
	h := uint32(offset)
	for _, b := range id.Topic {
		h = (h ^ uint32(b)) * prime
	}
	for p := uint32(id.Partition); p != 0; p >>= 8 {
		h = (h ^ p&0xff) * prime
	}
	return int(h % uint32(shards))
}

func (n *Node) shard(id record.PartitionID) *shard { return n.shards[shardOf(id, len(n.shards))] }

// Recovered returns what the journal has of a group that was not started yet.
func (n *Node) Recovered(id record.PartitionID) (journal.Group, bool) {
	g := n.known[id]
	if g == nil {
		return journal.Group{}, false
	}
	return *g, true
}

// Unstarted returns the groups that the journal has and that were not started, sorted.
func (n *Node) Unstarted() []record.PartitionID { return sortedIDs(n.known) }

func sortedIDs(known map[record.PartitionID]*journal.Group) []record.PartitionID {
	return slices.SortedFunc(maps.Keys(known), record.PartitionID.Compare)
}

// Start starts a replica immediately.
func (n *Node) Start(gc GroupConfig) error {
	gc.halted = n.halted[gc.ID]
	if err := n.shard(gc.ID).start(gc, n.known[gc.ID]); err != nil {
		return err
	}
	delete(n.known, gc.ID)
	delete(n.halted, gc.ID)
	return nil
}

// Remove stops a replica and deletes its group from the journal.
func (n *Node) Remove(id record.PartitionID) error {
	delete(n.known, id)
	delete(n.halted, id)
	n.shard(id).remove(id, ErrStopped)
	return nil
}

// PeerUp is like Host.PeerUp, but takes effect immediately.
func (n *Node) PeerUp(node int32, boot uint64) {
	for _, s := range n.shards {
		s.peerUp(node, boot)
	}
}

// PeerDown is like Host.PeerDown, but takes effect immediately.
func (n *Node) PeerDown(node int32) {
	for _, s := range n.shards {
		s.peerDown(node)
	}
}

// Do queues a task for the group. Step runs it. It returns ErrStopped if the group is not here, and
// ErrBusy if QueueMax tasks wait.
func (n *Node) Do(id record.PartitionID, task func(*Group)) error {
	if n.shard(id).groups[id] == nil {
		return fmt.Errorf("%w: group %s", ErrStopped, id)
	}
	if len(n.tasks) >= n.cfg.QueueMax {
		return fmt.Errorf("%w: %d tasks wait", ErrBusy, len(n.tasks))
	}
	n.tasks = append(n.tasks, nodeTask{id: id, task: task})
	return nil
}

// Receive queues messages from other brokers. Those above QueueMax are dropped.
func (n *Node) Receive(messages []Message) {
	for _, m := range messages {
		if len(n.tasks) < n.cfg.QueueMax {
			n.tasks = append(n.tasks, nodeTask{id: m.Group, message: &m})
		}
	}
}

// Tick makes the next Step begin one tick later.
func (n *Node) Tick() { n.ticks++ }

// Step runs what is queued, writes and flushes the results, and delivers the responses. It returns
// whether it did anything. To let the node finish all work, call it until it returns false.
func (n *Node) Step() bool {
	busy := n.Work()
	return n.Flush() || busy
}

// Work is Step without the flush, to simulate a journal that takes time. Writes wait for Flush.
func (n *Node) Work() bool {
	tasks, ticks, posts := n.tasks, n.ticks, n.posts
	n.tasks, n.ticks, n.posts = nil, 0, nil
	for _, fn := range posts {
		fn()
	}
	for range ticks {
		n.clock += int64(n.cfg.TickEvery)
		for _, s := range n.shards {
			s.tick()
		}
	}
	for i := range tasks {
		t := &tasks[i]
		if s := n.shard(t.id); t.message != nil {
			s.receive(*t.message)
		} else {
			s.run(t.id, t.task)
		}
	}
	busy := len(tasks)+len(posts)+ticks > 0
	for _, s := range n.shards {
		busy = busy || len(s.dirty) > 0
		if b := s.ready(); b != nil {
			n.writer.add(b)
			busy = true
		}
	}
	return busy
}

// Flush writes and flushes what waits, and delivers the responses. It returns false if there is
// nothing to do.
func (n *Node) Flush() bool {
	if !n.writer.stalled() && !n.state.full.Load() {
		return false
	}
	done, err := n.writer.write()
	n.writer.pinning(n.cfg.PinnedBytesMax)
	for _, b := range done {
		b.shard.flushed(b, err)
	}
	if err != nil {
		for _, s := range n.shards {
			s.fail(err)
		}
	}
	return len(done) > 0
}

// Close stops every replica. Nothing more is written.
func (n *Node) Close() {
	for _, s := range n.shards {
		s.fail(ErrStopped)
	}
	for _, t := range n.tasks {
		if t.task != nil {
			n.shard(t.id).run(t.id, t.task)
		}
	}
	n.tasks = nil
}

// Groups returns the ids of the running groups, sorted.
func (n *Node) Groups() []record.PartitionID {
	var ids []record.PartitionID
	for _, s := range n.shards {
		for _, g := range s.order {
			if g.stopped == nil {
				ids = append(ids, g.id)
			}
		}
	}
	slices.SortFunc(ids, record.PartitionID.Compare)
	return ids
}

// Pinning is like Host.Pinning.
func (n *Node) Pinning() []record.PartitionID {
	ids := n.state.takePinning()
	if len(ids) > 0 {
		for _, s := range n.shards {
			s.relocate(ids)
		}
		n.shards[0].relocateUnstarted(unstartedEntries(ids, n.known, n.halted))
	}
	return ids
}

// Stats returns the counters.
func (n *Node) Stats() Stats { return n.stats.stats(n.state.full.Load()) }
