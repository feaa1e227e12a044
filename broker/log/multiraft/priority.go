package multiraft

import (
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/log/journal"
	"tidewater/internal/record"
)

// What happens to writes while the journal is full.
//
// A full journal refuses entries with clients' data. Other writes must not wait behind them. Marks
// and removals free space. Votes elect leaders, and without a leader nothing is committed, so no
// mark can advance. A mark says up to which entry a group's log is in synced segments, so the
// journal can drop these entries.
//
//	waiting writes of one group     appended ahead of them
//	  entries 5 to 7
//	  hard state, term 3            ┐
//	  mark 2                        ├─► one write: hard state of term 4, mark 2
//	  hard state, term 4            ┘
//	entries 5 to 7 wait for space; only they are still in the queue
//
// The rules:
//
//   - Writes of groups without refused entries are appended as usual, unless they have client data.
//     The entries of an essential group do not count as client data.
//   - Of the other groups, the newest hard state, ConfState and mark are appended in one write,
//     because the commit index and the members must match after a crash. That is safe without the
//     entries. The commit index covers only entries that were flushed before. Nobody was told that
//     the refused entries are durable, so a crash may lose them. A vote was granted with the
//     refused entries in the log, so the candidate's log is also up to date compared to a shorter
//     one.
//   - A response that depends on the hard state alone (a vote, a rejection) is sent as soon as the
//     hard state is durable. A response that depends on entries waits for these entries.
//   - If later entries of the group replace refused ones, the refused ones are dropped, together
//     with the responses that would acknowledge them.

// writeBacklog is a group with a refused write, and the states that wait in or behind that write.
type writeBacklog struct {
	newest journal.Write    // the newest of each state, without entries
	writes []*journal.Write // the waiting writes that these states come from
	// removed: the removal of the group was refused, too. Later writes belong to a new replica of the
	// group, so their states must not be appended before the removal.
	removed bool
}

// writePriority appends the waiting writes that may be appended ahead of refused entries. It
// returns how many writes it appended. The caller flushes.
func (c *journalWriter) writePriority() (int, error) {
	appended := 0
	blocked := map[record.PartitionID]*writeBacklog{}
	// The groups of blocked, oldest first. The order of writes in the journal must not depend on the
	// order of a map.
	var order []*writeBacklog
	for i, b := range c.waiting {
		for k := b.next; k < len(b.Writes); k++ {
			w := &b.Writes[k]
			if empty(w) {
				continue
			}
			// A removal is always tried: what waits before it is obsolete. Any other write is appended only
			// if none of its group waits before it, and if it has no client data. The journal reserves some
			// space for such writes.
			g, passed := blocked[w.Group], false
			if w.Remove || g == nil && (w.Essential || datalessPrefix(w.Entries) == len(w.Entries)) {
				var err error
				if passed, err = c.pass(*w); err != nil {
					return appended, err
				}
			}
			// The write waits. If nothing of its group waited before, the later writes of the group queue up
			// behind it. Its states are collected and appended below.
			if !passed {
				if g == nil {
					g = &writeBacklog{newest: journal.Write{Group: w.Group}}
					blocked[w.Group] = g
					order = append(order, g)
				}
				g.add(w)
				continue
			}
			appended++
			// The removal is in the journal. Earlier writes of the group must not follow it. Later ones
			// belong to a new replica, which begins without states.
			if w.Remove {
				c.drop(i, k)
				if g != nil {
					g.newest = journal.Write{} // the removal covers these states
					delete(blocked, w.Group)
				}
			}
			// An empty write stays in place, because afterFlush.writes counts the writes before a response.
			*w = journal.Write{Group: w.Group}
		}
	}
	n, err := c.passStates(order)
	return appended + n, err
}

// passStates appends the newest states of groups whose entries wait. It returns how many writes it
// appended.
func (c *journalWriter) passStates(groups []*writeBacklog) (int, error) {
	appended := 0
	for _, g := range groups {
		if empty(&g.newest) {
			continue
		}
		passed, err := c.pass(g.newest)
		if err != nil {
			return appended, err
		}
		if !passed {
			continue
		}
		appended++
		for _, w := range g.writes {
			// The states are in the journal, also the older ones that the newest replaced. Only the entries
			// still wait.
			w.HardState, w.ConfState, w.Mark = nil, nil, nil
		}
	}
	return appended, nil
}

// pass appends a write. It returns false if the journal has no space for this write either.
func (c *journalWriter) pass(w journal.Write) (bool, error) {
	switch err := c.cfg.Journal.Append(w); {
	case errors.Is(err, ErrFull):
		return false, nil
	case err != nil:
		return false, fmt.Errorf("append to journal: %w", err)
	}
	c.count(&w)
	return true, nil
}

// add collects the states of a waiting write. A newer state replaces an older one.
func (g *writeBacklog) add(w *journal.Write) {
	if g.removed = g.removed || w.Remove; g.removed {
		return
	}
	if w.HardState != nil {
		g.newest.HardState = w.HardState
	}
	if w.ConfState != nil {
		g.newest.ConfState = w.ConfState
	}
	if w.Mark != nil {
		g.newest.Mark = w.Mark
	}
	g.writes = append(g.writes, w)
}

// datalessPrefix returns how many entries at the start have no client data. These are Raft's own:
// the empty entry of a new term, and changes of members. A full journal still has space for them.
func datalessPrefix(entries []raftpb.Entry) int {
	i := slices.IndexFunc(entries, func(e raftpb.Entry) bool { return e.Type == raftpb.EntryNormal && len(e.Data) > 0 })
	if i < 0 {
		return len(entries)
	}
	return i
}

// drop empties the waiting writes of a removed group that stand before its removal, which is write
// k of waiting batch i.
func (c *journalWriter) drop(i, k int) {
	id := c.waiting[i].Writes[k].Group
	for j := 0; j <= i; j++ {
		b := c.waiting[j]
		for n := b.next; n < len(b.Writes) && (j < i || n < k); n++ {
			if b.Writes[n].Group == id {
				b.Writes[n] = journal.Write{Group: id}
			}
		}
	}
}

// replace drops waiting entries that a new batch replaces. Entries replace everything from their
// first index on. The mark of an installed snapshot replaces the whole log. A write can also
// replace entries that stand earlier in the same batch. They must go, too: if entries before them
// were dropped, the journal would get a log with a gap.
func (c *journalWriter) replace(b *shardWrites) {
	for k := range b.Writes {
		w, from := &b.Writes[k], uint64(0)
		// from is the first index that write k replaces. b.resets are the writes with the mark of an
		// installed snapshot: they replace the whole log, from 0 on.
		if !slices.Contains(b.resets, k) {
			if len(w.Entries) == 0 {
				continue
			}
			from = w.Entries[0].Index
		}
		// First the batches that already wait, then the writes before k in this batch. cut stays true once
		// entries were dropped: responses in a later batch can also depend on them.
		cut := false
		for _, before := range c.waiting {
			cut = before.cut(w.Group, from, len(before.Writes), cut)
		}
		b.cut(w.Group, from, k, cut)
	}
}

// cut drops the entries of a group from an index on, in those of the first `writes` writes that
// were not appended yet. It also drops the responses that would tell the leader that these entries
// are durable here. cut says whether an earlier batch lost entries of the group; the result also
// includes this batch.
func (b *shardWrites) cut(id record.PartitionID, from uint64, writes int, cut bool) bool {
	for k := b.next; k < writes; k++ {
		w := &b.Writes[k]
		if n := len(w.Entries); w.Group == id && n > 0 && w.Entries[n-1].Index >= from {
			// Keep the entries below from. If all of them are replaced, none is left.
			w.Entries = w.Entries[:max(from, w.Entries[0].Index)-w.Entries[0].Index]
			cut = true
		}
	}
	for i := range b.after {
		// A response after the replacing write (a.writes > writes) is about the new entries and stays. So
		// does a rejection: it acknowledges nothing.
		if a := &b.after[i]; cut && a.group.id == id && a.writes <= writes {
			a.responses = slices.DeleteFunc(slices.Clone(a.responses), func(m raftpb.Message) bool {
				return m.Type == raftpb.MsgAppResp && !m.Reject && m.Index >= from
			})
		}
	}
	return cut
}

// answerable returns the responses that can be delivered although their batch still waits for
// space: those that depend only on writes that were appended. The caller has flushed, so these
// writes are durable. Each waiting batch with such responses yields one batch that is marked as
// early.
func (c *journalWriter) answerable() []*shardWrites {
	var out []*shardWrites
	waits := map[record.PartitionID]bool{}          // a write of the group was not appended yet
	hardStateWaits := map[record.PartitionID]bool{} // one of these writes has a hard state
	note := func(writes []journal.Write) {
		for i := range writes {
			if w := &writes[i]; !empty(w) {
				waits[w.Group] = true
				hardStateWaits[w.Group] = hardStateWaits[w.Group] || w.HardState != nil
			}
		}
	}
	for _, b := range c.waiting {
		var now, later []afterFlush
		// Walk through the writes and the responses in order. waits and hardStateWaits then describe
		// exactly the writes on which response a depends: those before it, in this batch and in earlier
		// ones.
		noted := b.next
		for _, a := range b.after {
			if a.writes > noted {
				note(b.Writes[noted:a.writes])
				noted = a.writes
			}
			// Everything that the response depends on is durable.
			if !waits[a.group.id] {
				now = append(now, a)
				continue
			}
			// Only entries wait. Votes and rejections depend on the hard state, which is durable.
			if !hardStateWaits[a.group.id] {
				votes, rest := split(a.responses)
				if len(votes) > 0 {
					now = append(now, afterFlush{group: a.group, responses: votes})
					a.responses = rest
				}
			}
			later = append(later, a)
		}
		// Later batches also depend on the writes after the last response.
		note(b.Writes[noted:])
		if len(now) > 0 {
			b.after = later
			out = append(out, &shardWrites{shard: b.shard, after: now, early: true})
		}
	}
	return out
}

// split separates the responses that depend on the hard state alone (votes and rejected appends)
// from the others.
func split(responses []raftpb.Message) (votes, rest []raftpb.Message) {
	for _, m := range responses {
		switch m.Type {
		case raftpb.MsgVoteResp, raftpb.MsgPreVoteResp:
			votes = append(votes, m)
		default:
			if m.Type == raftpb.MsgAppResp && m.Reject {
				votes = append(votes, m)
			} else {
				rest = append(rest, m)
			}
		}
	}
	return votes, rest
}
