package multiraft

import (
	"fmt"
	"slices"
	"sync/atomic"

	etcdraft "go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/log/journal"
	"tidewater/internal/record"
)

// shard runs Raft for some of a broker's groups. It has no goroutine, clock or disk of its own. Its
// caller, a Node or a loop of a Host, calls
//
//   - start, run, receive, tick and remove for the work,
//   - ready (or work and take) to get a batch of writes,
//   - flushed once the batch is durable, in the order of the batches.
type shard struct {
	cfg   *Config
	state *journalState
	stats *counters

	groups map[record.PartitionID]*Group
	// order lists the groups as they were started. Loops use it because their order must not be that of
	// a map. Some of its groups may have stopped.
	order   []*Group
	dirty   []*Group // may have something ready, oldest first
	ticking []*Group
	spare   []*Group     // the last value of dirty, to reuse its memory
	batch   *shardWrites // the batch that is being filled, nil while it is empty
	out     []Message
	dead    error

	memory, told memoryUse // now, and what stats and Config.Memory include already
	toldTicking  int64
	ledChange    int64 // what stats.ledUnwritten does not include yet

	peers        map[int32]peer
	late         map[int32]lateAnswers
	waking       []*Group // quiesced groups to be woken, some at each tick
	wakesPerTick int
	dozers       dozers

	promises []*flushWaiter // callers that wait until a group's writes are durable
	halting  []*Group       // will be stopped once their writes are durable

	installs                []*Group // waiting to install a snapshot
	installing, installsMax int      // number of running installs, and its limit
}

// journalState is what all shards of one journal and the journalWriter share.
type journalState struct {
	full       atomic.Bool // the journal refuses entries
	overloaded atomic.Bool // idle leaders doze (doze.go)
	// pinning is the answer for Host.Pinning. askPinning requests a new one.
	pinning    atomic.Pointer[[]record.PartitionID]
	askPinning atomic.Bool
	live       atomic.Int64 // size of the live journal in bytes when pinning was determined
	// gone is called for every group that stopped; it may be nil.
	gone func(record.PartitionID)
	// post runs fn on the shard's loop. It can be called from any goroutine.
	post func(s *shard, fn func())
	// now is the time for leases. It is always above 0.
	now func() int64
}

// shardWrites is a batch: the writes of one step of a shard, and the responses that wait for them.
//
// A response depends on its group's writes in earlier batches and on those among the first
// afterFlush.writes of this one. Example: the batch has a write of group a, one of b, and another
// of a. A response of a with writes = 1 depends only on the first one.
type shardWrites struct {
	// Writes go to the journal in order, all before one Flush.
	Writes []journal.Write

	// relocations are copies of entries that the journal may write again. Nothing depends on them
	// (relocate.go).
	relocations []relocatedEntries

	shard  *shard
	after  []afterFlush
	next   int   // the first write that was not appended yet
	resets []int // writes with the mark of a snapshot: the group's log before them is obsolete
	early  bool  // this is no batch of its own, but responses of one that still waits for space
}

// afterFlush is delivered when the writes before it are durable.
type afterFlush struct {
	group     *Group
	responses []raftpb.Message
	writes    int    // how many of the batch's writes are before it
	write     bool   // it follows a write of the group, which then is not in flight any more
	conf      uint64 // the Index of the ConfState in this write, plus 1; 0 if there is none
	restored  bool   // it follows the write of a snapshot's mark
	promise   *flushWaiter
}

// newShard returns a shard. cfg must be valid.
func newShard(cfg *Config, state *journalState, stats *counters) *shard {
	return &shard{
		cfg: cfg, state: state, stats: stats,
		groups:      map[record.PartitionID]*Group{},
		installsMax: max(cfg.InstallsMax/cfg.Shards, 1),
		peers:       map[int32]peer{},
		late:        map[int32]lateAnswers{},
	}
}

func (s *shard) full() bool { return s.state.full.Load() }

// run runs a task on a group. If the group is not here, the task gets a stopped one.
func (s *shard) run(id record.PartitionID, task func(*Group)) {
	g := s.groups[id]
	if g == nil {
		g = &Group{id: id, shard: s, stopped: ErrStopped, lead: Leadership{Leader: -1}}
	} else if g.unseen {
		// The task must see the newest role and log.
		g.handle()
	}
	task(g)
}

// receive passes a message from another replica to its group.
func (s *shard) receive(m Message) {
	g := s.groups[m.Group]
	// Drop messages to a replica that is being halted or was replaced, with a term that is too large,
	// or with a sender that only this process may use.
	if g == nil || g.halting != nil || m.To != g.replica || m.Term >= TermEnd || m.From == 0 || etcdraft.IsLocalMsgTarget(m.From) {
		return
	}
	if s.cfg.Fault.SkipTermCheck && m.Term < g.hard.Term {
		m.Term = g.hard.Term
	}
	if g.receiveQuiesce(&m.Message) {
		return
	}
	// A leader wakes its followers before a transfer, so this message can be from one that has failed.
	// It would elect another leader at once, while the quiesced one still serves readers.
	if g.quiescence.leaderQuiesced && ofTransfer(&m.Message) {
		return
	}
	// Before Raft gets the message, handle what it does not know: promises and leases (lease.go),
	// reports about memory (replicated.go), snapshots (snapshot.go), and a full journal.
	switch m.Type {
	case raftpb.MsgProp:
		if !s.cfg.Fault.Forward {
			return
		}
	case raftpb.MsgSnap:
		g.receiveSnapshot(m.Message)
		return
	case raftpb.MsgHeartbeat:
		g.hearLeader(&m.Message)
	case raftpb.MsgVoteResp:
		g.hearPromise(&m.Message)
	case raftpb.MsgTimeoutNow:
		if g.endsPromise(&m.Message) {
			g.promises.until = 0
		}
	case raftpb.MsgApp:
		g.hearLeader(&m.Message)
		g.askedReplicated = g.askedReplicated || string(m.Context) == replicatedContext
		m.Context = nil
		// A joining replica knows no members, so it cannot apply changes of members from the first entry
		// on. It waits for a snapshot.
		if len(g.conf.Voters) == 0 && m.Index == 0 {
			return
		}
		// An essential group keeps at most as much as a leader may have uncommitted.
		if len(m.Entries) > 0 && s.crowded() && (!g.essential || g.uncommitted > s.cfg.GroupBytesMax) && !g.mayOverdraw(&m.Message) {
			m.Entries = g.small(m.Entries)
		}
	case raftpb.MsgPreVote, raftpb.MsgVote:
		// Raft ignores an election while it hears its leader. If the leader's broker is down, there is
		// nothing to protect.
		if g.soft.Lead != 0 && !g.lead.Leading && !s.notDown(g.lead.Leader) {
			_ = g.node.ForgetLeader()
		}
		if g.endsPromise(&m.Message) {
			g.promises.until = 0
		}
	case raftpb.MsgHeartbeatResp:
		g.hearAnswer(&m.Message)
		// This answers a heartbeat that was sent before the group quiesced. It is no reason to wake.
		if g.quiescence.quiesced {
			g.step(m.Message)
			return
		}
	}
	// Another replica than the leader wakes this one. The leader may not know that, and must wake, too.
	if g.quiescence.quiesced && m.From != g.soft.Lead {
		g.wakeLeader()
	}
	g.wake()
	g.step(m.Message)
}

// small returns the entries at the start that need no space: those that the log has already, and
// Raft's own. A new leader's first entry is one of Raft's own. Without it nothing is committed, so
// no mark can free space.
func (g *Group) small(entries []raftpb.Entry) []raftpb.Entry {
	n := slices.IndexFunc(entries, func(e raftpb.Entry) bool { return !g.log.holds(e.Index, e.Term) })
	if n < 0 {
		return entries
	}
	return entries[:n+datalessPrefix(entries[n:])]
}

// tick advances the clocks of the groups that need one.
func (s *shard) tick() {
	s.wakeSome()
	s.rouseSome()
	all := s.ticking
	keep := all[:0]
	// A group may stop or quiesce during its tick. Then it leaves the list.
	for _, g := range all {
		if g.stopped == nil && !g.single() && !g.quiescence.quiesced {
			g.ageOverdraft(1)
			g.tickGroup()
		}
		if g.stopped != nil || g.single() || g.quiescence.quiesced {
			g.ageOverdraft(g.backlog.overdraftTicks)
			g.ticking = false
			continue
		}
		keep = append(keep, g)
	}
	clear(all[len(keep):])
	s.ticking = keep
	s.tellTicking()
}

// tellTicking updates the number of groups that need ticks. The host sends no ticks while it is 0.
func (s *shard) tellTicking() {
	n := int64(len(s.ticking) + len(s.waking) + s.dozers.count)
	s.stats.ticking.Add(n - s.toldTicking)
	s.toldTicking = n
}

// clock starts the group's clock if it needs one. A group of one needs none: it leads from its
// start, and no other replica can replace it.
func (s *shard) clock(g *Group) {
	if !g.ticking && !g.single() && !g.quiescence.quiesced {
		g.ticking = true
		s.ticking = append(s.ticking, g)
		s.tellTicking()
	}
}

// remove stops a replica and deletes its group from the journal.
func (s *shard) remove(id record.PartitionID, why error) {
	if g := s.groups[id]; g != nil {
		g.stop(fmt.Errorf("%w: group %s", why, id))
	}
	if s.dead != nil {
		return
	}
	s.current().Writes = append(s.current().Writes, journal.Write{Group: id, Remove: true})
}

// touch records that a group may have something ready.
func (s *shard) touch(g *Group) {
	if !g.dirty {
		g.dirty = true
		s.dirty = append(s.dirty, g)
	}
}

func (s *shard) current() *shardWrites {
	if s.batch == nil {
		s.batch = &shardWrites{shard: s}
	}
	return s.batch
}

// emit adds a write to the batch, and the responses that wait for it.
func (s *shard) emit(g *Group, w journal.Write, responses []raftpb.Message) {
	b := s.current()
	b.Writes = append(b.Writes, w)
	if s.cfg.Fault.AckBeforeFlush {
		if w.ConfState != nil {
			g.settled(w.HardState.Commit)
		}
		g.respond(responses)
		return
	}
	g.writesInFlight++
	a := afterFlush{group: g, responses: responses, writes: len(b.Writes), write: true}
	if w.ConfState != nil {
		a.conf = w.HardState.Commit + 1
	}
	b.after = append(b.after, a)
}

// after adds responses that wait for all writes of the group so far.
func (s *shard) after(g *Group, responses []raftpb.Message) {
	b := s.current()
	b.after = append(b.after, afterFlush{group: g, responses: responses, writes: len(b.Writes)})
}

// restoredAfter records that the last write has the mark of a snapshot. The machine is called when
// it is durable.
func (s *shard) restoredAfter(g *Group) {
	b := s.current()
	b.resets = append(b.resets, len(b.Writes)-1)
	b.after = append(b.after, afterFlush{group: g, writes: len(b.Writes), restored: true})
}

// send sends a message, unless it has to wait: for a ConfState (holdsBack) or for a better message
// (putsOff).
func (s *shard) send(g *Group, m raftpb.Message) {
	if !g.holdsBack(&m) && !g.putsOff(&m) {
		s.pass(g, m)
	}
}

// pass sends a message at once, and adds what Raft does not know.
func (s *shard) pass(g *Group, m raftpb.Message) {
	if string(m.Context) != quiesceContext {
		g.quiescence.asked = 0 // this message wakes members that agreed to quiesce
	}
	switch m.Type {
	case raftpb.MsgHeartbeat:
		g.quiescence.sinceBeat = 0
		g.stamp(&m)
	case raftpb.MsgVoteResp:
		g.sendPromise(&m)
	case raftpb.MsgTimeoutNow:
		g.cede()
	case raftpb.MsgSnap:
		g.noteSent(m.To)
	case raftpb.MsgApp:
		if m.Index == 0 {
			g.helpJoin(m.To)
		}
		if g.asksReplicated() {
			m.Context = []byte(replicatedContext)
		}
	}
	if node := g.brokerOf(m.To); node >= 0 {
		s.out = append(s.out, Message{Group: g.id, Node: node, Message: m})
	}
}

// ready is work and take.
func (s *shard) ready() *shardWrites {
	s.work()
	return s.take()
}

// work handles every group that may have something ready, and sends the messages.
func (s *shard) work() {
	if len(s.halting) > 0 {
		s.haltOn()
	}
	// Handling a group can make it, or another one, dirty again.
	for len(s.dirty) > 0 {
		work := s.dirty
		s.dirty = s.spare[:0]
		for _, g := range work {
			g.dirty = false
			if g.stopped == nil {
				g.handle()
				// An installed snapshot may have waited for a leader that is known now.
				if g.install != nil {
					g.useInstall()
				}
			}
		}
		clear(work)
		s.spare = work[:0]
	}
	s.flushOut()
	s.tellMemory()
}

// take returns the writes and responses since the last call, or nil if there are none.
func (s *shard) take() *shardWrites {
	b := s.batch
	s.batch = nil
	return b
}

func (s *shard) flushOut() {
	if len(s.out) == 0 {
		return
	}
	s.stats.messages.Add(int64(len(s.out)))
	s.cfg.Transport.Send(s.out)
	clear(s.out)
	s.out = s.out[:0]
}

// flushed handles that a batch is durable: it delivers the responses. If err is set, the disk
// failed. Then every replica stops, and no response is sent.
func (s *shard) flushed(b *shardWrites, err error) {
	if err != nil {
		s.fail(err)
		return
	}
	for i := range b.after {
		a := &b.after[i]
		if a.promise != nil {
			s.kept(a.promise)
		}
		if a.group.stopped != nil {
			continue
		}
		if a.write {
			a.group.writesInFlight--
		}
		if a.restored {
			a.group.machine.Restored()
		}
		// Messages that wait for the ConfState go out before the responses.
		if a.conf > 0 {
			a.group.settled(a.conf - 1)
		}
		a.group.respond(a.responses)
	}
}

// fail stops every replica for good.
func (s *shard) fail(err error) {
	if s.dead == nil {
		s.dead = err
	}
	s.batch = nil
	clear(s.out)
	s.out = s.out[:0]
	order := s.order
	s.order = nil
	for _, g := range order {
		g.stop(err)
	}
	// Tell callers that wait for a halt. Callbacks may have queued new writes; drop these, too.
	s.haltOn()
	s.batch = nil
	s.breakPromises(err)
	s.tellMemory()
}

// forget removes a stopped group from the shard's tables.
func (s *shard) forget(g *Group) {
	delete(s.groups, g.id)
	s.stats.groups.Add(-1)
	// Remove stopped groups from order in bulk. Doing it for each of thousands of groups would take
	// quadratic time.
	if len(s.order) > 2*len(s.groups)+16 {
		s.order = slices.DeleteFunc(s.order, func(g *Group) bool { return g.stopped != nil })
	}
	if s.state.gone != nil {
		s.state.gone(g.id)
	}
}
