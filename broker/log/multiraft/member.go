package multiraft

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	etcdraft "go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/confchange"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"tidewater/internal/limit/shrink"
	"tidewater/internal/record"
)

// These limit how many calls of ReadIndex wait in a group at a time. Raft keeps the memory of the
// largest number until the term ends, about 100 bytes for each, and clients can cause such calls in
// all partitions.
const readsMax, essentialReadsMax = 64, 1024

// ConfState is the group's membership as applied here.
func (g *Group) ConfState() raftpb.ConfState { return g.conf }

// Settled reports whether ConfState is durable on this replica. Only then may a caller rely on it,
// for example to delete a replica that is not a member any more.
func (g *Group) Settled() bool { return len(g.unsettled) == 0 || g.unsettled[0] > g.applied }

// noteChange records a change of members that entered the log.
func (g *Group) noteChange(e *raftpb.Entry) {
	if e.Type != raftpb.EntryNormal {
		g.unsettled = append(g.unsettled, e.Index)
	}
}

// settled handles that the ConfState at an Index is durable: it sends the messages that waited for
// it.
func (g *Group) settled(at uint64) {
	g.unsettled = slices.DeleteFunc(g.unsettled, func(i uint64) bool { return i <= at })
	back := g.heldBack
	g.heldBack = nil
	for _, m := range back {
		g.shard.send(g, m)
	}
}

// holdsBack keeps a message until the change of members whose commit it reports is durable here.
//
// Why: a replica that learns that it was removed deletes its group. Suppose that the power then
// fails, and the remaining replicas restart with the old members, because their ConfState was not
// durable. They would need the deleted replica for a majority, and the group could have no leader.
func (g *Group) holdsBack(m *raftpb.Message) bool {
	// unsettled[0] is the oldest change whose ConfState is not durable here. A message whose commit
	// index is below it does not report the change. A replica that was itself removed does not wait:
	// the others must learn of the commit before it stops.
	if len(g.unsettled) == 0 || m.Commit < g.unsettled[0] || g.removed || g.shard.cfg.Fault.AckBeforeFlush {
		return false
	}
	switch m.Type {
	case raftpb.MsgHeartbeat:
		// Heartbeats must not be late. They go at once with a lower commit index.
		m.Commit = g.unsettled[0] - 1
	case raftpb.MsgApp:
		g.heldBack = append(g.heldBack, *m)
		return true
	}
	return false
}

// ProposeConfChangeV2 proposes a change of members and returns the index of its entry. The change
// applies once the entry is committed (Commit, then ConfState). Several changes at once use a joint
// configuration, which Raft leaves by itself unless the change says otherwise.
//
// Errors are those of Propose. ErrDropped also means that another change is in progress, or that a
// replica would become a voter that is not a learner or has not caught up. Any other error means
// that the change is invalid.
func (g *Group) ProposeConfChangeV2(cc raftpb.ConfChangeV2) (record.Index, error) {
	if err := g.admit(1); err != nil {
		return 0, err
	}
	g.wake()
	// Process what Raft has ready first. Then both logs end at the same index, and the role is current.
	if g.handle(); g.stopped != nil || !g.lead.Leading {
		return 0, g.admit(1)
	}
	if !g.Settled() {
		return 0, fmt.Errorf("%w: group %s: the last change of members is not durable yet", ErrDropped, g.id)
	}
	if err := g.checkChange(cc); err != nil {
		return 0, fmt.Errorf("change members of group %s: %w", g.id, err)
	}
	before := g.log.last()
	if err := g.node.ProposeConfChange(cc); err != nil {
		return 0, fmt.Errorf("%w: group %s: %w", ErrDropped, g.id, err)
	}
	g.unseen = true
	g.shard.touch(g)
	g.handle()
	// Raft does not return an error for a change that it refuses because of another one. It appends an
	// empty entry instead.
	if last := g.log.last(); g.stopped != nil || last == before || g.log.at(before+1).Type == raftpb.EntryNormal {
		return 0, fmt.Errorf("%w: group %s: another change of members is under way", ErrDropped, g.id)
	}
	return record.Index(before + 1), nil
}

// checkChange refuses changes at which Raft would panic when they are committed, and voters that
// were not learners before.
func (g *Group) checkChange(cc raftpb.ConfChangeV2) error {
	// Apply the change to a copy of the present configuration.
	t := tracker.MakeProgressTracker(1, 0)
	cfg, progress, err := confchange.Restore(confchange.Changer{Tracker: t, LastIndex: 1}, g.conf)
	if err != nil {
		return fmt.Errorf("read members %v: %w", g.conf, err)
	}
	t.Config, t.Progress = cfg, progress
	change := confchange.Changer{Tracker: t, LastIndex: 1}
	if autoLeave, joint := cc.EnterJoint(); cc.LeaveJoint() {
		_, _, err = change.LeaveJoint()
	} else if joint {
		_, _, err = change.EnterJoint(autoLeave, cc.Changes...)
	} else {
		_, _, err = change.Simple(cc.Changes...)
	}
	if err != nil {
		return err
	}
	// A new voter counts for the majority at once. If it lacked the log, it could delay all commits.
	for _, c := range cc.Changes {
		if c.Type == raftpb.ConfChangeAddNode && !slices.Contains(g.conf.Voters, c.NodeID) && !g.caughtUp(c.NodeID) {
			return fmt.Errorf("%w: replica %d is no learner that has caught up", ErrDropped, c.NodeID)
		}
	}
	return nil
}

// caughtUp reports whether a learner receives entries as they are appended.
func (g *Group) caughtUp(replica uint64) bool {
	caught := false
	g.node.WithProgress(func(id uint64, _ etcdraft.ProgressType, pr tracker.Progress) {
		if id == replica {
			// Below the leader's mark the entries may be gone, and the learner would need a snapshot.
			caught = pr.IsLearner && pr.State == tracker.StateReplicate && pr.Match >= uint64(g.mark)
		}
	})
	return caught
}

// Members returns the group's replicas as their leader knows them, in the order of their ids. It
// returns nil on a replica that is not the leader.
func (g *Group) Members() []Member {
	if g.stopped != nil || !g.lead.Leading {
		return nil
	}
	var all []Member
	g.node.WithProgress(func(id uint64, _ etcdraft.ProgressType, pr tracker.Progress) {
		all = append(all, Member{
			Replica: id, Voter: !pr.IsLearner, Match: record.Index(pr.Match),
			Active: pr.RecentActive || g.answersNow(id), Copying: pr.State == tracker.StateSnapshot,
			MayNeedCopy: g.mayNeedCopy(&pr),
		})
	})
	return all
}

// answersNow reports whether a member answers. Raft's own flag is cleared once per election
// timeout, until the next answer. In a quiesced group there are no heartbeats, so the state of the
// member's broker counts.
func (g *Group) answersNow(replica uint64) bool {
	if replica == g.replica || g.quiescence.quiesced {
		return replica == g.replica || g.shard.isUp(g.brokerOf(replica))
	}
	i := g.renewal.answerOf(replica)
	return i >= 0 && g.shard.state.now()-g.renewal.answers[i].sent < max(g.renewal.answers[i].lease, electionTicks*int64(g.shard.cfg.TickEvery))
}

// transfer is a transfer of leadership in progress.
type transfer struct {
	to    uint64
	ticks int
	begun bool // Raft was told
	done  func(error)
}

// Transfer transfers the leadership to another replica. Proposals are dropped until it leads or an
// election timeout has passed. done, which may be nil, is called once, on the shard's loop: with
// nil when the other replica leads, else with ErrNotLeader, ErrTransfer or ErrStopped.
func (g *Group) Transfer(to uint64, done func(error)) {
	if done == nil {
		done = func(error) {}
	}
	switch {
	case g.stopped != nil:
		done(fmt.Errorf("%w: group %s", ErrStopped, g.id))
		return
	case !g.lead.Leading:
		done(g.notLeader())
		return
	case to == g.replica:
		done(nil)
		return
	case !slices.Contains(g.conf.Voters, to):
		done(fmt.Errorf("%w: group %s: replica %d is no voter", ErrTransfer, g.id, to))
		return
	}
	g.wake()
	g.endTransfer(fmt.Errorf("%w: group %s: another transfer came", ErrTransfer, g.id))
	g.transfer = &transfer{to: to, done: done}
	g.handOver()
}

// handOver starts a transfer when no promise to an earlier leader is left. Voters forget all
// promises when they vote for the next leader, because this leader has ended its lease (lease.go).
// The lease of an earlier leader may still run until its promises end.
func (g *Group) handOver() {
	t := g.transfer
	if t == nil || t.begun || g.shard.state.now() < g.promises.waitUntil {
		return
	}
	t.begun = true
	g.node.TransferLeader(t.to)
	g.unseen = true
	g.shard.touch(g)
}

// tellTransfer reports the result of a transfer, if there is one.
func (g *Group) tellTransfer() {
	t := g.transfer
	switch {
	case t == nil:
	case g.soft.Lead == t.to:
		g.endTransfer(nil)
	// A third replica leads, or the other one did not become leader in time.
	case g.soft.Lead != 0 && g.soft.Lead != g.replica || t.ticks > 2*electionTicks:
		g.endTransfer(fmt.Errorf("%w: group %s: to replica %d, term %d is led by %d", ErrTransfer, g.id, t.to, g.hard.Term, g.soft.Lead))
	}
}

func (g *Group) endTransfer(err error) {
	if t := g.transfer; t != nil {
		g.transfer = nil
		t.done(err)
	}
}

// read is a call of ReadIndex that waits for the confirmation of this leader.
type read struct {
	id    uint64
	index uint64 // the commit index that a majority confirmed, 0 before
	done  func(record.Index, error)
}

// ReadIndex confirms that this replica was the leader after the call began. done is called once, on
// the shard's loop: with the index of the last Commit, which covers everything that was committed
// before the call, or with ErrNotLeader, ErrBusy or ErrStopped.
func (g *Group) ReadIndex(done func(record.Index, error)) {
	switch {
	case g.stopped != nil:
		done(0, fmt.Errorf("%w: group %s", ErrStopped, g.id))
		return
	case !g.lead.Leading:
		done(0, g.notLeader())
		return
	case len(g.reads) >= essentialReadsMax, len(g.reads) >= readsMax && !g.essential:
		done(0, fmt.Errorf("%w: group %s: %d wait for the leader's confirmation", ErrBusy, g.id, len(g.reads)))
		return
	case g.shard.cfg.Fault.StaleReads:
		done(record.Index(g.applied), nil)
		return
	}
	g.wake()
	g.readID++
	g.reads = append(g.reads, read{id: g.readID, done: done})
	// The heartbeats of this read also renew the lease. For that they carry the time at which they were
	// sent (lease.go).
	context := binary.BigEndian.AppendUint64(make([]byte, 0, 3*stampBytes), g.readID)
	g.node.ReadIndex(g.appendStamp(context))
	g.unseen = true
	g.shard.touch(g)
}

// confirmed records the reads that a majority has confirmed.
func (g *Group) confirmed(states []etcdraft.ReadState) {
	for _, st := range states {
		id := binary.BigEndian.Uint64(st.RequestCtx)
		for i := range g.reads {
			if g.reads[i].id == id {
				// 0 stands for "not confirmed".
				g.reads[i].index = max(st.Index, 1)
			}
		}
	}
	g.tellReads()
}

// tellReads answers the reads that are confirmed, if this replica has applied everything up to
// their index.
func (g *Group) tellReads() {
	var done []read
	g.reads = slices.DeleteFunc(g.reads, func(r read) bool {
		ok := r.index > 0 && r.index <= max(g.applied, 1)
		if ok {
			done = append(done, r)
		}
		return ok
	})
	g.reads = shrink.Slice(g.reads)
	// Answer only when g.reads is consistent: done may call ReadIndex again.
	for _, r := range done {
		r.done(record.Index(g.applied), nil)
	}
}

func (g *Group) failReads(err error) {
	reads := g.reads
	g.reads = nil
	for _, r := range reads {
		r.done(0, err)
	}
}

func (g *Group) notLeader() error {
	return &NotLeaderError{Group: g.id, Term: g.lead.Term, Leader: g.lead.Leader}
}

// isMember reports whether a ConfState contains the replica.
func isMember(c *raftpb.ConfState, replica uint64) bool {
	return slices.Contains(c.Voters, replica) || slices.Contains(c.Learners, replica) ||
		slices.Contains(c.VotersOutgoing, replica) || slices.Contains(c.LearnersNext, replica)
}

// members returns all replicas of a ConfState, each once, in ascending order.
func members(c *raftpb.ConfState) []uint64 {
	all := slices.Concat(c.Voters, c.Learners, c.VotersOutgoing, c.LearnersNext)
	slices.Sort(all)
	return slices.Compact(all)
}

// errNoMembers: the journal has entries of a group, but no members. Only a replica that is waiting
// to join has no members, and it has no entries either.
var errNoMembers = errors.New("no ConfState in the journal")
