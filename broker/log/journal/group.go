package journal

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/internal/record"
)

// group is what the journal keeps in memory about one Raft group: its newest states, which have to
// be written again before their file is reused, and where its entries are. It does not keep the
// entries.
type group struct {
	id   record.PartitionID
	hard raftpb.HardState
	conf raftpb.ConfState
	mark CheckpointMark

	// The numbers of the uses that contain the newest of each; 0 for none.
	hardUse, confUse, markUse uint64

	// spans are the entries above mark.Index, in ascending order and without a gap.
	spans []span
}

// span is a run of entries of one term in one use of a file. first and last are inclusive.
type span struct {
	use         uint64
	term        uint64
	first, last uint64
}

// last returns the index of the newest entry, or of the mark if there are no entries.
func (g *group) last() uint64 {
	if n := len(g.spans); n > 0 {
		return g.spans[n-1].last
	}
	return uint64(g.mark.Index)
}

// term returns the term of the entry at index, if the journal has that entry.
func (g *group) term(index uint64) (uint64, bool) {
	for i := range g.spans {
		if s := &g.spans[i]; s.first <= index && index <= s.last {
			return s.term, true
		}
	}
	return 0, false
}

// resets reports whether a mark replaces the whole log, as after the installation of a snapshot.
// That is the case if the mark is after the end of the log, or if the log has another entry at its
// index.
func (g *group) resets(m CheckpointMark) bool {
	if m.Index <= g.mark.Index {
		return false
	}
	term, in := g.term(uint64(m.Index))
	return !in || term != m.Term
}

// pinner counts the spans in each use of a file. A file with a span cannot be freed.
type pinner interface {
	pin(use uint64, n int)
}

// setMark sets the newest mark, whose record is in the given use. It drops the entries up to the
// mark, or all entries for a reset.
func (g *group) setMark(m CheckpointMark, reset bool, use uint64, pins pinner) {
	g.mark.Index, g.mark.Term = m.Index, m.Term
	g.mark.Data = append(g.mark.Data[:0], m.Data...)
	g.markUse = use
	if reset {
		g.cutFrom(0, pins)
		return
	}
	// A span that ends after the mark stays, and keeps its file in use.
	gone := 0
	for i := range g.spans {
		s := &g.spans[i]
		if s.last <= uint64(m.Index) {
			pins.pin(s.use, -1)
			gone++
			continue
		}
		s.first = max(s.first, uint64(m.Index)+1)
	}
	g.spans = slices.Delete(g.spans, 0, gone)
}

// cutFrom drops all entries from index on.
func (g *group) cutFrom(index uint64, pins pinner) {
	// Spans ascend, so the ones to drop or to shorten are at the end.
	for n := len(g.spans); n > 0; n = len(g.spans) {
		s := &g.spans[n-1]
		if s.last < index {
			return
		}
		if s.first < index {
			s.last = index - 1
			return
		}
		pins.pin(s.use, -1)
		g.spans = g.spans[:n-1]
	}
}

// add appends entries, whose record is in the given use. They replace everything from their first
// index on.
func (g *group) add(entries []raftpb.Entry, use uint64, pins pinner) {
	g.cutFrom(entries[0].Index, pins)
	// Extend the last span if the entry continues it. A new span keeps the file of its use from being
	// freed.
	for i := range entries {
		e := &entries[i]
		if n := len(g.spans); n > 0 {
			if s := &g.spans[n-1]; s.use == use && s.term == e.Term && s.last+1 == e.Index {
				s.last = e.Index
				continue
			}
		}
		g.spans = append(g.spans, span{use: use, term: e.Term, first: e.Index, last: e.Index})
		pins.pin(use, 1)
	}
}

// standsIn reports whether the given use contains the newest version of any state of the group.
func (g *group) standsIn(use uint64) bool {
	return g.hardUse == use || g.confUse == use || g.markUse == use
}

// stateBytes returns the size of a record with all states of the group.
func (g *group) stateBytes() int64 {
	return frameBytes + markHeadBytes + int64(len(g.mark.Data)) + confSize(&g.conf) + hardBytes
}

// newGroup returns a group without states.
func newGroup(id record.PartitionID) *group { return &group{id: id} }

// sortedGroups returns the groups for which keep is true, sorted by id. The order must not depend
// on the map, so that equal runs write equal journals.
func sortedGroups(groups map[record.PartitionID]*group, keep func(*group) bool) []*group {
	var some []*group
	for _, g := range groups {
		if keep(g) {
			some = append(some, g)
		}
	}
	slices.SortFunc(some, func(a, b *group) int { return a.id.Compare(b.id) })
	return some
}

// apply updates the group by a record of the given use. The order is that of the parts in a record:
// mark, ConfState, entries, hard state.
func (g *group) apply(f *frame, use uint64, pins pinner) {
	if f.mark != nil {
		g.setMark(*f.mark, f.reset, use, pins)
	}
	if f.conf != nil {
		g.conf, g.confUse = cloneConf(f.conf), use
	}
	if len(f.entries) > 0 {
		g.add(f.entries, use, pins)
	}
	if f.hard != nil {
		g.hard, g.hardUse = *f.hard, use
	}
}

func cloneConf(c *raftpb.ConfState) raftpb.ConfState {
	return raftpb.ConfState{
		Voters:         slices.Clone(c.Voters),
		Learners:       slices.Clone(c.Learners),
		VotersOutgoing: slices.Clone(c.VotersOutgoing),
		LearnersNext:   slices.Clone(c.LearnersNext),
		AutoLeave:      c.AutoLeave,
	}
}
