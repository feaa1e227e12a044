package history

import (
	"context"
	"fmt"
	"slices"

	"tidewater/iceberg/snapshot"
)

// A restore does not wait for an external catalog, so the old cluster may still commit. The
// committer first removes the rows that the restored log lacks. It then commits an empty snapshot
// that makes this incarnation the owner of the offsets. That commit requires the head that was
// compared. Each later commit of the old cluster has a conflict, and its next load stops it.

// Outdated reports whether a table in an external catalog is from before a restore to a past time.
// The topic then needs a new one.
func (r *Reconciler) Outdated(ctx context.Context, t *snapshot.Table) (bool, error) {
	forks, _, err := r.cfg.forksOf(ctx, t)
	_, pasts := descent(forks)
	return len(pasts) > 0, err
}

// forgetOrigin says that a mounted or restored topic does not need the tables of its origin.
func (h *tableInheritor) forgetOrigin(ctx context.Context) error {
	if h.cfg.Origin == nil || h.done {
		return nil
	}
	origin, err := h.cfg.Origin(ctx)
	if origin != nil {
		err = origin.Done(ctx)
	}
	h.done = err == nil
	return err
}

// reconcileExternal is compareRestored for such tables. It makes them fit the restored log, and
// fences the old cluster. If the bucket does not say where the logs have forked, it leaves that to
// an operator, and returns where they diverge.
func (r *Reconciler) reconcileExternal(ctx context.Context) (snapshot.PartitionOffsets, error) {
	found, err := r.compareRestored(ctx)
	guessed := slices.ContainsFunc(r.tables.All(), func(t *snapshot.Table) bool { return t.Restored() && len(t.Offsets.Marks) > 0 && !r.forked[t] })
	if err == nil && len(found) > 0 && !guessed {
		if err = r.removeLost(ctx, found); err == nil {
			found, err = r.compareRestored(ctx) // which now removes the rows of aborted transactions
		}
	}
	if err != nil || len(found) > 0 {
		return found, err
	}
	// The dead letters go first. Once the topic's table is ours, they count as compared.
	for _, t := range slices.Backward(r.tables.All()) {
		if !t.Restored() {
			continue
		}
		if err := t.Attempt(ctx, &snapshot.Change{ID: r.tables.Config.NewID()}); err != nil {
			return nil, fmt.Errorf("fence the cluster that wrote the table before the restore: %w", err)
		}
	}
	return nil, nil
}

// removeLost moves the tables back to where they diverge.
func (r *Reconciler) removeLost(ctx context.Context, lost snapshot.PartitionOffsets) error {
	t := r.tables.Main
	// Until then, retention has to keep the records that have got these offsets since the restore.
	if r.uncommitted == nil {
		r.uncommitted = snapshot.PartitionOffsets{}
	}
	for p, at := range lost {
		r.uncommitted.Add(p, at)
	}
	if limits, cut := t.Offsets.Below(lost); goesBack(t) && len(cut) > 0 {
		if _, ok, err := findCheckpoint(ctx, t, t.Meta.CurrentSnapshot(), limits.Marks); err != nil {
			return err
		} else if !ok {
			return t.Stopped(fmt.Sprintf("a restore has lost or aborted records that replaced its rows, in %s, and the catalog has no snapshot "+
				"from before them. The choice %s makes a new table from the log, and keeps this one", lost.Describe(), snapshot.Rebuild), snapshot.Rebuild)
		}
	}
	r.tables.Config.Log.Warn("removing the rows of records that a restore has lost", "table", t.Ident.String(), "partitions", lost.Describe())
	return r.removeDiverged(ctx, lost, true)
}
