package partition

import (
	"fmt"

	"tidewater/broker/log/journal"
	"tidewater/internal/record"
)

// JournalHas reports whether a replica's journal has a batch of the given epoch that ends at next
// (exclusive).
func JournalHas(g *journal.Group, next record.Offset, epoch record.LeaderEpoch) bool {
	for i := range g.Entries {
		if data := g.Entries[i].Data; isBatch(data) && len(data) >= record.HeaderBytes {
			if b := record.Batch(data); b.NextOffset() == next && b.Epoch() == epoch {
				return true
			}
		}
	}
	return false
}

// JournalEnds returns the offsets at which a replica's log ends, read from its journal before the
// partition is opened: the end of what is known to be committed, and the end of all.
func JournalEnds(g *journal.Group) (committed, end record.Offset, err error) {
	if len(g.Mark.Data) > 0 {
		// Everything up to the mark is committed and in segments. The journal's entries follow it.
		at, _, err := decodeMark(g.Mark.Data)
		if err != nil {
			return 0, 0, fmt.Errorf("read mark of partition %s: %w", g.ID, err)
		}
		committed, end = at.next, at.next
	}
	for i := range g.Entries {
		e := &g.Entries[i]
		if isBatch(e.Data) && len(e.Data) >= record.HeaderBytes {
			end = record.Batch(e.Data).NextOffset()
		}
		if e.Index <= g.HardState.Commit {
			committed = end
		}
	}
	return committed, end, nil
}
