package deviation

import (
	"cmp"
	"context"
	"slices"
	"strconv"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/upsert"
)

// Rounds find, order and complete rows by their kafka_ columns, which an engine can set. So each
// series of an engine's snapshots is compared with the state before it:
//
//	main   ── round ── delete ── append ── round ── merge ── overwrite
//	            ▲ └──── compared ───┘                 └─ compared ─┘
//	            catalog.PropertyUnchecked

// edit has main before and after a series. before is nil if there was none, or if it has expired.
type edit struct {
	before, after *icetable.Snapshot
	// gap says that snapshots in between have expired, which may have been the broker's.
	gap bool
}

func byEngine(s *icetable.Snapshot) bool {
	_, marked := snapshot.SummaryValue(s, catalog.SummaryEngine)
	return marked
}

// CountEdits adds the unchecked changes of engines to EditedRows. Call it before snapshots expire.
// keys is nil if each record adds a row.
func (c *Counter) CountEdits(ctx context.Context, keys *upsert.Table) error {
	t := c.tables.Main
	if keys == nil || t.Meta.Properties()[catalog.PropertyUnchecked] == "" {
		return nil
	}
	since, _ := strconv.ParseInt(t.Meta.Properties()[catalog.PropertyUnchecked], 10, 64) // 0 checks all snapshots
	s, from := stateOf(t.Meta), scan.At(keys.Files(t.Config.FS), t.Ident, t.Meta)
	if t.Meta.Properties()[catalog.PropertyUnchecked] == catalog.UncheckedCopy {
		s.Counts[EditedRows]++ // nothing shows what the engine has changed
		since = 1              // the copy is the first snapshot
	}
	for _, e := range editsSince(t, since) {
		n, err := e.count(ctx, from, keys)
		if err != nil && snapshot.Passing(ctx, err) {
			return err
		} else if err != nil {
			t.Config.Log.Warn("failed to compare an engine's rows with the earlier ones; counting one edited row", "table", t.Ident.String(), "err", err)
			n = 1
		}
		if s.Counts[EditedRows] += n; n > 0 {
			keys.Forget() // a round keeps the index after what an engine calls a rewrite or a delete
		}
	}
	// The commit fails if main has moved. The mark then stays for the next call.
	err := t.Commit(ctx, s.update(), icetable.NewRemovePropertiesUpdate([]string{catalog.PropertyUnchecked}))
	if !snapshot.Undecided(err) {
		return err
	}
	if err := t.Load(ctx); err != nil {
		return err
	}
	return t.CheckAncestry()
}

// editsSince returns the series on main above a sequence number.
func editsSince(t *snapshot.Table, since int64) (edits []edit) {
	var s, after *icetable.Snapshot
	for s = range t.Ancestry() {
		if s.SequenceNumber > since && byEngine(s) {
			after = cmp.Or(after, s)
		} else if after != nil {
			edits, after = append(edits, edit{before: s, after: after}), nil
		}
		if s.SequenceNumber <= since {
			return edits
		}
	}
	if s == nil {
		return nil
	}
	// An engine has expired the rest. A branch keeps the earlier state for the restore window.
	last, all := edit{after: cmp.Or(after, s), gap: after == nil || s.ParentSnapshotID != nil}, t.Meta.Snapshots()
	if i := slices.IndexFunc(all, func(s icetable.Snapshot) bool { return s.SequenceNumber == since }); i >= 0 {
		last.before = &all[i]
	}
	return append(edits, last)
}

// count returns how many rows are new, or have other kafka_ columns. It reads only the files that
// differ, and none unless the engine has added one or has undone a delete.
func (e edit) count(ctx context.Context, from *scan.Table, keys *upsert.Table) (int64, error) {
	var before []*scan.Part
	after, err := from.AsOf(e.after).Parts(ctx)
	if err == nil && e.before != nil {
		before, err = from.AsOf(e.before).Parts(ctx)
	}
	if err != nil {
		return 0, err
	}
	old := map[string]*scan.Part{}
	for _, part := range before {
		old[part.FilePath()] = part
	}
	var changed []*scan.Part
	added := false
	for _, part := range after {
		switch was := old[part.FilePath()]; {
		case was == nil && e.gap && snapshot.Wrote(from.Metadata.Location(), part.FilePath()): // an expired round or merge
		case was == nil:
			changed, added = append(changed, part), true
		case was.Key() == part.Key():
			delete(old, part.FilePath())
		default:
			changed = append(changed, part)
		}
	}
	for i := 0; i < len(changed) && !added && err == nil; i++ {
		added, err = undeletes(ctx, from, old[changed[i].FilePath()], changed[i])
	}
	if !added {
		return 0, err
	}
	before = slices.DeleteFunc(before, func(part *scan.Part) bool { return old[part.FilePath()] == nil })
	for _, part := range slices.Concat(before, changed) {
		// A count tells what a file has, so the file must be the table's own.
		if err := snapshot.CheckOwnFiles(ctx, from, part); err != nil {
			return 0, err
		}
	}
	return keys.CountEdited(ctx, from, before, changed)
}

// undeletes reports whether a data file has a row again that was deleted by its position.
func undeletes(ctx context.Context, from *scan.Table, before, after *scan.Part) (bool, error) {
	was, err := snapshot.DeletedPositions(ctx, from, []*scan.Part{before})
	if err != nil {
		return false, err
	}
	now, err := snapshot.DeletedPositions(ctx, from, []*scan.Part{after})
	if err != nil {
		return false, err
	}
	deleted := now[after.FilePath()].Bitmap
	for position := range was[before.FilePath()].Bitmap.Positions() {
		if !deleted.Contains(position) {
			return true, nil
		}
	}
	return false, nil
}
