package sim

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/log/journal"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// journalRecorder wraps the journal of the Raft groups. It records the journal's promises: the
// state that each successful Flush made durable.
type journalRecorder struct {
	*journal.Journal
	drive *drive
	since []journal.Write // appended since the last successful flush
	// largeBytes is Shape.LargeBytes.
	largeBytes int64
}

// durableState is the newest durable state of one group.
type durableState struct {
	hard   raftpb.HardState
	voters []uint64
	index  record.Index // last entry or mark
	at     int          // orders all promises of the history
}

// Append implements multiraft.Journal.
func (s *journalRecorder) Append(w journal.Write) error {
	err := s.Journal.Append(w)
	if err == nil {
		s.since = append(s.since, w)
		if w.ConfState != nil {
			s.drive.written[w.Group] = append(s.drive.written[w.Group], slices.Clone(w.ConfState.Voters))
		}
		if w.Mark != nil { // a RaftSnapshot ends the log here
			s.drive.ends[w.Group] = append(s.drive.ends[w.Group], w.Mark.Index)
		}
		size := int64(0)
		for i := range w.Entries {
			n := int64(len(w.Entries[i].Data))
			if size += n; s.largeBytes > 0 && n >= s.largeBytes {
				size += disk.BlockBytes // a large entry has blocks of its own
			}
		}
		s.drive.writeBytesMax = max(s.drive.writeBytesMax, size)
		if n := len(w.Entries); n > 0 {
			s.drive.ends[w.Group] = append(s.drive.ends[w.Group], record.Index(w.Entries[n-1].Index))
		}
	}
	return err
}

// Flush implements multiraft.Journal.
func (s *journalRecorder) Flush() error {
	if err := s.Journal.Flush(); err != nil {
		return err
	}
	for _, w := range s.since {
		if w.Remove {
			delete(s.drive.promised, w.Group)
			continue
		}
		p := s.drive.promised[w.Group]
		if w.HardState != nil {
			p.hard = *w.HardState
		}
		if w.ConfState != nil {
			p.voters = slices.Clone(w.ConfState.Voters)
		}
		// A RaftSnapshot may replace a longer log that was never committed.
		if w.Mark != nil && w.ConfState != nil {
			p.index = w.Mark.Index
		}
		if n := len(w.Entries); n > 0 {
			p.index = record.Index(w.Entries[n-1].Index)
		}
		if w.Mark != nil {
			p.index = max(p.index, w.Mark.Index)
		}
		s.drive.node.w.promises++
		p.at = s.drive.node.w.promises
		s.drive.promised[w.Group] = p
		s.drive.node.ran[w.Group] = s.drive.node.replica(w.Group)
	}
	s.since = s.since[:0]
	clear(s.drive.written)
	clear(s.drive.ends)
	return nil
}

// checkPromises runs after a journal replay. It checks that no flushed term, vote, voter set or
// entry was lost.
func (n *node) checkPromises(found []journal.Group) {
	byID := map[record.PartitionID]journal.Group{}
	for _, g := range found {
		byID[g.ID] = g
	}
	for _, id := range n.c.groupIDs() {
		d := n.promising(id)
		if d == nil {
			continue
		}
		p := d.promised[id]
		g := byID[id]
		have := g.HardState
		switch {
		case have.Term < p.hard.Term, have.Term == p.hard.Term && p.hard.Vote != 0 && have.Vote != p.hard.Vote:
			n.w.violate(votes, "group %s has term %d vote %d, the journal promised term %d vote %d", id, have.Term, have.Vote, p.hard.Term, p.hard.Vote)
		case p.voters != nil && !slices.Equal(g.ConfState.Voters, p.voters) && !n.mayHave(id, g.ConfState.Voters):
			n.w.violate(votes, "group %s has voters %v, the journal promised %v", id, g.ConfState.Voters, p.voters)
		}
		last := g.Mark.Index
		if k := len(g.Entries); k > 0 {
			last = record.Index(g.Entries[k-1].Index)
		}
		// The log may be shorter than promised only if an unflushed write that truncated it has
		// survived.
		if last < p.index && !slices.ContainsFunc(n.drives, func(d *drive) bool { return slices.Contains(d.ends[id], last) }) {
			n.w.violate(acked, "group %s ends at entry %d, the journal promised %d", id, last, p.index)
		}
		p.voters = slices.Clone(g.ConfState.Voters) // the replayed state is durable
		p.index = min(p.index, last)                // a surviving truncation is durable too
		d.promised[id] = p
	}
}

// promising returns the data directory whose journal made the newest promise for a group, or nil.
// Two journals can have the group while its replica moves.
func (n *node) promising(id record.PartitionID) (newest *drive) {
	for _, d := range n.drives {
		if p, ok := d.promised[id]; ok && (newest == nil || p.at > newest.promised[id].at) {
			newest = d
		}
	}
	return newest
}

// mayHave reports whether a voter set was appended but not flushed. Such a write may survive a
// crash.
func (n *node) mayHave(id record.PartitionID, voters []uint64) bool {
	return slices.ContainsFunc(n.drives, func(d *drive) bool {
		return slices.ContainsFunc(d.written[id], func(w []uint64) bool { return slices.Equal(w, voters) })
	})
}
