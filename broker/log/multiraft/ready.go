package multiraft

import (
	"errors"
	"fmt"

	etcdraft "go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"tidewater/internal/record"
)

// errTerm stops a replica whose term does not fit into Kafka's leader epoch.
var errTerm = errors.New("term does not fit a leader epoch of 31 bits")

// handle processes everything that Raft has ready: it calls the state machine, and puts writes and
// messages into the shard's current batch.
func (g *Group) handle() {
	// The state machine may call a method of the group that calls handle. The outer call then finishes
	// the work.
	if g.handling {
		return
	}
	g.handling = true
	defer func() { g.handling = false }()
	g.unseen = false
	for g.stopped == nil && g.node.HasReady() {
		rd := g.node.Ready()
		if err := g.handleReady(&rd); err != nil {
			g.stop(err)
			return
		}
		// Send the messages that wait for the ConfState now: the remaining members must learn of the
		// commit, and this replica cannot send anything later.
		if g.removed && g.stopped == nil {
			g.settled(g.applied)
			g.shard.remove(g.id, ErrRemoved)
		}
	}
}

// handleReady processes one Ready. The order is the one that StateMachine documents: role and term
// first, then the log, then commits.
func (g *Group) handleReady(rd *etcdraft.Ready) error {
	if !etcdraft.IsEmptyHardState(rd.HardState) {
		g.hard = rd.HardState
	}
	if g.hard.Term >= TermEnd {
		return fmt.Errorf("%w: group %s, term %d", errTerm, g.id, g.hard.Term)
	}
	g.tellLead(rd.SoftState)
	if !etcdraft.IsEmptySnap(rd.Snapshot) {
		g.restoreTo(&rd.Snapshot)
	}
	if err := g.accept(rd.Entries); err != nil {
		return fmt.Errorf("append to group %s: %w", g.id, err)
	}
	for i := range rd.Messages {
		m := &rd.Messages[i]
		// With AsyncStorageWrites, Raft sends messages to two local threads instead of waiting: "append"
		// makes entries and the hard state durable, "apply" handles committed entries. Their responses go
		// back into Raft when that is done.
		switch m.To {
		case etcdraft.LocalAppendThread:
			g.save(m)
		case etcdraft.LocalApplyThread:
			g.apply(m)
		default:
			g.shard.send(g, *m)
		}
		// A callback of the state machine can stop the replica.
		if g.stopped != nil {
			return nil
		}
	}
	if len(rd.ReadStates) > 0 {
		g.confirmed(rd.ReadStates)
	}
	g.tellCommittedByOthers()
	return nil
}

// tellLead calls Lead if the role, the leader or the term changed.
func (g *Group) tellLead(soft *etcdraft.SoftState) {
	if soft != nil {
		g.soft = *soft
		g.noteCandidacy()
	}
	l := Leadership{Term: g.hard.Term, Leader: g.brokerOf(g.soft.Lead), Leading: g.soft.RaftState == etcdraft.StateLeader}
	// Ready lasts as long as the same term is led. tellReady sets it.
	l.Ready = g.lead.Ready && l.Leading && l.Term == g.lead.Term
	if l == g.lead {
		return
	}
	// The same replica can lead two terms in a row. For clients that is a loss and a new beginning,
	// too.
	lost := g.lead.Leading && (!l.Leading || l.Term != g.lead.Term)
	if lost {
		g.lease.answered.Store(notLeading)
		g.heldBack, g.delayed.messages, g.replication, g.delayed.busy, g.promises.waiting = nil, nil, nil, false, false
	}
	began := l.Leading && (!g.lead.Leading || l.Term != g.lead.Term)
	g.lead, g.quiescence.idle = l, 0
	g.countLed()
	if began {
		g.newLead()
	}
	// There is a leader, so the attempts of an earlier election are over.
	if g.soft.Lead != 0 {
		g.campaignIn, g.tries = 0, 0
	}
	g.callLead()
	if lost {
		g.failReads(g.notLeader())
	}
	g.tellTransfer()
}

// noteCandidacy schedules the next attempt of a candidate. The votes may be split, or another
// replica may still hear the old leader. Raft alone would wait for its election timeout.
func (g *Group) noteCandidacy() {
	switch g.soft.RaftState {
	case etcdraft.StateCandidate, etcdraft.StatePreCandidate:
		// Votes may arrive as late as the answers to other groups. An early retry would void them.
		g.paceBy(g.leaseLength())
		if rank := g.rank(); rank >= 0 {
			g.campaignAfter((1 + rank) * staggerTicks)
		}
	}
}

// brokerOf returns the broker of a replica, or -1 if it is unknown.
func (g *Group) brokerOf(replica uint64) int32 {
	if replica == g.replica {
		return g.shard.cfg.Node
	}
	if replica == 0 || g.nodeOf == nil {
		return -1
	}
	if node, ok := g.nodeOf(replica); ok {
		return node
	}
	return -1
}

// accept adds Raft's new entries to the log.
func (g *Group) accept(entries []raftpb.Entry) error {
	if len(entries) == 0 {
		return nil
	}
	for i := range entries {
		e := &entries[i]
		// Propose has added the leader's own entries already.
		if g.log.holds(e.Index, e.Term) {
			continue
		}
		// The entry conflicts with one from an earlier leader. That one and all after it are replaced.
		if e.Index <= g.log.last() {
			g.cut(e.Index - 1)
		}
		if err := g.enter(*e); err != nil {
			return err
		}
	}
	// Raft always returns entries up to the end of its log. If this log is longer, the rest was
	// replaced.
	if last := entries[len(entries)-1].Index; last < g.log.last() {
		g.cut(last)
	}
	return nil
}

// save queues what Raft wants to have durable, and the responses that may be sent afterwards. A
// commit index alone need not be durable; the next write includes it.
func (g *Group) save(m *raftpb.Message) {
	if g.restored != nil {
		// An installed snapshot. Mark, ConfState and hard state are in one record, so a crash leaves either
		// the old log or the new one.
		w := g.write()
		w.Mark, g.restored = g.restored, nil
		g.shard.emit(g, w, nil)
		g.shard.restoredAfter(g)
		// The responses wait for the write of the mark.
		if len(m.Entries) == 0 {
			g.shard.after(g, m.Responses)
			return
		}
	}
	// There are entries, a new term or a new vote. The responses depend on all of them.
	if len(m.Entries) > 0 || g.hard.Term != g.savedTerm || g.hard.Vote != g.savedVote {
		w := g.write()
		w.Entries = m.Entries
		g.shard.emit(g, w, m.Responses)
		g.reportReplicated(m.Responses)
		return
	}
	// Nothing to write. But the responses may acknowledge entries that are still on their way to the
	// disk.
	if g.writesInFlight > 0 && !g.shard.cfg.Fault.AckBeforeFlush {
		g.shard.after(g, m.Responses)
		g.reportReplicated(m.Responses)
		return
	}
	// Everything is durable already.
	g.askedReplicated = false
	g.respond(m.Responses)
}

// respond delivers responses whose writes are durable: to Raft itself, or to other replicas.
func (g *Group) respond(responses []raftpb.Message) {
	for i := range responses {
		if g.stopped != nil {
			return
		}
		if m := &responses[i]; m.To == g.replica {
			g.step(*m)
		} else {
			g.shard.send(g, *m)
		}
	}
}

// step passes a message to Raft. An error only means that Raft ignored the message.
func (g *Group) step(m raftpb.Message) {
	_ = g.node.Step(m)
	g.unseen = true
	g.shard.touch(g)
}

// apply handles entries that are committed and durable here.
func (g *Group) apply(m *raftpb.Message) {
	ready, conf := false, g.confIndex
	for i := range m.Entries {
		e := &m.Entries[i]
		n := int64(len(e.Data))
		g.uncommitted -= n
		g.shard.memory.uncommitted -= n
		g.applyConf(e)
		// When an entry of its own term is committed, a leader knows everything that was committed before.
		ready = ready || e.Term == g.lead.Term
	}
	g.countLed()
	g.applied = m.Entries[len(m.Entries)-1].Index
	// The members changed. Write them at once: messages wait for that (holdsBack).
	if g.confDirty {
		g.shard.emit(g, g.write(), nil)
	}
	g.machine.Commit(record.Index(g.applied))
	g.tellReads()
	if ready && g.lead.Leading && !g.lead.Ready {
		g.tellReady()
	}
	g.respond(m.Responses)
	if g.confIndex != conf {
		g.leadAlone()
	}
}

// leadAlone starts an election in a group in which this replica is the only member left. No other
// replica can lead, and a group of one has no clock that would start the election.
func (g *Group) leadAlone() {
	if g.stopped != nil || g.lead.Leading || !g.single() {
		return
	}
	if err := g.node.Campaign(); err == nil {
		g.unseen = true
		g.shard.touch(g)
	}
}

// applyConf applies a change of members. An entry that Raft committed but that cannot be decoded is
// a bug in this program.
func (g *Group) applyConf(e *raftpb.Entry) {
	var cc raftpb.ConfChangeI
	switch e.Type {
	case raftpb.EntryConfChange:
		var c raftpb.ConfChange
		if err := c.Unmarshal(e.Data); err != nil {
			panic(fmt.Sprintf("multiraft: group %s: decode membership change at %d: %v", g.id, e.Index, err))
		}
		cc = c
	case raftpb.EntryConfChangeV2:
		var c raftpb.ConfChangeV2
		if err := c.Unmarshal(e.Data); err != nil {
			panic(fmt.Sprintf("multiraft: group %s: decode membership change at %d: %v", g.id, e.Index, err))
		}
		cc = c
	default:
		return
	}
	was := isMember(&g.conf, g.replica)
	g.conf = *g.node.ApplyConfChange(cc)
	g.lease.single.Store(g.single())
	g.confDirty, g.confIndex = true, e.Index
	g.removed = was && !isMember(&g.conf, g.replica)
	g.shard.clock(g)
	g.renewLease()
}
