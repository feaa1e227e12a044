package multiraft

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/broker/log/journal"
	"tidewater/internal/limit/fair"
	"tidewater/internal/record"
)

// Host runs a broker's groups over one journal: one loop per shard, one for the journal, one for
// the clock. Its methods are safe for concurrent use. Tasks and state machines may call only Do.
type Host struct {
	cfg         Config
	state       journalState
	stats       counters
	loops       []*shardLoop
	routes      routes
	writer      journalWriter
	throttle    *fair.Throttle // see congestion.go
	congestedAt atomic.Int64   // the time of Host.now at the last congestion; 0 for never
	// peerThrottles has a *fair.Throttle for the id of each broker that has reported congestion.
	peerThrottles sync.Map
	// batches are the writes for the journal's loop. That loop never waits for a shard, so a shard that
	// blocks on this channel continues eventually.
	batches chan *shardWrites
	opened  time.Time
	clock   atomic.Int64  // when the clock's loop last ran, in ns since opened
	closing chan struct{} // closed by Close: the journal's loop stops waiting for room
	loopsWG sync.WaitGroup
	restWG  sync.WaitGroup
	once    sync.Once

	// live has the *lease of each running group, which is nil while the group is being started. Each
	// request reads it, so a shard's loop would wait long for a lock.
	live sync.Map

	mu sync.RWMutex // guards the fields below
	// known are the groups that the journal has and that do not run. halted are those of them that ran
	// in this process before.
	known  map[record.PartitionID]*journal.Group
	halted map[record.PartitionID]*HaltedReplica
}

// shardLoop is one shard with its queue.
type shardLoop struct {
	shard    *shard
	inbox    *inbox
	inFlight int // batches that the journal has not answered yet
	// progress is when the journal last answered, or when it got a batch while it had none, in ns of
	// Host.now.
	progress int64
	// resumed: resumeAfterStall has run in this pass (unconfirmed.go).
	resumed bool
	stood   bool // result of stands in the last pass
}

// Open starts the loops. Start then starts the groups.
func Open(cfg Config) (*Host, error) {
	if cfg.Transport == nil {
		cfg.Transport = noTransport{}
	}
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	known := cfg.takeRecovered()
	h := &Host{cfg: cfg, known: known, halted: map[record.PartitionID]*HaltedReplica{},
		closing: make(chan struct{}), opened: time.Now(), throttle: newThrottle()}
	h.clock.Store(h.now())
	h.state.now = h.now
	h.state.gone = h.forget
	h.state.post = func(s *shard, fn func()) {
		// A closed inbox refuses it. That is fine, because the shard's groups have stopped.
		_ = h.loopOf(s).inbox.put(item{call: func(*shard) { fn() }}, 0)
	}
	h.writer = journalWriter{cfg: &h.cfg, state: &h.state, stats: &h.stats}
	h.routes.shards = cfg.Shards
	h.batches = make(chan *shardWrites, (cfg.Shards+1)*batchesInFlightMax)
	for range cfg.Shards + 1 {
		h.loops = append(h.loops, &shardLoop{shard: newShard(&h.cfg, &h.state, &h.stats), inbox: newInbox(cfg.QueueMax, h.now)})
	}
	for _, l := range h.loops {
		h.loopsWG.Go(func() { h.runShard(l) })
	}
	h.restWG.Go(h.runJournal)
	h.restWG.Go(h.runClock)
	return h, nil
}

// Close stops all replicas once their writes are durable, and waits for the loops. The journal
// stays open.
func (h *Host) Close() error {
	h.once.Do(func() {
		// Each step ends the source of the next one's work: the shards stop when their queues are closed
		// and their batches answered, then the journal's loop stops when no shard can send a batch.
		close(h.closing)
		for _, l := range h.loops {
			l.inbox.close()
		}
		h.loopsWG.Wait()
		close(h.batches)
		h.restWG.Wait()
	})
	return nil
}

func (h *Host) loop(id record.PartitionID) *shardLoop { return h.loops[h.routes.of(id)] }

// Recovered returns what the journal has of a group that was not started yet. State machines use it
// when they open.
func (h *Host) Recovered(id record.PartitionID) (journal.Group, bool) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	g := h.known[id]
	if g == nil {
		return journal.Group{}, false
	}
	return *g, true
}

// Unstarted returns the groups that the journal has and that were not started, sorted. Remove those
// that are no longer in the cluster, or their entries keep journal files in use.
func (h *Host) Unstarted() []record.PartitionID {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return sortedIDs(h.known)
}

// Start starts a replica. It returns when the state machine has got the whole log. In a group of
// one, the replica then becomes leader by itself.
func (h *Host) Start(gc GroupConfig) error { return h.StartAll([]GroupConfig{gc})[0] }

// start starts one replica on the loop of its shard.
func (h *Host) start(s *shard, gc *GroupConfig) error {
	// Add it to live first. If it stops during the start, forget has to find it. The lock is not held
	// during the start, which calls the state machine.
	h.mu.Lock()
	known := h.known[gc.ID]
	h.live.Store(gc.ID, (*lease)(nil))
	started := *gc
	started.halted = h.halted[gc.ID]
	h.mu.Unlock()
	err := s.start(started, known)
	h.mu.Lock()
	defer h.mu.Unlock()
	if g := s.groups[gc.ID]; g != nil {
		h.live.Store(gc.ID, g.lease)
	} else {
		h.live.Delete(gc.ID)
	}
	if err == nil {
		delete(h.known, gc.ID)
		delete(h.halted, gc.ID)
	}
	return err
}

// StartAll starts several replicas. The shards work at the same time, and the replicas of one shard
// start in one task, so that they share their flushes. It returns when every state machine has got
// its log. The errors are in the order of gcs.
func (h *Host) StartAll(gcs []GroupConfig) []error {
	errs := make([]error, len(gcs))
	of := make([][]int, len(h.loops))
	h.mu.Lock()
	h.routes.add(gcs)
	h.mu.Unlock()
	for i := range gcs {
		loop := h.routes.of(gcs[i].ID)
		of[loop] = append(of[loop], i)
	}
	var wg sync.WaitGroup
	for loop, mine := range of {
		if len(mine) == 0 {
			continue
		}
		wg.Add(1)
		err := h.loops[loop].inbox.put(item{call: func(s *shard) {
			defer wg.Done()
			for _, i := range mine {
				errs[i] = h.start(s, &gcs[i])
			}
		}}, 0)
		if err != nil {
			for _, i := range mine {
				errs[i] = fmt.Errorf("%w: group %s", err, gcs[i].ID)
			}
			wg.Done()
		}
	}
	wg.Wait()
	return errs
}

// PeerUp reports that a broker answers, with its boot id. The heartbeats between brokers call it.
// Quiesced groups depend on them instead of heartbeats of their own.
func (h *Host) PeerUp(node int32, boot uint64) { h.everywhere(func(s *shard) { s.peerUp(node, boot) }) }

// PeerDown reports that a broker does not answer. The groups that it led elect another leader.
func (h *Host) PeerDown(node int32) { h.everywhere(func(s *shard) { s.peerDown(node) }) }

// everywhere runs fn on the loop of every shard, unless the host is closed.
func (h *Host) everywhere(fn func(*shard)) {
	for _, l := range h.loops {
		_ = l.inbox.put(item{call: fn}, 0)
	}
}

// Remove stops a replica and deletes its group from the journal. It returns when that is durable.
// Only then may the replica's files be deleted.
func (h *Host) Remove(id record.PartitionID) error {
	h.mu.Lock()
	delete(h.known, id)
	delete(h.halted, id)
	h.mu.Unlock()
	return h.wait(id, func(s *shard, done func(error)) {
		s.remove(id, ErrStopped)
		s.promise(id, nil, done)
	})
}

func (h *Host) forget(id record.PartitionID) { h.live.Delete(id) }

// leaseOf returns nil unless the group runs.
func (h *Host) leaseOf(id record.PartitionID) *lease {
	found, _ := h.live.Load(id)
	l, _ := found.(*lease)
	return l
}

// Do runs task on the loop of the group's shard, after the earlier tasks of this caller. An
// accepted task runs once, even if the replica stops in the meantime: its Group then returns
// ErrStopped. If the queue is full, Do waits up to Config.QueueWait and then returns ErrBusy. If
// the group is not here, it returns ErrStopped.
func (h *Host) Do(id record.PartitionID, task func(*Group)) error {
	return h.DoWithin(id, h.cfg.QueueWait, task)
}

// DoWithin is Do with another limit on the wait. Tasks and state machines must not wait longer than
// Do does.
func (h *Host) DoWithin(id record.PartitionID, wait time.Duration, task func(*Group)) error {
	if _, ok := h.live.Load(id); !ok {
		return fmt.Errorf("%w: group %s", ErrStopped, id)
	}
	if err := h.loop(id).inbox.put(item{nodeTask: nodeTask{id: id, task: task}}, wait); err != nil {
		return fmt.Errorf("%w: group %s", err, id)
	}
	return nil
}

// Receive queues messages from other brokers. Those that do not fit are dropped and counted. The
// caller can reuse the slice afterwards.
func (h *Host) Receive(messages []Message) {
	h.receiveNotices(messages)
	for i, l := range h.loops {
		if dropped := l.inbox.receive(messages, func(id record.PartitionID) bool { return h.routes.of(id) == i }); dropped > 0 {
			h.stats.dropped.Add(int64(dropped))
		}
	}
}

// Stats returns the counters.
func (h *Host) Stats() Stats { return h.stats.stats(h.state.full.Load()) }

// Pinning returns the groups whose entries keep the journal's oldest file in use, while the journal
// is full or holds more than PinnedBytesMax. Write the entries of these groups to segments first,
// however few they are. It returns nil while there is space. The result is from the first flush
// after the previous call.
//
// Entries that cannot go to segments are written again to the journal's newest file (relocate.go).
func (h *Host) Pinning() []record.PartitionID {
	ids := h.state.takePinning()
	if len(ids) > 0 {
		h.mu.RLock()
		unstarted := unstartedEntries(ids, h.known, h.halted)
		h.mu.RUnlock()
		h.everywhere(func(s *shard) {
			s.relocate(ids)
			if s == h.loops[0].shard {
				s.relocateUnstarted(unstarted)
			}
		})
	}
	return ids
}

// runShard is the loop of one shard. Each pass takes everything from the queue, processes it, and
// sends one batch to the journal.
func (h *Host) runShard(l *shardLoop) {
	var w work
	for {
		// While the disk does not answer, the shard accepts no tasks and messages. Its quiesced leaders
		// must wake once, so that they can step down.
		stands := h.stands(l)
		if stands && !l.stood {
			l.shard.wakeLeaders()
		}
		l.stood = stands
		w = l.inbox.take(w, !stands)
		// Nothing to do. A closed shard ends when the journal has answered all its batches. Otherwise wait.
		if w.empty() && (l.shard.batch == nil || !h.takesBatch(l)) {
			if w.closed && l.inFlight == 0 && len(l.shard.dirty) == 0 {
				l.shard.fail(ErrStopped)
				return
			}
			l.inbox.pace.pass.Store(0)
			<-l.inbox.wake
			continue
		}
		if len(w.answers) > 0 {
			l.progress = h.now()
		}
		l.do(&w)
		l.shard.work()
		if h.takesBatch(l) {
			if b := l.shard.take(); b != nil {
				// With nothing in flight before, the time that the disk takes begins now.
				if l.inFlight++; l.inFlight == 1 {
					l.progress = h.now()
				}
				h.batches <- b
			}
		}
		h.noteCongestion(l, &w)
		h.ended(l)
	}
}

// stands reports whether the disk has answered nothing for standsAfter, although there are writes.
// Then the shard processes nothing either, so that other brokers take over its leaderships. With a
// dead disk it could continue only until its memory is full. A full journal does not count: it
// answers again when there is space.
func (h *Host) stands(l *shardLoop) bool {
	return l.inFlight > 0 && h.now()-l.progress > int64(standsAfter) && !h.state.full.Load()
}

// takesBatch reports whether the shard sends its batch to the journal now. While batchesInFlightMax
// batches are unanswered, the shard continues to fill the batch. A full journal gets every batch,
// because marks in it free space.
func (h *Host) takesBatch(l *shardLoop) bool {
	return l.inFlight < batchesInFlightMax || h.state.full.Load()
}

func (l *shardLoop) do(w *work) {
	for _, a := range w.answers {
		if a.batch != nil && !a.batch.early {
			l.inFlight--
		}
		l.shard.flushed(a.batch, a.err)
	}
	for range w.ticks {
		l.shard.tick()
	}
	for i := range w.messages {
		l.shard.receive(w.messages[i])
	}
	for i := range w.items {
		switch it := &w.items[i]; {
		case it.call != nil:
			it.call(l.shard)
		default:
			l.shard.run(it.id, it.task)
		}
	}
}

// fullRetry is how often a full journal is tried again without a new batch. Space on the disk may
// have been freed. The loop cannot wait for a batch: while the journal is full, shards accept no
// entries, so there may never be one.
const fullRetry = 100 * time.Millisecond

// runJournal is the journal's loop. Everything that waits shares one flush.
func (h *Host) runJournal() {
	retry := time.NewTicker(fullRetry)
	defer retry.Stop()
	for {
		b, ok := h.nextBatch(retry.C)
		if !ok {
			return
		}
		h.gather(b)
		done, err := h.writer.write()
		h.answer(done, err)
		h.writer.pinning(h.cfg.PinnedBytesMax)
		// The journal is full. Wake the shards, because they may send more batches now (takesBatch), and
		// marks in these free space.
		if h.writer.stalled() {
			for _, l := range h.loops {
				l.inbox.signal()
			}
		}
	}
}

// nextBatch waits for a batch. It returns false when there will be none any more. While the journal
// is full, it also returns without a batch when it is time to try again.
func (h *Host) nextBatch(retry <-chan time.Time) (*shardWrites, bool) {
	switch {
	case h.writer.stalled():
		select {
		case b, ok := <-h.batches:
			return b, ok
		case <-retry:
			return nil, true
		case <-h.closing:
			h.writer.dead = ErrStopped // commit returns it for all waiting batches, and the shards end
			return nil, true
		}
	case h.state.full.Load():
		select {
		case b, ok := <-h.batches:
			return b, ok
		case <-retry:
			return nil, true
		}
	}
	return h.prepareUntilBatch()
}

// prepareUntilBatch waits for a batch. In the meantime the journal prepares its next files in
// bounded steps, so that no flush has to wait for this.
func (h *Host) prepareUntilBatch() (*shardWrites, bool) {
	for {
		select {
		case b, ok := <-h.batches:
			return b, ok
		default:
		}
		if !h.writer.prepare() {
			b, ok := <-h.batches
			return b, ok
		}
	}
}

// gather queues b, which may be nil, and all batches that wait after it.
func (h *Host) gather(b *shardWrites) {
	for {
		if b != nil {
			h.writer.add(b)
		}
		select {
		case next, ok := <-h.batches:
			if !ok {
				return
			}
			b = next
		default:
			return
		}
	}
}

func (h *Host) answer(done []*shardWrites, err error) {
	for _, b := range done {
		h.loopOf(b.shard).inbox.answer(answer{b, err})
	}
	if err == nil {
		return
	}
	// After a disk failure, also stop the replicas of shards that wait for nothing.
	for _, l := range h.loops {
		l.inbox.answer(answer{nil, err})
	}
}

func (h *Host) loopOf(s *shard) *shardLoop {
	for _, l := range h.loops {
		if l.shard == s {
			return l
		}
	}
	panic("multiraft: batch of a shard that is not here")
}

// runClock sends ticks to the shards while any group needs a clock.
func (h *Host) runClock() {
	ticker := time.NewTicker(h.cfg.TickEvery)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			h.beat()
			h.noteOverload()
			if h.stats.ticking.Load() == 0 {
				continue
			}
			for _, l := range h.loops {
				l.inbox.tick()
			}
		case <-h.closing:
			return
		}
	}
}
