package multiraft

import (
	"errors"
	"fmt"
	"slices"

	etcdraft "go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/log/journal"
	"tidewater/internal/record"
)

// Group is one replica of one Raft group. It belongs to its shard: call its methods only from tasks
// given to Do and from state machines. On a replica that has stopped they return ErrStopped or
// nothing.
type Group struct {
	id      record.PartitionID
	replica uint64
	shard   *shard
	machine StateMachine
	onLead  func(Leadership)                     // GroupConfig.OnLead
	sum     func(sum uint32, data []byte) uint32 // GroupConfig.Sum
	nodeOf  func(uint64) (int32, bool)
	order   func() []uint64 // nil: any order
	node    *etcdraft.RawNode
	log     storage
	stopped error

	essential   bool // GroupConfig.Essential
	copiesFirst bool // GroupConfig.CopiesFirst

	lead Leadership
	soft etcdraft.SoftState // Raft's newest; Raft reports it only when it changes
	// hard is Raft's newest hard state. savedTerm and savedVote are the newest that the journal got.
	hard              raftpb.HardState
	savedTerm         uint64
	savedVote         uint64
	applied           uint64 // committed, durable here, and passed to the machine by Commit
	committedByOthers uint64 // passed to the machine by CommittedByOthers, maybe not durable here
	// mark is the newest mark that the journal got. Memory may still have entries below it, from
	// log.markIndex on.
	mark record.Index
	// marked is the same mark with its data.
	marked journal.CheckpointMark
	// conf is the ConfState at applied.
	conf      raftpb.ConfState
	confDirty bool   // the journal has not got conf yet
	confIndex uint64 // the entry with the newest change in conf; 0: none
	// unsettled are the changes of members in the log whose ConfState is not durable here, in order.
	// heldBack are messages that report their commit (holdsBack).
	unsettled []uint64
	heldBack  []raftpb.Message
	delayed   delayedCommits

	uncommitted    int64 // size of the entries above applied, in bytes
	unreleased     int64 // size of the entries above mark, in bytes
	ledUnwritten   int64 // see countLed
	writesInFlight int   // batches with writes of this group not yet flushed

	dirty   bool // is in shard.dirty
	ticking bool // is in shard.ticking
	// unseen: Raft may have entries or a role that the machine has not got yet.
	unseen bool
	// handling: a Ready is being processed, so Raft's log may be ahead of this one.
	handling bool
	// removed: the newest ConfState does not contain this replica.
	removed bool

	transfer *transfer
	reads    []read
	readID   uint64

	// lease is until when clients may read from this leader. The three fields after it decide when a
	// lease may begin or continue (lease.go).
	lease        *lease
	renewal      leaseRenewal
	promises     leasePromises
	confirmation termConfirmation

	quiescence quiescence
	clock      raftClock
	// campaignIn is the number of ticks until this replica starts an election. tries counts its
	// elections since there was a leader.
	campaignIn, tries int

	// replication is nil unless this leader was asked about entries in memory. askedReplicated: an
	// append message of the leader requested a report. See replicated.go.
	replication     *replication
	askedReplicated bool

	// halting is the callback of a halt that waits for a flush; nil if there is none.
	halting func(*HaltedReplica, error)

	sent     []inflightSnapshot // snapshots without an acknowledgement
	stuck    stuckMark          // see relocate.go
	backlog  backlog
	install  *install
	restored *journal.CheckpointMark // the mark of a snapshot that Raft accepted, until it is written
}

// ID returns the id of the group.
func (g *Group) ID() record.PartitionID { return g.id }

// Replica returns the id of this replica in the group.
func (g *Group) Replica() uint64 { return g.replica }

// Leadership returns what the machine got by the last call of Lead.
func (g *Group) Leadership() Leadership { return g.lead }

// LastIndex returns the index of the last entry in this replica's log, durable or not.
func (g *Group) LastIndex() record.Index { return record.Index(g.log.last()) }

// Committed returns what the machine got by the last call of Commit.
func (g *Group) Committed() record.Index { return record.Index(g.applied) }

// Err returns why the replica stopped, or nil while it runs.
func (g *Group) Err() error { return g.stopped }

// Propose appends data to the log and returns its index. The term is that of Leadership.
// StateMachine.Append is called before Propose returns. A Commit at or above the index means that a
// majority has the entry on disk. A Truncate below the index means that the entry was not committed
// and never will be. data belongs to the log from now on.
//
// After an error nothing has changed: ErrNotLeader, ErrDropped, ErrBusy, ErrFull, ErrTooLarge or
// ErrStopped. Call Propose from tasks; inside a call of the state machine it returns ErrDropped.
func (g *Group) Propose(data []byte) (record.Index, error) {
	if err := g.admit(len(data)); err != nil {
		return 0, err
	}
	g.wake()
	if g.unseen {
		// Raft's log may be ahead, for example by a change of members in the same task. Process it first,
		// so that the next index is the same in both logs.
		if g.handle(); g.stopped != nil || !g.lead.Leading {
			return 0, g.admit(len(data))
		}
	}
	if !g.lead.Leading {
		return g.forward(data)
	}
	if err := g.node.Propose(data); err != nil {
		if errors.Is(err, etcdraft.ErrProposalDropped) {
			return 0, fmt.Errorf("%w: group %s, term %d", ErrDropped, g.id, g.lead.Term)
		}
		return 0, fmt.Errorf("propose to group %s: %w", g.id, err)
	}
	// Add the entry to this log at once, so that the caller gets its index. Raft returns the same entry
	// with its next Ready, and accept skips it.
	index := g.log.last() + 1
	g.delayed.proposed++
	g.shard.stats.proposals.Add(1)
	g.shard.touch(g)
	if err := g.enter(raftpb.Entry{Index: index, Term: g.lead.Term, Data: data}); err != nil {
		g.stop(err)
		return 0, fmt.Errorf("%w: %w", ErrStopped, err)
	}
	return record.Index(index), nil
}

// forward passes a proposal to the leader. Only Fault.Forward uses it.
func (g *Group) forward(data []byte) (record.Index, error) {
	if err := g.node.Propose(data); err != nil {
		return 0, g.notLeader()
	}
	g.unseen = true
	g.shard.touch(g)
	return record.Index(g.log.last() + 1), nil
}

// admit returns an error if a proposal of n bytes cannot be made now.
func (g *Group) admit(n int) error {
	s := g.shard
	switch {
	case g.stopped != nil:
		return fmt.Errorf("%w: group %s", ErrStopped, g.id)
	case !g.lead.Leading && !s.cfg.Fault.Forward:
		return g.notLeader()
	case g.halting != nil:
		return fmt.Errorf("%w: group %s is being halted", ErrBusy, g.id)
	case g.handling:
		return fmt.Errorf("%w: group %s: proposed from inside a state machine call", ErrDropped, g.id)
	case n == 0:
		return fmt.Errorf("propose to group %s: no data", g.id)
	case n > s.cfg.EntryBytesMax:
		return fmt.Errorf("%w: %d bytes, at most %d", ErrTooLarge, n, s.cfg.EntryBytesMax)
	case s.full() && !g.essential:
		return fmt.Errorf("%w: journal takes no entries", ErrFull)
	}
	size := int64(n)
	// The first proposal is accepted whatever its size. Otherwise a limit below the largest batch could
	// stop a group forever.
	if g.uncommitted > 0 && g.uncommitted+size > s.cfg.GroupBytesMax {
		return fmt.Errorf("%w: group %s has %d uncommitted bytes", ErrBusy, g.id, g.uncommitted)
	}
	if all := s.unreleasedByAll(); all > 0 && all+size > s.cfg.Memory.max {
		return fmt.Errorf("%w: %d bytes of entries in memory, at most %d", ErrBusy, all, s.cfg.Memory.max)
	}
	return nil
}

// Release records that all entries up to m.Index are in synced segments. These entries must be
// committed. The journal can drop them once the mark is written. Memory drops them now, except
// those that a follower that is a little behind needs next. A mark that is not above the last one
// is ignored.
func (g *Group) Release(m journal.CheckpointMark) {
	if g.stopped != nil || m.Index <= g.mark {
		return
	}
	// A wrong mark would make the journal drop entries that are in no segment. So stop the process
	// before that.
	if uint64(m.Index) > g.applied {
		panic(fmt.Sprintf("multiraft: group %s: mark %d is above committed entry %d", g.id, m.Index, g.applied))
	}
	term, err := g.log.Term(uint64(m.Index))
	if err != nil || term != m.Term {
		panic(fmt.Sprintf("multiraft: group %s: mark %d has term %d, the log %d", g.id, m.Index, m.Term, term))
	}
	released := dataBytes(g.log.entries[uint64(g.mark)-g.log.markIndex : uint64(m.Index)-g.log.markIndex])
	g.unreleased -= released
	g.shard.memory.unreleased -= released
	g.countLed()
	g.mark, g.marked = m.Index, m
	g.drop(false)
	w := g.write()
	w.Mark = &m
	g.shard.emit(g, w, nil)
}

// Entries returns the entries in memory from lo up to, but not including, hi: at least one, and
// then up to bytesMax. If lo was dropped from memory after a Release, it returns nil.
func (g *Group) Entries(lo, hi record.Index, bytesMax int) []Entry {
	if uint64(lo) <= g.log.markIndex {
		return nil
	}
	hi = min(hi, record.Index(g.log.last()+1))
	var out []Entry
	for i, left := lo, bytesMax; i < hi; i++ {
		e := g.log.at(uint64(i))
		if left -= len(e.Data); left < 0 && len(out) > 0 {
			break
		}
		out = append(out, view(e))
	}
	return out
}

// enter appends one entry to the log and calls the machine.
func (g *Group) enter(e raftpb.Entry) error {
	g.quiescence.idle = 0
	g.log.append(e)
	g.noteChange(&e)
	n := int64(len(e.Data))
	g.uncommitted += n
	g.unreleased += n
	g.shard.memory.add(memoryUse{n, n, n})
	g.countPair()
	return g.machine.Append(view(&e))
}

// cut removes the entries above last from the log and calls the machine.
func (g *Group) cut(last uint64) {
	n := g.log.truncate(last)
	g.unsettled = slices.DeleteFunc(g.unsettled, func(i uint64) bool { return i > last })
	g.uncommitted -= n
	g.unreleased -= n
	g.shard.memory.add(memoryUse{-n, -n, -n})
	g.machine.Truncate(record.Index(last))
}

// callLead reports g.lead: first to the machine, because whoever hears of it by OnLead may use the
// machine at once.
func (g *Group) callLead() {
	g.machine.Lead(g.lead)
	if g.onLead != nil {
		g.onLead(g.lead)
	}
}

// write returns a write for the journal with the group's newest hard state, and the ConfState if it
// has changed. The commit index in it is the applied one, not Raft's: the ConfState next to it
// contains exactly the changes of members up to applied. After a restart, Raft applies the later
// ones again.
func (g *Group) write() journal.Write {
	w := journal.Write{Group: g.id, HardState: &raftpb.HardState{Term: g.hard.Term, Vote: g.hard.Vote, Commit: g.applied}, Sum: g.sum, Essential: g.essential}
	if g.confDirty {
		conf := g.conf
		w.ConfState = &conf
		g.confDirty = false
	}
	g.savedTerm, g.savedVote = g.hard.Term, g.hard.Vote
	return w
}

// single reports whether the group has no other member. Then it needs no clock: no other replica
// can lead, and there are no messages to send.
func (g *Group) single() bool {
	c := &g.conf
	return len(c.Voters) == 1 && c.Voters[0] == g.replica && len(c.Learners)+len(c.VotersOutgoing)+len(c.LearnersNext) == 0
}

// stop stops the replica. Afterwards nothing of it is processed, written or sent.
func (g *Group) stop(err error) {
	if g.stopped != nil {
		return
	}
	g.stopped = err
	g.node = nil
	was := g.lead
	g.lead = Leadership{Term: g.lead.Term, Leader: -1}
	g.lease.answered.Store(notLeading)
	s := g.shard
	s.forgetEntries(g)
	g.heldBack, g.delayed.messages, g.replication = nil, nil, nil
	// The entries are gone, but LastIndex must not be below Committed.
	g.log.markIndex = max(g.log.markIndex, g.applied)
	if g.quiescence.quiesced {
		g.quiescence.quiesced = false
		s.stats.quiesced.Add(-1)
		g.endDoze()
	}
	s.forget(g)
	// In a group with other members, one of them becomes leader.
	if !g.single() && g.lead != was {
		g.callLead()
	}
	g.machine.Stopped(err)
	if g.onLead != nil {
		g.onLead(g.lead)
	}
	g.endTransfer(fmt.Errorf("%w: group %s", ErrStopped, g.id))
	g.failReads(fmt.Errorf("%w: group %s", ErrStopped, g.id))
}
