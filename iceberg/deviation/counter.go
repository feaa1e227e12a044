package deviation

import (
	"context"
	"fmt"
	"strconv"

	"github.com/apache/arrow-go/v18/arrow"
	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
	"github.com/cespare/xxhash/v2"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/upsert"
)

// Counter keeps snapshot.PropertyDeviations of a topic's table up to date.
type Counter struct {
	tables *snapshot.Tables
	// rowsAt is a snapshot for which the property's counts of rows were found to be right.
	rowsAt int64
	// letters is the number of dead letters in the snapshot lettersAt of their table.
	letters, lettersAt int64
	// list is the last result of List, and listed has all that it depends on.
	list   List
	listed string
}

// NewCounter returns the counter for the tables of a topic.
func NewCounter(tables *snapshot.Tables) *Counter { return &Counter{tables: tables} }

// List returns the deviations that the table had when it was last loaded.
func (c *Counter) List() List {
	if meta := c.tables.Main.Meta; meta != nil {
		s := stateOf(meta)
		s.Snapshot = 0
		// Of walks all schemas, which is too slow for each round.
		source := xxhash.Sum64String(meta.Properties()[snapshot.PropertySourceColumns])
		if version := fmt.Sprintln(meta.TableUUID(), meta.CurrentSchema().ID, s.encode(), source, openEdit(meta).Rows); version != c.listed {
			c.list, c.listed = Of(meta), version
		}
	}
	return c.list
}

// Doubts has the results of upsert.Round.UnsureTruncates and upsert.Round.MayAddStaleRows.
type Doubts struct {
	Truncates int64
	StaleRows bool
}

// Add makes the commit of a round count its deviations: the rows in its files, and the records that
// get no row. Call it when the change is otherwise complete. plan is nil if each record adds a row.
func (c *Counter) Add(change *snapshot.Change, plan *upsert.Plan, letters, dropped int64, doubts Doubts) {
	others := change.Updates
	change.Updates = func(t *snapshot.Table) (updates []icetable.Update) {
		if others != nil {
			updates = others(t)
		}
		column, hasOverflow := columns.OverflowID(t.Meta.CurrentSchema())
		s := stateOf(t.Meta)
		var skipped, replaced, returned int64
		if plan != nil {
			skipped, returned = plan.Skipped, plan.Returned
			s.Skips, replaced = plan.NextSkips(s.Skips)
			if s.Carried = s.Carried || plan.Carries(); s.Carried {
				s.Counts[UnsureValues] += plan.Late
			}
			if lost, err := strconv.ParseInt(change.Summary[snapshot.SummaryUncarried], 10, 64); err == nil && !hasOverflow {
				s.Counts[UnmarkedValues] += lost
			}
		}
		if !hasOverflow && !s.Carried && letters+dropped+skipped+replaced+returned+doubts.Truncates == 0 {
			return updates
		}
		s.Counts[DeadLetters] += letters
		s.Counts[DroppedRecords] += dropped
		s.Counts[SkippedEvents] += skipped - replaced
		s.Accepted[SkippedEvents] = min(s.Accepted[SkippedEvents], s.Counts[SkippedEvents]-skipped) // new ones are not accepted
		s.Counts[UnsureTruncates] += doubts.Truncates
		s.Counts[UnsureDeletes] += returned
		for _, f := range change.Files {
			n, _ := valuesIn(f, column)
			s.Counts[InexactRows] += n
		}
		// With one row per key, the round may also replace such rows. The sum is then too high until
		// Refresh has counted them.
		exact := c.rowsAreCounted(s) && !doubts.StaleRows && (change.Deletes == nil || s.Counts[InexactRows]+s.Counts[LostValues]+s.Counts[StaleRows] == 0)
		if s.Snapshot = 0; exact {
			s.Snapshot = change.ID
		}
		return append(updates, s.update())
	}
}

// rowsAreCounted reports whether only merges have followed the last count of the rows.
func (c *Counter) rowsAreCounted(s state) bool {
	for at := range c.tables.Main.Ancestry() {
		if at.SnapshotID == s.Snapshot || at.SnapshotID == c.rowsAt {
			return true
		}
		if at.Summary == nil || at.Summary.Operation != icetable.OpReplace || byEngine(at, c.tables.Config.External) {
			return false
		}
	}
	return snapshot.Head(c.tables.Main.Meta) == 0
}

// Refresh counts what has changed in the loaded tables, and commits the property if that is wrong.
// keys is nil if each record adds a row.
func (c *Counter) Refresh(ctx context.Context, keys *upsert.Table) error {
	for _, t := range c.tables.All() {
		if err := StoreCheck(ctx, t); err != nil {
			return err
		}
	}
	t := c.tables.Main
	s, head := stateOf(t.Meta), snapshot.Head(t.Meta)
	before := s.encode()
	if !c.rowsAreCounted(s) {
		if err := c.tolerate(ctx, countRows(ctx, t, keys, s.Counts)); err != nil {
			return err
		}
		if err := c.tolerate(ctx, countStale(ctx, t, keys, s.Counts)); err != nil {
			return err
		}
	}
	if err := c.tolerate(ctx, c.countLetters(ctx, s.Counts)); err != nil {
		return err
	}
	// After a repair, an earlier acceptance must not hide new cases.
	for kind, accepted := range s.Accepted {
		now := s.Counts[kind]
		if kind == SplitColumns || kind == ChangedColumns {
			now = c.List().count(kind)
		}
		s.Accepted[kind] = min(accepted, now)
	}
	if s.encode() != before {
		s.Snapshot = head
		if err := t.Commit(ctx, s.update()); err != nil {
			return err
		}
	}
	c.rowsAt = head
	return nil
}

// tolerate logs an error that a retry would not end, and returns any other.
func (c *Counter) tolerate(ctx context.Context, err error) error {
	if err == nil || snapshot.Passing(ctx, err) {
		return err
	}
	c.tables.Config.Log.Warn("failed to count the deviations of a table; keeping the last counts", "table", c.tables.Main.Ident.String(), "err", err)
	return nil
}

// Accept commits the choice snapshot.AcceptDeviations or snapshot.AllowInexact.
func (c *Counter) Accept(ctx context.Context, choice snapshot.Resolution) error {
	s := stateOf(c.tables.Main.Meta)
	if choice == snapshot.AllowInexact {
		s.AllowInexact = true
	} else {
		for _, d := range c.List() {
			s.Accepted[d.Kind] = d.Count
		}
	}
	return c.tables.Main.Commit(ctx, s.update())
}

// countLetters sets the count of DeadLetters. After an error it stays as it is.
func (c *Counter) countLetters(ctx context.Context, into counts) error {
	dead := c.tables.Dead
	if dead == nil || snapshot.Head(dead.Meta) == 0 {
		into[DeadLetters] = 0
		return nil
	}
	if head := dead.Meta.CurrentSnapshot(); head.SnapshotID != c.lettersAt {
		total, _ := snapshot.SummaryValue(head, "total-records")
		n, err := strconv.ParseInt(total, 10, 64)
		// The total includes the rows that delete files remove. Our rounds add none of these, so the
		// total is right if it agrees with their sum, and no other writer has committed since.
		if _, ours := snapshot.SummaryValue(head, snapshot.SummarySeq); err != nil || !ours || n != into[DeadLetters] {
			if n, err = dead.CountRows(ctx); err != nil {
				return err
			}
		}
		c.letters, c.lettersAt = n, head.SnapshotID
	}
	into[DeadLetters] = c.letters
	return nil
}

// valuesIn returns how many rows of a file have a value in a column, if its manifest says so.
func valuesIn(f ice.DataFile, column int) (n int64, known bool) {
	nulls, known := f.NullValueCounts()[column]
	if !known {
		return 0, false
	}
	return max(f.Count()-nulls, 0), true
}

// countRows sets the counts of InexactRows and LostValues. After an error they stay as they are.
func countRows(ctx context.Context, t *snapshot.Table, keys *upsert.Table, into counts) (err error) {
	column, hasOverflow := columns.OverflowID(t.Meta.CurrentSchema())
	from := t.Rows()
	if keys != nil {
		from = scan.At(keys.Files(t.Config.FS), t.Ident, t.Meta)
	}
	var all, lost int64
	add := func(part *scan.Part) error {
		n, known := valuesIn(part, column)
		// Our files have counts for all their columns, so one without is older than the column.
		if known = known || snapshot.Wrote(t.Meta.Location(), part.FilePath()); known && (n == 0 || keys == nil && !part.Deletes()) {
			all += n
			return nil
		}
		// A count tells what a file has, so the file must be the table's own.
		if err := from.CheckOwnFiles(ctx, part); err != nil {
			return err
		}
		if keys == nil {
			return from.ReadPart(ctx, part, []string{columns.ColumnOverflow}, func(b arrow.RecordBatch) error {
				all += b.NumRows() - int64(b.Column(0).NullN())
				return ctx.Err()
			})
		}
		deleted, err := snapshot.DeletedPositions(ctx, from, []*scan.Part{part})
		if err != nil {
			return err
		}
		n, withLost, err := keys.CountOverflows(ctx, from, part, deleted[part.FilePath()].Bitmap)
		all, lost = all+n, lost+withLost
		return err
	}
	if hasOverflow {
		err = from.EachPart(ctx, add)
	}
	if err == nil {
		into[InexactRows], into[LostValues] = all-lost, lost
	}
	return err
}

// countStale sets the count of StaleRows. After an error it stays as it is.
func countStale(ctx context.Context, t *snapshot.Table, keys *upsert.Table, into counts) error {
	if keys == nil {
		return nil
	}
	stale := keys.StaleRows(t.Meta.Properties()[snapshot.PropertySourceTables])
	if stale == nil {
		into[StaleRows] = 0
		return nil
	}
	from, n := scan.At(keys.Files(t.Config.FS), t.Ident, t.Meta), int64(0)
	err := from.EachPart(ctx, func(part *scan.Part) error {
		if err := from.CheckOwnFiles(ctx, part); err != nil {
			return err
		}
		rows, err := stale.In(ctx, from, part)
		if err != nil || rows.Cardinality() == 0 {
			return err
		}
		all, err := snapshot.DeletedPositions(ctx, from, []*scan.Part{part})
		if err != nil {
			return err
		}
		deleted := all[part.FilePath()].Bitmap
		for position := range rows.Positions() {
			if !deleted.Contains(position) {
				n++
			}
		}
		return nil
	})
	if err == nil {
		into[StaleRows] = n
	}
	return err
}
