package multiraft

import "tidewater/internal/record"

// Answering producers before the leader's own disk has the entry.
//
// An entry is committed when a majority of the replicas has it on disk. If the leader's own disk is
// slow for a moment, its followers can flush an entry first:
//
//	leader's disk     ├──────────── flush of entry 7 ────────────┤ Commit(7)
//	follower 1        ├─ flush ─┤ ack ─┐
//	follower 2        ├─ flush ─┤ ack ─┴─► CommittedByOthers(7): answer producers, serve readers
//
// Whatever must not be ahead of the leader's own disk waits for Commit: changes of members, the
// partition's commands (log start, archived end), writes to segments, and the commit index in the
// journal.
//
// A leader that crashes can lack such entries when it restarts. It cannot become leader without
// them: every majority contains a replica that has them on disk and refuses to vote for it.

// tellCommittedByOthers calls CommittedByOthers on a leader when Raft's commit index is ahead of
// the last Commit.
func (g *Group) tellCommittedByOthers() {
	// hard.Commit is Raft's commit index, applied the last Commit. They differ while entries are
	// committed that this disk has not flushed. Only a leader that is Ready answers clients, so others
	// can wait for Commit.
	if !g.lead.Ready || g.hard.Commit <= max(g.applied, g.committedByOthers) {
		return
	}
	g.committedByOthers = g.hard.Commit
	g.machine.CommittedByOthers(record.Index(g.committedByOthers))
}
