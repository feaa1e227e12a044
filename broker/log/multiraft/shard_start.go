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

// start starts a replica. It calls the machine's Append for every entry that the journal has above
// the mark, and Commit for those that were committed.
func (s *shard) start(gc GroupConfig, known *journal.Group) error {
	if s.dead != nil {
		return fmt.Errorf("start group %s: %w: %w", gc.ID, ErrStopped, s.dead)
	}
	if s.groups[gc.ID] != nil {
		return fmt.Errorf("start group %s: it is started already", gc.ID)
	}
	g, err := s.newGroup(gc, known)
	if err != nil {
		return fmt.Errorf("start group %s: %w", gc.ID, err)
	}
	s.groups[gc.ID] = g
	s.order = append(s.order, g)
	g.unreleased = g.log.bytes // the log begins at the mark
	s.memory.add(memoryUse{g.log.bytes, g.unreleased, g.uncommitted})
	s.stats.groups.Add(1)
	// Write the first state of a new replica. At the next start the journal then knows that the replica
	// exists.
	if known == nil {
		w := g.write()
		if gc.Mark != nil {
			w.Mark = gc.Mark
		}
		s.emit(g, w, nil)
	}
	s.clock(g)
	// After a restart of all brokers, the preferred replica should time out first. The others slow
	// their clocks until they hear a leader. So few votes are split, and few leaders move afterwards.
	if known != nil && gc.halted == nil && g.order != nil && !g.essential && g.rank() > 0 {
		g.clock.skip = 2
	}
	// The journal may know the group already. Founding voters campaign early only if it does not.
	if err := g.firstCampaign(known == nil && gc.Origin == Founding); err != nil {
		g.stop(err)
		return fmt.Errorf("start group %s: campaign: %w", gc.ID, err)
	}
	g.unseen = true
	s.touch(g)
	g.goOn(gc.halted)
	return nil
}

// newGroup creates a replica with its log and Raft node, and replays the log to its machine. It
// does not add the replica to the shard.
func (s *shard) newGroup(gc GroupConfig, known *journal.Group) (*Group, error) {
	g := &Group{id: gc.ID, replica: gc.Replica, shard: s, machine: gc.StateMachine, onLead: gc.OnLead, nodeOf: gc.NodeOf,
		order: gc.Order, delayed: delayedCommits{prompt: gc.Prompt}, sum: gc.Sum, essential: gc.Essential, copiesFirst: gc.CopiesFirst, lease: new(lease)}
	if err := g.restore(gc, known); err != nil {
		return nil, err
	}
	g.log.snapshot = g.makeSnapshot
	var err error
	g.node, err = etcdraft.NewRawNode(&etcdraft.Config{
		ID: gc.Replica, ElectionTick: electionTicks, HeartbeatTick: heartbeatTicks,
		Storage: &g.log, Applied: g.applied, AsyncStorageWrites: true,
		MaxSizePerMsg: messageBytesMax, MaxCommittedSizePerReady: messageBytesMax << 4,
		MaxInflightMsgs: inflightMessages, MaxInflightBytes: inflightBytes, CheckQuorum: true, PreVote: true,
		DisableProposalForwarding: !s.cfg.Fault.Forward, StepDownOnRemoval: true,
		Logger: raftLogger{s.cfg.Log, gc.ID},
	})
	if err != nil {
		return nil, err
	}
	return g, g.replay()
}

// firstCampaign starts the election of a replica that is the only voter. In a group that is being
// founded, all voters start at the same time. They campaign soon and one after the other, instead
// of waiting for Raft's election timeout.
func (g *Group) firstCampaign(founding bool) error {
	if len(g.conf.Voters) == 1 && g.conf.Voters[0] == g.replica && len(g.conf.VotersOutgoing) == 0 {
		if err := g.node.Campaign(); err != nil {
			return err
		}
	}
	if founding && !g.single() {
		if rank := g.rank(); rank >= 0 {
			g.campaignAfter(1 + rank*staggerTicks)
		}
	}
	return nil
}

// restore sets the group's state from the journal, or the first state of a new group.
func (g *Group) restore(gc GroupConfig, known *journal.Group) error {
	if gc.Replica == 0 || gc.StateMachine == nil {
		return errors.New("replica id and state machine are needed")
	}
	if gc.FloorTerm >= TermEnd-1 {
		return fmt.Errorf("%w: floor %d", errTerm, gc.FloorTerm)
	}
	// The disk lost the log of this replica. With an empty log it could vote for a leader that lacks
	// entries which this replica acknowledged. So it must not start.
	if known == nil && gc.Origin == Resuming && !g.shard.cfg.Fault.WipedRejoins {
		return fmt.Errorf("%w: replica %d", ErrMissing, gc.Replica)
	}
	// A joining replica without a log starts empty: it gets its members from the leader's snapshot.
	l := &g.log
	if known != nil {
		l.hard, l.conf = known.HardState, known.ConfState
		l.markIndex, l.markTerm = uint64(known.Mark.Index), known.Mark.Term
		g.marked = known.Mark
		l.entries, l.bytes = known.Entries, dataBytes(known.Entries)
		l.hard.Commit = max(l.hard.Commit, l.markIndex)
	} else if gc.Origin != Joining {
		l.conf.Voters = slices.Clone(gc.Voters)
		if len(l.conf.Voters) == 0 {
			l.conf.Voters = []uint64{gc.Replica}
		}
		slices.Sort(l.conf.Voters)
		if gc.Mark != nil {
			l.markIndex, l.markTerm = uint64(gc.Mark.Index), gc.Mark.Term
			g.marked = *gc.Mark
		}
		l.hard = raftpb.HardState{Term: max(gc.FloorTerm, l.markTerm), Commit: l.markIndex}
	}
	if len(l.conf.Voters) == 0 && l.last() > 0 {
		return fmt.Errorf("%w: %w", journal.ErrCorrupt, errNoMembers)
	}
	// A commit index is written only after its entries, so the journal has lost some.
	if l.hard.Commit > l.last() {
		return fmt.Errorf("%w: entry %d was committed, log ends at %d", journal.ErrCorrupt, l.hard.Commit, l.last())
	}
	if known != nil {
		// The last process may have answered its leader just before it ended. Promises are not on disk, so
		// assume the longest one.
		g.promiseLease(g.longestLease())
	}
	g.hard, g.conf, g.confDirty = l.hard, l.conf, known == nil
	g.lease.single.Store(g.single())
	g.savedTerm, g.savedVote = l.hard.Term, l.hard.Vote
	g.applied, g.mark = l.hard.Commit, record.Index(l.markIndex)
	// ConfState includes the changes of members up to the commit index. Later ones still have to be
	// applied.
	for i := range l.entries {
		switch e := &l.entries[i]; {
		case e.Index > g.applied:
			g.noteChange(e)
		case e.Type != raftpb.EntryNormal:
			g.confIndex = e.Index
		}
	}
	g.lead = Leadership{Term: l.hard.Term, Leader: -1}
	return nil
}

// replay calls the machine with the log that the journal had.
func (g *Group) replay() error {
	for i := range g.log.entries {
		e := &g.log.entries[i]
		if e.Index > g.applied {
			g.uncommitted += int64(len(e.Data))
		}
		if err := g.machine.Append(view(e)); err != nil {
			return fmt.Errorf("replay entry %d: %w", e.Index, err)
		}
	}
	if g.applied > g.log.markIndex {
		g.machine.Commit(record.Index(g.applied))
	}
	return nil
}
