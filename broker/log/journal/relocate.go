package journal

import (
	"errors"
	"math"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/internal/record"
)

// Relocate writes the uncommitted entries of a group again, to the newest file. Then the older
// files that hold them can be reused, although the entries may stay uncommitted for hours.
//
// entries must be all entries that the journal holds of the group, with the same indexes and terms.
// If they are not, if there is no space, or if it would free no file, Relocate changes nothing and
// relocated is false.
//
// All entries go into one record, whatever its size. In replay, entries replace everything from
// their first index on. With two records and a crash between them, the first would delete the
// entries of the second, which were durable in the old files.
//
// The old files stay valid until the record is durable: a file is reused only after a note was
// flushed, and that flush includes the record.
func (j *Journal) Relocate(id record.PartitionID, entries []raftpb.Entry) (relocated bool, err error) {
	if j.dead != nil {
		return false, j.dead
	}
	g := j.groups[id]
	// If the first entry is in the active file already, no older file is pinned by this group.
	if g == nil || !g.holds(entries) || g.spans[0].use == j.active().use {
		return false, nil
	}
	f := frame{kind: kindWrite, group: id, entries: entries, relocated: true}
	switch err := j.relocate(&f); {
	case errors.Is(err, ErrFull):
		return false, nil
	case err != nil:
		return false, err
	}
	g.apply(&f, j.active().use, j)
	return true, nil
}

// A record that needs a larger file than usual is written only if it is at most this part of the
// live journal. Otherwise the journal would do little but copy it.
const oversizeShare = 3

// relocate writes the record.
func (j *Journal) relocate(f *frame) error {
	size := f.size()
	if size > max(j.entryBytesMax(), min(j.LiveBytes()/oversizeShare, math.MaxInt32)) {
		return ErrFull
	}
	// A small record may use the last free file, as a state may, because it helps to free others.
	c := classEntries
	if size <= j.active().size/8 {
		c = classState
	}
	return j.write(f, c)
}

// holds reports whether entries are exactly what the journal holds of the group.
func (g *group) holds(entries []raftpb.Entry) bool {
	if len(entries) == 0 || len(g.spans) == 0 || entries[0].Index != g.spans[0].first || entries[len(entries)-1].Index != g.last() {
		return false
	}
	// Compare each entry with the span that contains its index. Entries and spans both ascend.
	s := 0
	for i := range entries {
		for entries[i].Index > g.spans[s].last {
			s++
		}
		if entries[i].Index != entries[0].Index+uint64(i) || entries[i].Term != g.spans[s].term {
			return false
		}
	}
	return true
}
