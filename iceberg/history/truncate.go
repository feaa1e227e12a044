package history

import (
	"context"
	"maps"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/record"
)

// A table loses rows in two cases, each time in one commit. If the log has lost records, their rows
// go and the offsets move back (diverged.go). If a restore has aborted transactions, their rows go
// and the offsets stay (aborted.go).
//
// In format version 2 the other rows of a file are copied. From version 3 on rows have ids, which
// must not change. So the files stay, and get deletion vectors .

// goesBack reports whether the table returns to an earlier snapshot instead of losing rows
// (upsert_rollback.go).
func goesBack(t *snapshot.Table) bool {
	return snapshot.HasUpserts(t.Meta) && !t.Config.Faults.TruncateUpserts
}

// losesAborted reports whether the rows of aborted transactions can be removed from a table alone.
func losesAborted(t *snapshot.Table) bool { return t.Truncatable() && !goesBack(t) }

// Truncate removes the rows from ends on, and moves the offsets back to there.
func Truncate(ctx context.Context, t *snapshot.Table, ends map[int32]record.Offset) error {
	next, cut := t.Offsets.Below(ends)
	if len(cut) == 0 {
		return nil
	}
	return remove(ctx, t, &snapshot.Rewriter{Ends: cut}, next)
}

// remove commits the table without the rows that w leaves out, and with the offsets next. It
// commits nothing if that changes neither rows nor offsets.
func remove(ctx context.Context, t *snapshot.Table, w *snapshot.Rewriter, next snapshot.Offsets, also ...icetable.Update) error {
	updates, err := prepareRemoval(ctx, t, w, next, func([]*scan.Part) error { return nil })
	if err != nil || updates == nil {
		return err
	}
	return t.Commit(ctx, append(updates, also...)...)
}

// prepareRemoval writes the files for remove, and returns the updates to commit, or nil. admit gets
// the data files that have to be read, before any of them is.
func prepareRemoval(ctx context.Context, t *snapshot.Table, w *snapshot.Rewriter, next snapshot.Offsets, admit func([]*scan.Part) error,
) ([]icetable.Update, error) {
	r, err := t.PlanRemoval(ctx, w, admit)
	if err != nil || len(r.Replaced)+len(r.Deletes) == 0 && maps.Equal(next.Marks, t.Offsets.Marks) {
		return nil, err
	}
	next.Seq++
	s, err := r.Snapshot(ctx, icetable.OpOverwrite, next)
	if err != nil {
		return nil, err
	}
	next.Stamp(s.Summary)
	var updates []icetable.Update
	if len(w.Dropped) > 0 {
		updates = keepHead(t, beforeAbort)
	}
	updates = append(updates, t.Advance(s)...)
	return append(updates, icetable.NewSetPropertiesUpdate(ice.Properties{snapshot.PropertyOffsets: next.String()})), nil
}
