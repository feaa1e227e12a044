package history

import (
	"context"
	"fmt"
	"maps"
	"slices"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/deviation"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/guard"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// A restore may abort transactions whose records are in a table already. The fork says which
// records are theirs. If it only says where the first one begins, the restored log tells the rest:
//
//	log      ────────┬ aborted ┬ other records ┬ aborted ┬──────┤
//	table    ────────┴ removed ┴───── stay ────┴ removed ┴──────┤ the offset stays
//
// Only those rows go. To translate the other records again would undo what engines have deleted or
// changed.
//
// The restore removes the rows before a broker serves the table (Match). The committer does it for
// a table that has lost records, and for one that the restore could not change.

// listedAborted returns the aborted rows below marks that the forks list.
func listedAborted(marks map[int32]snapshot.Mark, forks map[int32]Fork) snapshot.RowSpans {
	aborted := snapshot.RowSpans{}
	for p, m := range marks {
		var spans []translate.Span
		for _, first := range forks[p].Uncommitted {
			spans = append(spans, forks[p].Aborted[first]...)
		}
		aborted.Add(p, spans, min(m.End, forks[p].End))
	}
	return aborted
}

// firstUnlisted returns where the first transaction begins that a restore did not commit and whose
// records the fork does not list, for the partitions in which marks have passed one.
func firstUnlisted(marks map[int32]snapshot.Mark, forks map[int32]Fork) snapshot.PartitionOffsets {
	firsts := snapshot.PartitionOffsets{}
	for p, m := range marks {
		for _, first := range forks[p].Uncommitted {
			if _, listed := forks[p].Aborted[first]; !listed && first < min(m.End, forks[p].End) {
				firsts.Add(p, first)
			}
		}
	}
	return firsts
}

// firstUncommittedRow returns the lowest offset below end at which a transaction of the fork begins
// and the table has a row, or end. A table also passes transactions that were aborted. Only a row
// shows that it has taken one for committed.
func firstUncommittedRow(ctx context.Context, rows *scan.Table, p int32, fork Fork, end record.Offset) (record.Offset, error) {
	// A missing row proves nothing if an engine may have deleted it.
	if rows.Metadata.Properties()[catalog.PropertyEdited] != "" {
		return slices.Min(append([]record.Offset{end}, fork.Uncommitted...)), nil
	}
	for _, first := range fork.Uncommitted {
		if first >= end {
			continue
		}
		err := rows.OffsetsBetween(ctx, p, int64(first), int64(first)+1, func(int64) { end = first })
		if err != nil {
			return 0, fmt.Errorf("compare table %s with its restored log: %w", rows.Ident, err)
		}
	}
	return end, nil
}

// findAborted returns the rows below marks that belong to aborted transactions. It reads the
// restored logs for those that the forks do not list. unsure counts the rows that may be others.
func (r *Reconciler) findAborted(ctx context.Context, rows *scan.Table, marks map[int32]snapshot.Mark, forks map[int32]Fork,
) (_ snapshot.RowSpans, unsure int64, _ error) {
	aborted, firsts := listedAborted(marks, forks), firstUnlisted(marks, forks)
	for _, p := range slices.Sorted(maps.Keys(firsts)) {
		end := min(marks[p].End, forks[p].End)
		start, spans, err := r.readAborted(ctx, r.tables.Config.Sources(), p, firsts[p], end)
		if err != nil {
			return nil, 0, fmt.Errorf("%w: %w", snapshot.ErrLogUnread, err)
		}
		// A client may have deleted records since the restore. Nothing says which of them were aborted,
		// so all their rows go from the first aborted one on that the fork does not list.
		unlisted := slices.DeleteFunc(slices.Clone(forks[p].Uncommitted), func(first record.Offset) bool {
			_, listed := forks[p].Aborted[first]
			return listed
		})
		first, err := firstUncommittedRow(ctx, rows, p, Fork{Uncommitted: unlisted}, start)
		if err != nil {
			return nil, 0, err
		}
		if first < start {
			r.tables.Config.Log.Warn("records were deleted before the table could tell the aborted ones from the others; the table loses their rows",
				"table", r.tables.Config.Ident.String(), "partition", p, "from", first, "to", start)
			if err := rows.OffsetsBetween(ctx, p, int64(first), int64(start), func(int64) { unsure++ }); err != nil {
				return nil, 0, err
			}
			spans = slices.Insert(spans, 0, translate.Span{From: first, To: start})
		}
		aborted.Add(p, spans, end)
	}
	return aborted, unsure, nil
}

// readAborted returns the aborted records of a partition in [from, to). The log has that range from
// start on.
func (r *Reconciler) readAborted(ctx context.Context, sources []translate.Source, p int32,
	from, to record.Offset,
) (start record.Offset, _ []translate.Span, _ error) {
	i := slices.IndexFunc(sources, func(s translate.Source) bool { return s.ID().Partition == p })
	if i < 0 {
		return 0, nil, fmt.Errorf("partition %d: %w", p, logio.ErrNotAvailable)
	}
	o, err := sources[i].Offsets()
	if err != nil {
		return 0, nil, fmt.Errorf("read offsets of partition %d: %w", p, err)
	}
	if o.LastStable < to {
		return 0, nil, fmt.Errorf("the transactions of partition %d are not yet decided up to offset %d: %w", p, to, logio.ErrNotAvailable)
	}
	start = min(max(from, o.LogStart), to)
	spans, err := r.translator.Aborted(ctx, sources[i], start, to)
	return start, spans, err
}

// settleAborted removes the rows of aborted transactions from the topic's tables. If found has lost
// records, these rows wait for the operator's Accept, too.
func (r *Reconciler) settleAborted(ctx context.Context, found snapshot.PartitionOffsets) error {
	forks, uncommitted := map[*snapshot.Table]map[int32]Fork{}, snapshot.PartitionOffsets{}
	for _, t := range r.tables.All() {
		if !t.Restored() || r.cfg.Forks == nil || len(t.Offsets.Marks) == 0 {
			continue
		}
		// Dead letters count by their own owner: a copy may have replaced the topic's table alone.
		var err error
		if forks[t], _, err = r.cfg.Forks(ctx, t.Offsets.Owner.Incarnation); err != nil {
			return fmt.Errorf("compare table %s with its restored log: %w", t.Ident, err)
		}
		for p, first := range firstUnlisted(t.Offsets.Marks, forks[t]) {
			uncommitted.Add(p, first)
		}
	}
	r.uncommitted = uncommitted
	lost := len(found) > 0
	// To resolve a rollback changes the owner of the offsets, and then no fork applies any more.
	rolledBack := slices.ContainsFunc(r.tables.All(), func(t *snapshot.Table) bool { return t.CheckAncestry() != nil })
	for _, t := range r.tables.All() {
		var err error
		if rolledBack || !losesAborted(t) {
			err = divergeAtAborted(ctx, t, forks[t], found)
		} else if !lost {
			err = r.removeAborted(ctx, t, forks[t])
		}
		if err != nil {
			return err
		}
	}
	if !lost {
		r.uncommitted = nil
	}
	return nil
}

// divergeAtAborted adds the first row of an aborted transaction in each partition to found. It is
// for tables from which the committer cannot remove these rows alone.
func divergeAtAborted(ctx context.Context, t *snapshot.Table, forks map[int32]Fork, found snapshot.PartitionOffsets) error {
	for _, p := range slices.Sorted(maps.Keys(forks)) {
		end := min(t.Offsets.Marks[p].End, forks[p].End)
		first, err := firstUncommittedRow(ctx, t.Rows(), p, forks[p], end)
		// A transaction may have deleted rows, and have none of its own.
		if goesBack(t) {
			first = slices.Min(append([]record.Offset{end}, forks[p].Uncommitted...))
		}
		if err != nil {
			return err
		}
		if first < end {
			found.Add(p, first)
		}
	}
	return nil
}

// removeListed is removeAborted for a restore, which has no logs to read. It reports whether the
// table may still have rows of aborted transactions, so that a copy has to replace it.
func removeListed(ctx context.Context, cfg *Config, t *snapshot.Table) (left bool, _ error) {
	// The caller has replaced the other tables already, unless they have lost records and stop.
	if !t.Restored() || !losesAborted(t) {
		return false, nil
	}
	forks, _, err := cfg.Forks(ctx, t.Offsets.Owner.Incarnation)
	if err != nil {
		return false, err
	}
	// A copy would end where the log does. Only an operator may give up the rows of lost records.
	lost := snapshot.PartitionOffsets{}
	if compareForks(t.Offsets.Marks, forks, lost); len(lost) > 0 {
		return false, nil
	}
	// The table that a copy replaces keeps all its rows: a later restore may need them.
	if len(firstUnlisted(t.Offsets.Marks, forks)) > 0 {
		return true, nil
	}
	aborted := listedAborted(t.Offsets.Marks, forks)
	if len(aborted) == 0 {
		return false, nil
	}
	// The files of users can make Iceberg's library panic.
	err = guard.Call(func() error {
		return removeInTime(ctx, cfg, t, &snapshot.Rewriter{Dropped: aborted}, offsetsWithoutAborted(t))
	})
	if err != nil && snapshot.Outage(ctx, err) {
		return false, fmt.Errorf("remove the rows of aborted transactions from table %s: %w", t.Ident, err)
	}
	return err != nil, nil
}

// offsetsWithoutAborted returns the offsets for the commit that removes aborted rows. It must
// remove all of them, and the table must have none of lost records: this incarnation owns the new
// offsets, so no fork applies to the table afterwards.
//
// With the old owner, the table would claim to match the old log. A later restore that goes back to
// that log and keeps the transactions would not notice that their rows are missing.
func offsetsWithoutAborted(t *snapshot.Table) snapshot.Offsets {
	next := t.Offsets.Clone()
	next.Owner = t.Config.Owner
	return next
}

// removeAborted removes the rows of aborted transactions from one of the topic's tables, in one
// commit that moves no offset.
func (r *Reconciler) removeAborted(ctx context.Context, t *snapshot.Table, forks map[int32]Fork) error {
	aborted, unsure, err := r.findAborted(ctx, t.Rows(), t.Offsets.Marks, forks)
	if err == nil && len(aborted) > 0 {
		var counted []icetable.Update
		if unsure > 0 {
			text := deviation.WithUnsureAborts(t.Meta.Properties()[snapshot.PropertyDeviations], unsure)
			counted = snapshot.SetProperties(map[string]string{snapshot.PropertyDeviations: text})
		}
		err = remove(ctx, t, &snapshot.Rewriter{Dropped: aborted}, offsetsWithoutAborted(t), counted...)
	}
	if err != nil && !snapshot.Passing(ctx, err) {
		return fmt.Errorf("%w: %w", t.Stopped("cannot remove the rows of transactions that a restore has aborted. "+
			"Rename or drop the table, and the topic gets a new one from its log"), err)
	}
	if err != nil {
		return fmt.Errorf("remove the rows of aborted transactions from table %s: %w", t.Ident, err)
	}
	return nil
}
