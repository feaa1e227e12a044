package multiraft

import (
	"errors"
	"fmt"
	"slices"

	etcdraft "go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"tidewater/broker/log/journal"
	"tidewater/internal/record"
)

// Snapshots: how a replica catches up when its leader does not have the next entries any more.
//
//	leader                                   follower
//	  │ Raft finds the entries gone
//	  │ StateMachine.Snapshot
//	  ├─ MsgSnap ───────────────────────────►│ keeps the message back
//	  │                                      │ Install copies the data, in the background
//	  │                                      │ gives MsgSnap to Raft, then Restore
//	  │                                      │ writes mark and ConfState to the journal, in one write
//	  │◄──────────────────── acknowledgement ┤
//
// A leader without an answer sends a newer MsgSnap every snapshotTicks. A follower that is still
// copying ignores it. So a lost message costs only time.

// inflightSnapshot is a snapshot that a follower has not acknowledged yet.
type inflightSnapshot struct {
	to    uint64
	ticks int
}

// makeSnapshot implements Snapshot of Raft's Storage.
func (g *Group) makeSnapshot() (raftpb.Snapshot, error) {
	// The snapshot reports the members, so these must be durable here first (holdsBack).
	if !g.Settled() {
		return raftpb.Snapshot{}, etcdraft.ErrSnapshotTemporarilyUnavailable
	}
	// The snapshot contains the present ConfState, which applies from confIndex on. It must not be
	// older than that, nor older than the mark: the entries up to the mark may be gone.
	least := record.Index(max(g.confIndex, uint64(g.mark), 1))
	s, err := g.machine.Snapshot(least)
	if err != nil {
		if !errors.Is(err, ErrNotYet) {
			g.shard.cfg.Log.Warn("failed to create a snapshot for a follower", "partition", g.id.String(), "error", err)
		}
		return raftpb.Snapshot{}, etcdraft.ErrSnapshotTemporarilyUnavailable
	}
	if s.Index < least {
		panic(fmt.Sprintf("multiraft: group %s: snapshot at entry %d, wanted at least %d", g.id, s.Index, least))
	}
	// After a restart, a machine with a store of its own can be ahead of Raft's commit index. Its
	// snapshot must go out anyway, because the next commit may need this follower.
	if uint64(s.Index) > g.applied && !g.log.leadsTo(g.applied, s) {
		return raftpb.Snapshot{}, etcdraft.ErrSnapshotTemporarilyUnavailable
	}
	meta := raftpb.SnapshotMetadata{Index: uint64(s.Index), Term: s.Term, ConfState: g.conf}
	return raftpb.Snapshot{Data: s.Data, Metadata: meta}, nil
}

// leadsTo reports whether the entries after applied reach a snapshot without a change of members.
func (s *storage) leadsTo(applied uint64, to Snapshot) bool {
	if term, err := s.Term(uint64(to.Index)); err != nil || term != to.Term {
		return false
	}
	between := s.entries[applied-s.markIndex : uint64(to.Index)-s.markIndex]
	return !slices.ContainsFunc(between, func(e raftpb.Entry) bool { return e.Type != raftpb.EntryNormal })
}

// helpJoin makes a snapshot possible for a new learner. A learner that joins knows no members and
// refuses the log from entry 1 on (shard.receive). But Raft sends a snapshot only when entry 1 is
// gone from the leader's memory. So this asks the machine for a snapshot, which makes it release
// its first entries soon. Otherwise it might never do so.
func (g *Group) helpJoin(to uint64) {
	if slices.Contains(g.conf.Learners, to) {
		_, _ = g.makeSnapshot() // an error is fine: the next append message asks again
	}
}

// noteSent records a MsgSnap that is being sent.
func (g *Group) noteSent(to uint64) {
	for i := range g.sent {
		if g.sent[i].to == to {
			g.sent[i].ticks = 0
			return
		}
	}
	g.sent = append(g.sent, inflightSnapshot{to: to})
}

// tickSent gives up snapshots without an acknowledgement, so that Raft sends a new one.
func (g *Group) tickSent() {
	keep := g.sent[:0]
	for _, s := range g.sent {
		if s.ticks++; g.lead.Leading && s.ticks >= snapshotTicks {
			g.node.ReportSnapshot(s.to, etcdraft.SnapshotFailure)
			g.drop(false) // an idle group gives room back, too (keepFrom)
			continue
		}
		if g.lead.Leading {
			keep = append(keep, s)
		}
	}
	g.sent = keep
}

// install is a snapshot that this replica is installing.
type install struct {
	message raftpb.Message
	running bool // the machine is copying, or has finished
	ready   bool // the copy is complete, but Raft has not got the message yet
}

// receiveSnapshot keeps a MsgSnap back until the machine has copied the data. Raft would otherwise
// acknowledge a state that is not on this disk.
func (g *Group) receiveSnapshot(m raftpb.Message) {
	if m.Snapshot == nil || m.Term < g.hard.Term {
		return
	}
	if g.has(m.Snapshot) {
		g.step(m) // Raft answers with the end of this log
		return
	}
	// Raft refuses a snapshot without this replica among its members. And without a known sender, the
	// machine cannot copy the data.
	if !isMember(&m.Snapshot.Metadata.ConfState, g.replica) || g.brokerOf(m.From) < 0 {
		return
	}
	// One install at a time. One that has not begun uses the newest snapshot.
	switch in := g.install; {
	case in == nil:
		g.install = &install{message: m}
		g.shard.queueInstall(g)
	case !in.running && m.Snapshot.Metadata.Index >= in.message.Snapshot.Metadata.Index:
		in.message = m
	}
}

// has reports whether the log already contains the last entry of a snapshot.
func (g *Group) has(s *raftpb.Snapshot) bool {
	at := &s.Metadata
	return at.Index <= g.hard.Commit || at.Index <= g.log.last() && g.log.holds(at.Index, at.Term)
}

// queueInstall starts an install when it is its turn. An essential group waits for no other.
func (s *shard) queueInstall(g *Group) {
	if g.essential {
		s.beginInstall(g, g.install)
		return
	}
	at := len(s.installs)
	if g.copiesFirst {
		at = 0
	}
	s.installs = slices.Insert(s.installs, at, g)
	s.beginInstalls()
}

func (s *shard) beginInstalls() {
	for len(s.installs) > 0 && s.installing < s.installsMax {
		g := s.installs[0]
		s.installs = s.installs[1:]
		if g.stopped == nil && g.install != nil && !g.install.running {
			s.beginInstall(g, g.install)
		}
	}
}

func (s *shard) beginInstall(g *Group, in *install) {
	in.running = true
	s.installing++
	s.stats.installs.Add(1)
	at := &in.message.Snapshot.Metadata
	snapshot := Snapshot{
		Index: record.Index(at.Index), Term: at.Term, ConfState: at.ConfState, Data: in.message.Snapshot.Data, Node: g.brokerOf(in.message.From),
	}
	g.machine.Install(snapshot, func(err error) {
		s.state.post(s, func() {
			s.installing--
			g.installed(in, err)
			s.beginInstalls()
		})
	})
}

// installed continues after the machine has copied the data. After an error, the leader's next
// MsgSnap starts again.
func (g *Group) installed(in *install, err error) {
	if g.stopped != nil {
		return
	}
	if err != nil {
		g.install = nil
		g.shard.cfg.Log.Warn("failed to install a snapshot on this replica",
			"partition", g.id.String(), "index", in.message.Snapshot.Metadata.Index, "error", err)
		return
	}
	in.ready = true
	g.useInstall()
}

// useInstall gives the MsgSnap to Raft. A snapshot contains only committed entries, so it is valid
// whoever leads now. But Raft accepts it only from the leader of its current term.
func (g *Group) useInstall() {
	g.handle()
	in := g.install
	if g.stopped != nil || in == nil || !in.ready {
		return
	}
	m := in.message
	if m.Term < g.hard.Term {
		switch g.soft.Lead {
		case 0:
			return // wait until a leader is known
		case g.replica: // this replica leads, so it has all committed entries already
			g.install = nil
			g.machine.Abandon()
			return
		}
		// Pass it on as if the present leader had sent it.
		m.Term, m.From = g.hard.Term, g.soft.Lead
	}
	g.install = nil
	overtaken := g.log.markIndex >= m.Snapshot.Metadata.Index
	g.step(m)
	g.handle()
	// Raft did not use the snapshot. The log has caught up by itself, or Raft has refused the message.
	if g.stopped == nil && (overtaken || g.log.markIndex < m.Snapshot.Metadata.Index) {
		g.machine.Abandon()
	}
}

// restoreTo replaces the log by a snapshot that Raft accepted. The log then begins after it.
func (g *Group) restoreTo(s *raftpb.Snapshot) {
	at := &s.Metadata
	g.shard.forgetEntries(g)
	g.log.markIndex, g.log.markTerm = at.Index, at.Term
	g.applied, g.mark = at.Index, record.Index(at.Index)
	g.conf, g.confDirty, g.confIndex = at.ConfState, true, at.Index
	g.lease.single.Store(g.single())
	g.unsettled, g.heldBack = nil, nil
	data := g.machine.Restore(Snapshot{Index: record.Index(at.Index), Term: at.Term, ConfState: at.ConfState, Data: s.Data, Node: -1})
	// save writes this mark to the journal.
	g.restored = &journal.CheckpointMark{Index: record.Index(at.Index), Term: at.Term, Data: data}
	g.marked = *g.restored
	g.shard.clock(g)
}

// drop removes entries up to the mark from memory. Unless all is set, it keeps some for followers
// that are a little behind.
func (g *Group) drop(all bool) {
	to := uint64(g.mark)
	if !all && !g.single() {
		// Entry 1 is never kept: a new replica gets a snapshot only if entry 1 is gone (helpJoin).
		to = max(g.keepFrom(to), min(to, 1))
	}
	if to <= g.log.markIndex {
		return
	}
	term, err := g.log.Term(to)
	if err != nil {
		panic(fmt.Sprintf("multiraft: group %s: term of entry %d: %v", g.id, to, err))
	}
	g.shard.memory.held -= g.log.release(to, term)
}

// mayNeedCopy reports whether a member is not known to have the entries that have left memory.
func (g *Group) mayNeedCopy(pr *tracker.Progress) bool {
	return pr.State != tracker.StateReplicate && pr.Match < g.log.markIndex
}

// keepFrom returns the entry up to which memory can be released: the last one that all active
// members have, at most mark. If that would keep too much, it returns a later one. The limit is
// keepBytesMax, or keepForCopyBytesMax while a member installs a snapshot. All groups together keep
// at most a quarter of Memory's limit.
func (g *Group) keepFrom(mark uint64) uint64 {
	need, keep := mark, int64(keepBytesMax)
	room := g.shard.cfg.Memory.max/4 - g.shard.keptByAll() + g.log.bytes - g.unreleased
	if g.lead.Leading {
		g.node.WithProgress(func(id uint64, _ etcdraft.ProgressType, pr tracker.Progress) {
			switch {
			case id == g.replica:
			case g.mayNeedCopy(&pr) && (pr.RecentActive || g.answersNow(id)):
				// It may be copying an older offer than pr.PendingSnapshot. Other groups keep some room.
				need, keep = 0, min(keepForCopyBytesMax, room/2)
			case pr.RecentActive && pr.Match > 0:
				need = min(need, pr.Match)
			}
		})
		room = min(room, keep)
	} else {
		// A follower does not know what the others have. It keeps an eighth, in case that it becomes
		// leader.
		need, room = 0, min(room, keep)/8
	}
	at := mark
	for at > max(need, g.log.markIndex) {
		if room -= int64(len(g.log.at(at).Data)); room < 0 {
			break
		}
		at--
	}
	return at
}
