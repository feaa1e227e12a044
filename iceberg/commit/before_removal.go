package commit

import (
	"fmt"

	icetable "github.com/apache/iceberg-go/table"
)

// A later restore may go back to a log that has the records whose rows a removal took out. The log
// cannot replace these rows, because it knows nothing of what engines have deleted or changed. So a
// branch keeps the snapshot before each removal for the restore window. The broker and the engines
// expire it like any other branch.

// removalBranch is the name of such a branch. It has the incarnation that removed the rows, and the
// sequence number of the branch's head.
const removalBranch = "tidewater-before-removal-%d-%d"

// keepHead returns the updates that keep main's head until the restore window has passed.
func keepHead(t *table) []icetable.Update {
	head := t.meta.CurrentSnapshot()
	if head == nil || t.cfg.RestoreWindow == nil {
		return nil
	}
	// Only our own snapshots say how far the table was. A tag would not keep the way back to one.
	keep := 0
	for s := range historyFrom(t, head) {
		keep++
		if _, ours := property(s, SummaryHash); ours {
			break
		}
	}
	// Iceberg counts the age of a branch from the time of its head.
	ageMs := max(t.cfg.Now().UnixMilli()-head.TimestampMs, 1) + t.cfg.RestoreWindow().Milliseconds()
	name := fmt.Sprintf(removalBranch, t.cfg.Owner.Incarnation, head.SequenceNumber)
	return []icetable.Update{icetable.NewSetSnapshotRefUpdate(name, head.SnapshotID, icetable.BranchRef, ageMs, 1, keep)}
}

// beforeRemoval returns the snapshot before the first removal by an incarnation after source, or
// nil if no branch has it.
func beforeRemoval(t *table, source uint64) *icetable.Snapshot {
	var firstSeq, firstID int64
	for name, ref := range t.meta.Refs() {
		var remover uint64
		var seq int64
		if _, err := fmt.Sscanf(name, removalBranch, &remover, &seq); err == nil && remover > source && (firstID == 0 || seq < firstSeq) {
			firstSeq, firstID = seq, ref.SnapshotID
		}
	}
	return t.meta.SnapshotByID(firstID)
}
