package history

import (
	"context"
	"fmt"
	"maps"
	"slices"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/deviation"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/record"
)

// offsetsAt returns the offsets that the table had in a snapshot: those of the newest snapshot of
// ours among it and its ancestors. known is false if that has expired, or does not list them.
func offsetsAt(ctx context.Context, t *snapshot.Table, id int64) (_ snapshot.Offsets, known bool, _ error) {
	s := newestOfOurs(t, id)
	if s == nil {
		return snapshot.Offsets{}, false, nil
	}
	hash, _ := snapshot.SummaryValue(s, snapshot.SummaryHash)
	offsets, found, err := t.ListedOffsets(ctx, s)
	return offsets, found && offsets.Hash() == hash, err
}

// newestOfOurs returns the newest snapshot of ours among a snapshot and its ancestors, or nil.
func newestOfOurs(t *snapshot.Table, id int64) *icetable.Snapshot {
	for s := range t.AncestryOf(t.Meta.SnapshotByID(id)) {
		if _, ours := snapshot.SummaryValue(s, snapshot.SummaryHash); ours {
			return s
		}
		// The snapshots in between may have expired (kept.go).
		if ours := t.Meta.SnapshotByName(offsetsBranch(s.SnapshotID)); ours != nil {
			return ours
		}
	}
	return nil
}

// endsAt returns the ends of the offsets that the table had in main's snapshot, or nil if they are
// not known.
func endsAt(ctx context.Context, t *snapshot.Table) (map[int32]record.Offset, error) {
	offsets, known, err := offsetsAt(ctx, t, snapshot.Head(t.Meta))
	if !known {
		return nil, err
	}
	ends := map[int32]record.Offset{}
	for p, m := range offsets.Marks {
		ends[p] = m.End
	}
	return ends, nil
}

// reached returns, by partition, the first offset that main's snapshot has not passed. The table's
// property is only an upper limit, because a rollback leaves it as it is.
func reached(ctx context.Context, t *snapshot.Table) (map[int32]record.Offset, error) {
	ends, err := endsAt(ctx, t)
	if err != nil {
		return nil, err
	}
	if ends == nil {
		ends = map[int32]record.Offset{}
	} else if (headChange{to: t.Meta.CurrentSnapshot()}).ours() {
		return ends, nil // a row with a higher offset has it from an engine
	}
	// An engine may have added rows since, for example from a snapshot that was rolled back. An
	// offset that the table has never passed is not from there.
	last, err := t.Rows().MaxOffsets(ctx, func(p int32, offset int64) bool { return record.Offset(offset) < t.Offsets.Marks[p].End })
	for p, offset := range last {
		ends[p] = max(ends[p], record.Offset(offset)+1)
	}
	return ends, err
}

// reachedWithoutEdits is reached, but fails if the result rests on an offset that an engine may
// have set. The records below that offset would get no rows.
func reachedWithoutEdits(ctx context.Context, t *snapshot.Table) (map[int32]record.Offset, error) {
	ends, err := reached(ctx, t)
	if err != nil || !deviation.HasEdits(t.Meta) {
		return ends, err
	}
	listed, err := endsAt(ctx, t)
	if err == nil && !maps.Equal(ends, listed) {
		err = fmt.Errorf("table %s cannot tell where to continue, because an engine has set offsets in its rows; "+
			"roll it back to a snapshot that the broker wrote, or run 'tidewater table rebuild'", t.Ident)
	}
	return ends, err
}

// endsToCopy returns how far a copy takes the rows of main's snapshot. If only rows that an engine
// may have set could say that, it takes none, and the new table reads the log again. It fails if
// the log lacks records for that, so that the copy waits for an operator.
func endsToCopy(ctx context.Context, t *snapshot.Table, forks map[int32]Fork) (map[int32]record.Offset, error) {
	ends, err := endsAt(ctx, t)
	head := t.Meta.CurrentSnapshot()
	if err != nil || ends != nil || head == nil {
		return ends, err
	}
	if (headChange{to: head}).ours() && !deviation.HasEdits(t.Meta) {
		return reached(ctx, t) // the offsets were too many for the manifest list
	}
	if columns.OfDeadLetters(t.Meta.Schemas()) {
		return nil, nil // an earlier layer may have the letters
	}
	for _, p := range slices.Sorted(maps.Keys(forks)) {
		if o, err := t.Config.LogOffsets(p); err != nil {
			return nil, err
		} else if m := t.Offsets.Marks[p]; min(o.LogStart, m.End) > m.Start {
			return nil, fmt.Errorf("an engine has replaced the rows of table %s, and partition %d has only the records from offset %d on; "+
				"roll that table back to a snapshot that the broker wrote", t.Ident, p, o.LogStart)
		}
	}
	t.Config.Log.Warn("an engine has replaced the old table's rows; the new table gets the records of the log instead", "table", t.Ident.String())
	return nil, nil
}

// truncatedIn returns the PropertyTruncated that a table had in a snapshot, which may be nil.
func truncatedIn(t *snapshot.Table, s *icetable.Snapshot) string {
	if s != nil {
		s = newestOfOurs(t, s.SnapshotID)
	}
	if s == nil {
		return ""
	}
	text, _ := snapshot.SummaryValue(s, snapshot.PropertyTruncated)
	return text
}
