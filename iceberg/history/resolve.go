package history

import (
	"context"
	"fmt"
	"slices"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/snapshot"
)

// AcceptCopy reports whether Inherit has stopped. If so, its next call leaves out what it cannot
// copy.
func (r *Reconciler) AcceptCopy() bool {
	h := &r.inheritance
	if h.stopped != nil {
		h.accepted = append(h.accepted, *h.stopped)
	}
	return h.stopped != nil
}

// Resolve applies an operator's choice to the loaded tables: it commits offsets that match main,
// or removes the rows of lost records. If the tables have neither fault, it first calls other,
// which reports whether they had stopped for a reason of the caller.
func (r *Reconciler) Resolve(ctx context.Context, choice snapshot.Resolution, other func(context.Context, snapshot.Resolution) (bool, error)) error {
	reported, err := r.tables.Main.Divergence()
	if err != nil {
		return err
	}
	// The commits below replace the epochs, by which a divergence is found. Store it first.
	diverged, err := r.findDivergence(ctx)
	if err != nil {
		return err
	}
	byRestore := true
	if len(diverged) > 0 {
		if byRestore, err = r.lostByRestore(ctx, diverged); err != nil {
			return err
		}
	}
	// A recovery has lost the records. Each snapshot of this call has to say so.
	if !byRestore {
		for _, t := range r.tables.All() {
			t.Amend = markRecovered
			defer func() { t.Amend = nil }()
		}
	}
	// A rollback is resolved first. The table then stops again, so that no rows are removed before the
	// operator has read why.
	rolledBack := slices.ContainsFunc(r.tables.All(), func(t *snapshot.Table) bool { return t.CheckAncestry() != nil })
	if len(diverged) > 0 && choice == snapshot.Accept && !rolledBack {
		if diverged.Exceeds(reported) {
			return Unreported(StopDiverged(r.tables.Main, diverged))
		}
		return r.removeDiverged(ctx, diverged, byRestore)
	}
	if !rolledBack && len(diverged) == 0 {
		if stopped, err := other(ctx, choice); stopped {
			return err
		}
	}
	for _, t := range r.tables.All() {
		// Only the old owner shows the next Resolve that a restore has caused the divergence.
		if err := resolve(ctx, t, choice, &snapshot.Change{ID: r.tables.Config.NewID(), SameOwner: len(diverged) > 0}); err != nil {
			return err
		}
	}
	return nil
}

// findDivergence compares the tables with all logs, and stores and returns where they diverge.
func (r *Reconciler) findDivergence(ctx context.Context) (snapshot.PartitionOffsets, error) {
	found, err := r.compareRestored(ctx)
	if err != nil {
		return nil, err
	}
	if err := r.compareAllElected(ctx, nil, found); err != nil {
		return nil, err
	}
	return r.storeDivergence(ctx, found)
}

// resolve commits the offsets that choice means for one table. c is a change without files.
func resolve(ctx context.Context, t *snapshot.Table, choice snapshot.Resolution, c *snapshot.Change) error {
	// Only the other one of the two tables was changed. The rows of this one are complete: do not
	// write them again.
	if t.CheckAncestry() == nil && choice == snapshot.Retranslate {
		return nil // this one never stopped
	}
	c.To = map[int32]snapshot.Mark{}
	switch choice {
	case snapshot.Accept:
		// The offsets are right, whatever rows the table has.
	case snapshot.Retranslate:
		// The rows are right. Continue where the table was when it had them.
		reached, err := reachedWithoutEdits(ctx, t)
		if err != nil {
			return err
		}
		// The log may have lost the last truncate. So the table keeps it, and applies it again.
		if at := snapshot.TruncatedAt(t.Meta); at.String() != truncatedIn(t, t.Meta.CurrentSnapshot()) {
			at.Due = true
			c.Properties = ice.Properties{snapshot.PropertyTruncated: at.String()}
		}
		for p, m := range t.Offsets.Marks {
			// A partition that the table had not reached is translated from its start. Offsets only go
			// back: the log may have other records above them.
			c.To[p] = snapshot.Mark{Start: m.Start, End: min(max(reached[p], m.Start), m.End), Epoch: -1}
		}
	default:
		return fmt.Errorf("resolve table %s: %q is no choice: use %s or %s", t.Ident, choice, snapshot.Retranslate, snapshot.Accept)
	}
	return t.Attempt(ctx, c)
}
