package journal

import (
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/internal/record"
)

// CheckpointMark is the end of the part of a group's log that the journal does not need any more.
// Every entry up to and including Index is in synced segments, or was part of an installed
// snapshot. Data belongs to the state machine; it has at most MarkBytesMax bytes.
type CheckpointMark struct {
	Index record.Index
	Term  uint64
	Data  []byte
}

// Write contains what one group wants to have durable. Empty parts change nothing. After a crash, a
// flushed write is complete. Of a write that was not flushed, a prefix may remain, in the order
// mark and ConfState, entries, hard state.
type Write struct {
	Group record.PartitionID
	// Entries have consecutive indexes and replace everything in the log from Entries[0].Index on.
	Entries   []raftpb.Entry
	HardState *raftpb.HardState
	ConfState *raftpb.ConfState
	// Mark never decreases. If it is after the end of the log, or if its term differs from that of an
	// uncommitted entry there, a snapshot was installed: the mark drops the whole log before Entries
	// are added.
	Mark *CheckpointMark
	// Remove deletes the group. The other parts must be empty.
	Remove bool
	// Essential lets the entries use space that other entries must leave (class).
	Essential bool
	// Sum extends a CRC-32C by the data of a normal entry, as crc32.Update does. A caller who already
	// knows a checksum of the data can avoid reading it again. nil reads the data. The result goes into
	// the record. So if the data is not what the caller assumed, the next start finds a bad checksum.
	Sum func(sum uint32, data []byte) uint32
}

// Group is the state of one group when the journal was opened.
type Group struct {
	ID        record.PartitionID
	HardState raftpb.HardState // Commit is at least Mark.Index
	ConfState raftpb.ConfState
	Mark      CheckpointMark
	Entries   []raftpb.Entry // all with an index above Mark.Index, without gap
}

// check refuses a write that replay could not accept. Nothing has changed then.
func (w *Write) check(g *group) error {
	if w.Remove {
		if len(w.Entries) > 0 || w.HardState != nil || w.ConfState != nil || w.Mark != nil {
			return fmt.Errorf("append to journal: group %s: a removal carries nothing else", w.Group)
		}
		return nil
	}
	if m := w.Mark; m != nil {
		if len(m.Data) > MarkBytesMax {
			return fmt.Errorf("append to journal: group %s: mark of %d bytes, at most %d", w.Group, len(m.Data), MarkBytesMax)
		}
		if m.Index < g.mark.Index {
			return fmt.Errorf("append to journal: group %s: mark %d goes back from %d", w.Group, m.Index, g.mark.Index)
		}
		if term, in := g.term(uint64(m.Index)); in && term != m.Term && uint64(m.Index) <= g.hard.Commit {
			return fmt.Errorf("append to journal: group %s: mark %d has term %d, the committed entry there %d",
				w.Group, m.Index, m.Term, term)
		}
	}
	return w.checkEntries(g)
}

// checkEntries checks that the entries continue the log without a gap, above the mark of this write
// or the last one.
func (w *Write) checkEntries(g *group) error {
	if len(w.Entries) == 0 {
		return nil
	}
	low, high := uint64(g.mark.Index), g.last()
	if w.Mark != nil {
		low = uint64(w.Mark.Index)
		if g.resets(*w.Mark) {
			high = low
		}
	}
	first := w.Entries[0].Index
	if first <= low || first > high+1 {
		return fmt.Errorf("append to journal: group %s: entries begin at %d, expected %d to %d", w.Group, first, low+1, high+1)
	}
	for i := range w.Entries {
		if w.Entries[i].Index != first+uint64(i) {
			return fmt.Errorf("append to journal: group %s: entry %d follows %d", w.Group, w.Entries[i].Index, first+uint64(i)-1)
		}
	}
	return nil
}
