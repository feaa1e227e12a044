package commit

import (
	"context"
	"fmt"
	"slices"

	icetable "github.com/apache/iceberg-go/table"
)

// A later restore may go back to a log that has the records whose rows a removal took out. The log
// cannot replace these rows, because it knows nothing of what engines have deleted or changed. So a
// branch keeps the snapshot before a removal for the restore window. The broker and the engines
// expire it like any other branch.

// The names of these branches, for the rows of aborted transactions and for those of lost records.
// They have the incarnation that removed the rows, and the sequence number of the branch's head.
const (
	abortBranch  = "tidewater-before-abort-%d-%d"
	acceptBranch = "tidewater-before-accept-%d-%d"
)

// keepHead returns the updates that keep main's head until the restore window has passed. branch is
// abortBranch or acceptBranch.
func keepHead(t *table, branch string) []icetable.Update {
	head := t.meta.CurrentSnapshot()
	if head == nil || t.cfg.RestoreWindow == nil {
		return nil
	}
	// Only our own snapshots say how far the table was. A tag would keep only the head, which may be an
	// engine's.
	keep := 0
	for s := range historyFrom(t, head) {
		keep++
		if _, ours := property(s, SummaryHash); ours {
			break
		}
	}
	// Iceberg counts the age of a branch from the time of its head.
	ageMs := max(t.cfg.Now().UnixMilli()-head.TimestampMs, 1) + t.cfg.RestoreWindow().Milliseconds()
	name := fmt.Sprintf(branch, t.cfg.Owner.Incarnation, head.SequenceNumber)
	return []icetable.Update{icetable.NewSetSnapshotRefUpdate(name, head.SnapshotID, icetable.BranchRef, ageMs, 1, keep)}
}

// keepBeforeAccept keeps the heads of both tables, if a restore has lost the records from d on.
//
// A recovery may have lost them instead. The rows then match the log of no incarnation, and no
// restore may bring them back.
func (c *Committer) keepBeforeAccept(ctx context.Context, d divergence) error {
	if !c.main.restored() || c.cfg.Forks == nil {
		return nil
	}
	forks, known, err := c.cfg.Forks(ctx, c.main.offsets.Owner().Incarnation)
	if err != nil || !known {
		return err
	}
	for p, at := range d {
		if at < forks[p].End {
			return nil
		}
	}
	// The dead letters get a branch even if they lose no row. It shows that none is missing.
	for _, t := range c.tables() {
		if updates := keepHead(t, acceptBranch); updates != nil {
			if err := t.send(ctx, t.requirements(), updates); err != nil {
				return err
			}
		}
	}
	return nil
}

// beforeRemoval returns the snapshot before the first removal by an incarnation after source, and
// that incarnation. It looks at the given kinds of branches, and returns nil if there is none.
func beforeRemoval(t *table, source uint64, branches ...string) (first *icetable.Snapshot, remover uint64) {
	var firstSeq, firstID int64
	for name, ref := range t.meta.Refs() {
		var by uint64
		var seq int64
		ours := slices.ContainsFunc(branches, func(branch string) bool {
			_, err := fmt.Sscanf(name, branch, &by, &seq)
			return err == nil && name == fmt.Sprintf(branch, by, seq)
		})
		if ours && by > source && (remover == 0 || seq < firstSeq || seq == firstSeq && by < remover) {
			firstSeq, firstID, remover = seq, ref.SnapshotID, by
		}
	}
	// An engine may have written to the branch.
	if first = t.meta.SnapshotByID(firstID); first == nil || first.SequenceNumber != firstSeq {
		return nil, 0
	}
	return first, remover
}

// acceptedLetters adds to missing from where on an accept may have removed dead letters whose
// branch is gone, while the branch of the rows is still there.
func (o *Origin) acceptedLetters(ctx context.Context, rows, dead *table, missing divergence) error {
	if dead == nil || dead.meta.CurrentSnapshot() == nil {
		return nil
	}
	_, _, first, err := o.undo(ctx, rows)
	if err != nil {
		return err
	}
	s, remover := beforeRemoval(rows, first.Source, acceptBranch)
	if _, same := beforeRemoval(dead, first.Source, acceptBranch); s == nil || same == remover {
		return nil
	}
	forks, err := o.Forks(ctx, remover)
	if err != nil {
		return err
	}
	for p := range rows.offsets.Marks {
		missing.add(p, forks[p].End)
	}
	return nil
}
