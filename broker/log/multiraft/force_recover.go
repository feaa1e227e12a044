package multiraft

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/log/journal"
)

// ForceRecover turns what the journal recovered of one replica into a group of one, after the group
// has lost its majority for good. The new group has a new replica id and a term above aboveTerm.
//
// The whole log stays, including entries that may not have been committed: they may have been
// acknowledged. Old members cannot disturb the new group, because their messages are addressed to
// the old id.
//
// The caller must make the write durable before it starts the group. changed is false if the group
// already has this id, so an interrupted call can be repeated. g is updated to match the write.
func ForceRecover(g *journal.Group, replica, aboveTerm uint64) (w journal.Write, changed bool, err error) {
	if slices.Contains(members(&g.ConfState), replica) {
		return w, false, nil
	}
	// A replica that never finished joining has no log to continue from.
	if len(members(&g.ConfState)) == 0 {
		return w, false, fmt.Errorf("%w: group %s: the replica never got its group's log", ErrMissing, g.ID)
	}
	term := max(g.HardState.Term, g.Mark.Term, aboveTerm)
	if term >= TermEnd-1 {
		return w, false, fmt.Errorf("%w: reform group %s above term %d", errTerm, g.ID, term)
	}
	// The new leader is elected in the next term, which is above all of these. No vote is kept: the
	// only voter is new.
	hard := raftpb.HardState{Term: term, Commit: max(g.HardState.Commit, uint64(g.Mark.Index))}
	conf := raftpb.ConfState{Voters: []uint64{replica}}
	w = journal.Write{Group: g.ID, HardState: &hard, ConfState: &conf}
	// The rest of the log is committed as soon as the new group has a leader. Changes of members in it
	// are about the old members and must not be applied. They become empty entries, so that every index
	// stays as it is.
	first := slices.IndexFunc(g.Entries, func(e raftpb.Entry) bool { return e.Index > hard.Commit && e.Type != raftpb.EntryNormal })
	if first >= 0 {
		g.Entries = slices.Clone(g.Entries)
		for i := first; i < len(g.Entries); i++ {
			if e := &g.Entries[i]; e.Type != raftpb.EntryNormal {
				e.Type, e.Data = raftpb.EntryNormal, nil
			}
		}
		// In the journal, entries replace everything from their first index on, so all that follow are
		// written again, too.
		w.Entries = g.Entries[first:]
	}
	g.HardState, g.ConfState = hard, conf
	return w, true, nil
}
