package commit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sort"

	"tidewater/iceberg/scan"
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

// errLogUnread reports that the log could not say which records are aborted. It is no fault of a
// table, and a later round tries again.
var errLogUnread = errors.New("find the records that a restore has aborted")

// rowSpans has sorted offsets by partition, such as those of aborted transactions.
type rowSpans map[int32][]translate.Span

func (a rowSpans) has(partition int32, offset record.Offset) bool {
	spans := a[partition]
	i := sort.Search(len(spans), func(i int) bool { return spans[i].To > offset })
	return i < len(spans) && spans[i].From <= offset
}

// add adds the parts of spans that are below end. They may overlap those that a has.
func (a rowSpans) add(partition int32, spans []translate.Span, end record.Offset) {
	all := slices.Concat(a[partition], spans)
	slices.SortFunc(all, func(x, y translate.Span) int { return cmp.Compare(x.From, y.From) })
	var joined []translate.Span
	for _, s := range all {
		s.To = min(s.To, end)
		if n := len(joined); n > 0 && s.From <= joined[n-1].To {
			joined[n-1].To = max(joined[n-1].To, s.To)
		} else if s.From < s.To {
			joined = append(joined, s)
		}
	}
	if len(joined) > 0 {
		a[partition] = joined
	}
}

// listedAborted returns the aborted rows below marks that the forks list.
func listedAborted(marks map[int32]Mark, forks map[int32]Fork) rowSpans {
	aborted := rowSpans{}
	for p, m := range marks {
		var spans []translate.Span
		for _, first := range forks[p].Uncommitted {
			spans = append(spans, forks[p].Aborted[first]...)
		}
		aborted.add(p, spans, min(m.End, forks[p].End))
	}
	return aborted
}

// firstUnlisted returns where the first transaction begins that a restore did not commit and whose
// records the fork does not list, for the partitions in which marks have passed one.
func firstUnlisted(marks map[int32]Mark, forks map[int32]Fork) divergence {
	firsts := divergence{}
	for p, m := range marks {
		for _, first := range forks[p].Uncommitted {
			if _, listed := forks[p].Aborted[first]; !listed && first < min(m.End, forks[p].End) {
				firsts.add(p, first)
			}
		}
	}
	return firsts
}

// firstUncommittedRow returns the lowest offset below end at which a transaction of the fork begins
// and the table has a row, or end. A table also passes transactions that were aborted. Only a row
// shows that it has taken one for committed.
func firstUncommittedRow(ctx context.Context, rows *scan.Table, p int32, fork Fork, end record.Offset) (record.Offset, error) {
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
// restored logs for those that the forks do not list.
func (c *Committer) findAborted(ctx context.Context, rows *scan.Table, marks map[int32]Mark, forks map[int32]Fork) (rowSpans, error) {
	aborted, firsts := listedAborted(marks, forks), firstUnlisted(marks, forks)
	for _, p := range slices.Sorted(maps.Keys(firsts)) {
		end := min(marks[p].End, forks[p].End)
		start, spans, err := c.readAborted(ctx, c.cfg.Sources(), p, firsts[p], end)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", errLogUnread, err)
		}
		// A client may have deleted records since the restore. Nothing says which of them were aborted,
		// so all their rows go from the first aborted one on that the fork does not list.
		unlisted := slices.DeleteFunc(slices.Clone(forks[p].Uncommitted), func(first record.Offset) bool {
			_, listed := forks[p].Aborted[first]
			return listed
		})
		first, err := firstUncommittedRow(ctx, rows, p, Fork{Uncommitted: unlisted}, start)
		if err != nil {
			return nil, err
		}
		if first < start {
			c.cfg.Log.Warn("records were deleted before the table could tell the aborted ones from the others; the table loses their rows",
				"table", c.cfg.Ident.String(), "partition", p, "from", first, "to", start)
			spans = slices.Insert(spans, 0, translate.Span{From: first, To: start})
		}
		aborted.add(p, spans, end)
	}
	return aborted, nil
}

// readAborted returns the aborted records of a partition in [from, to). The log has that range from
// start on.
func (c *Committer) readAborted(ctx context.Context, sources []translate.Source, p int32,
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
	spans, err := c.spreader.local.Aborted(ctx, sources[i], start, to)
	return start, spans, err
}

// settleAborted removes the rows of aborted transactions from the topic's tables. If found has lost
// records, these rows wait for the operator's Accept, too.
func (c *Committer) settleAborted(ctx context.Context, found divergence) error {
	forks, uncommitted := map[*table]map[int32]Fork{}, divergence{}
	for _, t := range c.tables() {
		if !t.restored() || c.cfg.Forks == nil || len(t.offsets.Marks) == 0 {
			continue
		}
		// Dead letters count by their own owner: a copy may have replaced the topic's table alone.
		var err error
		if forks[t], _, err = c.cfg.Forks(ctx, t.offsets.Owner.Incarnation); err != nil {
			return fmt.Errorf("compare table %s with its restored log: %w", t.ident, err)
		}
		for p, first := range firstUnlisted(t.offsets.Marks, forks[t]) {
			uncommitted.add(p, first)
		}
	}
	c.uncommitted = uncommitted
	lost := len(found) > 0
	// To resolve a rollback changes the owner of the offsets, and then no fork applies any more.
	rolledBack := slices.ContainsFunc(c.tables(), func(t *table) bool { return t.checkAncestry() != nil })
	for _, t := range c.tables() {
		var err error
		if rolledBack || !losesAborted(t) {
			err = divergeAtAborted(ctx, t, forks[t], found)
		} else if !lost {
			err = c.removeAborted(ctx, t, forks[t])
		}
		if err != nil {
			return err
		}
	}
	if !lost {
		c.uncommitted = nil
	}
	return nil
}

// divergeAtAborted adds the first row of an aborted transaction in each partition to found. It is
// for tables from which the committer cannot remove these rows alone.
func divergeAtAborted(ctx context.Context, t *table, forks map[int32]Fork, found divergence) error {
	for _, p := range slices.Sorted(maps.Keys(forks)) {
		end := min(t.offsets.Marks[p].End, forks[p].End)
		first, err := firstUncommittedRow(ctx, scan.At(t.fs, t.ident, t.meta), p, forks[p], end)
		// A transaction may have deleted rows, and have none of its own.
		if t.goesBack() {
			first = slices.Min(append([]record.Offset{end}, forks[p].Uncommitted...))
		}
		if err != nil {
			return err
		}
		if first < end {
			found.add(p, first)
		}
	}
	return nil
}

// removeListed is removeAborted for a restore, which has no logs to read. It reports whether the
// table may still have rows of aborted transactions, so that a copy has to replace it.
func removeListed(ctx context.Context, t *table) (left bool, _ error) {
	// The caller has replaced the other tables already, unless they have lost records and stop.
	if !t.restored() || !losesAborted(t) {
		return false, nil
	}
	forks, _, err := t.cfg.Forks(ctx, t.offsets.Owner.Incarnation)
	if err != nil {
		return false, err
	}
	// A copy would end where the log does. Only an operator may give up the rows of lost records.
	lost := divergence{}
	if compareForks(t.offsets.Marks, forks, lost); len(lost) > 0 {
		return false, nil
	}
	// The table that a copy replaces keeps all its rows: a later restore may need them.
	if len(firstUnlisted(t.offsets.Marks, forks)) > 0 {
		return true, nil
	}
	aborted := listedAborted(t.offsets.Marks, forks)
	if len(aborted) == 0 {
		return false, nil
	}
	// The files of users can make Iceberg's library panic.
	err = guard.Call(func() error { return removeInTime(ctx, t, &rewriter{dropped: aborted}, offsetsWithoutAborted(t)) })
	if err != nil && Outage(ctx, err) {
		return false, fmt.Errorf("remove the rows of aborted transactions from table %s: %w", t.ident, err)
	}
	return err != nil, nil
}

// offsetsWithoutAborted returns the offsets for the commit that removes aborted rows. It must
// remove all of them, and the table must have none of lost records: this incarnation owns the new
// offsets, so no fork applies to the table afterwards.
//
// With the old owner, the table would claim to match the old log. A later restore that goes back to
// that log and keeps the transactions would not notice that their rows are missing.
func offsetsWithoutAborted(t *table) Offsets {
	next := t.offsets.clone()
	next.Owner = t.cfg.Owner
	return next
}

// removeAborted removes the rows of aborted transactions from one of the topic's tables, in one
// commit that moves no offset.
func (c *Committer) removeAborted(ctx context.Context, t *table, forks map[int32]Fork) error {
	aborted, err := c.findAborted(ctx, scan.At(t.fs, t.ident, t.meta), t.offsets.Marks, forks)
	if err == nil && len(aborted) > 0 {
		err = t.remove(ctx, &rewriter{dropped: aborted}, offsetsWithoutAborted(t))
	}
	if err != nil && !Passing(ctx, err) {
		return fmt.Errorf("%w: %w", t.stopped("cannot remove the rows of transactions that a restore has aborted. "+
			"Rename or drop the table, and the topic gets a new one from its log"), err)
	}
	if err != nil {
		return fmt.Errorf("remove the rows of aborted transactions from table %s: %w", t.ident, err)
	}
	return nil
}
