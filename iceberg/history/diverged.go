package history

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/limit/turns"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// A log can lose records that its table has. It then gives their offsets to other records:
//
//	table  ├──── the same ────┼── lost records ──┤ Mark.End
//	log    ├──── the same ────┼── other records ───────────▶
//	                          ▲ they diverge here
//
// A Reconciler finds that offset in two ways:
//
//   - After a restore or a promote it reads the fork, which says where the restored log left the
//     old one. Leader epochs cannot prove this: a restore begins above the epochs that it finds,
//     and the lost records may have had higher ones.
//   - After each election it compares Mark.Epoch with the epoch of the record before Mark.End. That
//     finds what a recovery from a lost majority has lost, and it stands in for a missing fork.
//
// It stores the offset in the table (PropertyDiverged), because the records that prove
// it may be deleted. The rows may be the last copy of the lost records, so only an operator's
// Accept removes them.

// Fork says how much of a partition's log is the same as in an earlier incarnation.
type Fork struct {
	// End is the first offset at which the two logs may have different records.
	End record.Offset
	// Uncommitted has the first offsets of transactions below End that a restore did not commit. The
	// earlier incarnation may have committed them.
	Uncommitted []record.Offset
	// Aborted has the records of these transactions, by the offsets in Uncommitted. For an offset that
	// it lacks, only the log has them: a restore limits the size of the list.
	Aborted map[record.Offset][]translate.Span
	// Base is the newest incarnation that both logs continue, or that one of them belongs to.
	Base uint64
	// Pasts has the restores to a past time that lead from Base to this log, the oldest first.
	Pasts []PointInTime
}

// CheckDiverged stores found in the table, and stops the table if it has diverged, now or earlier.
func (r *Reconciler) CheckDiverged(ctx context.Context, found snapshot.PartitionOffsets) error {
	all, err := r.storeDivergence(ctx, found)
	if err != nil || len(all) == 0 {
		return err
	}
	return StopDiverged(r.tables.Main, all)
}

// Unreported is the answer to an Accept that would remove rows which the operator could not know
// about.
func Unreported(stop error) error {
	return fmt.Errorf("no rows were removed, because more of them are affected than the table had reported: %w", stop)
}

// StopDiverged returns the error of a table that has diverged.
func StopDiverged(t *snapshot.Table, all snapshot.PartitionOffsets) error {
	return t.Stopped(fmt.Sprintf("the log has lost records that the table has, in %s. The choice %s removes the rows from there on "+
		"and continues from the log, so first copy the rows that you need", all.Describe(), snapshot.Accept), snapshot.Accept)
}

// storeDivergence adds found to the table's PropertyDiverged, and returns the result. It removes
// the partitions in which both tables have gone back far enough.
func (r *Reconciler) storeDivergence(ctx context.Context, found snapshot.PartitionOffsets) (snapshot.PartitionOffsets, error) {
	all, err := r.tables.Main.Divergence()
	if err != nil {
		return nil, err
	}
	for p, at := range found {
		all.Add(p, at)
	}
	maps.DeleteFunc(all, func(p int32, at record.Offset) bool {
		return !slices.ContainsFunc(r.tables.All(), func(t *snapshot.Table) bool { return t.Offsets.Marks[p].End > at })
	})
	if all.String() == r.tables.Main.Meta.Properties()[snapshot.PropertyDiverged] {
		return all, nil
	}
	var update icetable.Update = icetable.NewSetPropertiesUpdate(ice.Properties{snapshot.PropertyDiverged: all.String()})
	if len(all) == 0 {
		update = icetable.NewRemovePropertiesUpdate([]string{snapshot.PropertyDiverged})
	}
	return all, r.tables.Main.Commit(ctx, update)
}

// compareRestored compares the tables whose offsets are from before a restore with the restored
// logs. The next commit makes this incarnation the owner of the offsets, so it must not come first.
// That is also why it removes the rows of aborted transactions.
func (r *Reconciler) compareRestored(ctx context.Context) (snapshot.PartitionOffsets, error) {
	found := snapshot.PartitionOffsets{}
	clear(r.forked)
	for _, t := range r.tables.All() {
		since := r.fitsIncarnation(t)
		if since == r.tables.Config.Owner.Incarnation || len(t.Offsets.Marks) == 0 {
			continue
		}
		var forks map[int32]Fork
		var err error
		if r.cfg.Forks != nil {
			if forks, r.forked[t], err = r.cfg.Forks(ctx, since); err != nil {
				return nil, fmt.Errorf("compare table %s with its restored log: %w", t.Ident, err)
			}
		}
		if r.forked[t] {
			compareForks(t.Offsets.Marks, forks, found)
		} else if err := r.compareWithoutForks(ctx, t, found); err != nil {
			return nil, err
		}
	}
	return found, r.settleAborted(ctx, found)
}

// fitsIncarnation returns the newest incarnation whose logs a table is taken to fit.
//
// The offsets of dead letters move only with a new letter, so their owner may be many restores old.
// Once the topic's table has passed them in a later incarnation, those restores are settled. A stop
// for them would make Accept remove all rows since.
func (r *Reconciler) fitsIncarnation(t *snapshot.Table) uint64 {
	own := t.Offsets.Owner.Incarnation
	if r.tables.Config.External {
		return own // each restore makes a commit to both tables
	}
	for p, m := range t.Offsets.Marks {
		if m.End > r.tables.Main.Offsets.Marks[p].End {
			return own
		}
	}
	return max(own, r.tables.Main.Offsets.Owner.Incarnation)
}

// compareForks adds the partitions in which a table's marks have passed the fork to found.
func compareForks(marks map[int32]snapshot.Mark, forks map[int32]Fork, found snapshot.PartitionOffsets) {
	for p, m := range marks {
		// A partition that the restore did not bring back has the zero Fork: all its records are lost.
		if m.End > forks[p].End {
			found.Add(p, forks[p].End)
		}
	}
}

// compareWithoutForks compares a table with a restored log by the log's end and its epochs.
func (r *Reconciler) compareWithoutForks(ctx context.Context, t *snapshot.Table, found snapshot.PartitionOffsets) error {
	for _, s := range r.tables.Config.Sources() {
		o, err := s.Offsets()
		if err != nil {
			return fmt.Errorf("read offsets of partition %s: %w", s.ID(), err)
		}
		// No committer of this incarnation has moved the table, so a log that ends before it has lost
		// records.
		if m, ok := t.Offsets.Marks[s.ID().Partition]; ok {
			if err := compareMark(ctx, t, s, o, m.End > o.HighWatermark, found); err != nil {
				return err
			}
		}
	}
	return nil
}

// compareAllElected calls CompareElected for the partitions that are not in skip.
func (r *Reconciler) compareAllElected(ctx context.Context, skip, found snapshot.PartitionOffsets) error {
	for _, s := range r.Warming(r.tables.Config.Sources()) {
		if _, ok := skip[s.ID().Partition]; ok {
			continue
		}
		o, err := s.Offsets()
		if err != nil {
			return fmt.Errorf("read offsets of partition %s: %w", s.ID(), err)
		}
		if err := r.CompareElected(ctx, s, o, found); err != nil {
			return err
		}
	}
	return nil
}

// CompareElected compares the tables with a partition's log, once in each leader epoch: a log
// loses records only together with its leader. o are the offsets of s. It adds a partition that
// diverges to found, which is for CheckDiverged.
func (r *Reconciler) CompareElected(ctx context.Context, s translate.Source, o logio.Offsets, found snapshot.PartitionOffsets) error {
	p := s.ID().Partition
	if epoch, ok := r.compared[p]; ok && epoch == o.Epoch {
		return nil
	}
	complete := true
	for _, t := range r.tables.All() {
		m, ok := t.Offsets.Marks[p]
		switch {
		case !ok || m.Epoch < 0 || m.Epoch == o.Epoch: // nothing to compare, or no election since
			continue
		case r.forked[t] && t.Restored(): // the fork has answered
			continue
		case t == r.tables.Dead && m.End <= r.tables.Main.Offsets.Marks[p].End: // the topic's table answers for both
			continue
		case m.End == o.HighWatermark:
			// The record may be in the bucket only. An idle partition does not read it until it has news.
			complete = false
			continue
		}
		short, err := r.endsBefore(ctx, s.ID(), o, m)
		if err == nil {
			err = compareMark(ctx, t, s, o, short, found)
		}
		if err != nil {
			return err
		}
		// A late replica or an open transaction may hide the record before the mark.
		complete = complete && o.LastStable >= m.End
	}
	if _, diverged := found[p]; complete && !diverged {
		r.compared[p] = o.Epoch
	}
	return nil
}

// Warming returns the sources for a loop that calls CompareElected with each: see
// translate.Warming.
func (r *Reconciler) Warming(sources []translate.Source) []translate.Source {
	return translate.Warming(r.tables.Config.FS.Concurrent, sources, func(i int, o logio.Offsets) record.Offset {
		m := r.tables.Main.Offsets.Marks[sources[i].ID().Partition]
		if m.Epoch == o.Epoch || m.End == o.HighWatermark {
			return -1
		}
		return m.End - 1
	})
}

// endsBefore reports whether a log ends before a mark for certain. Its offsets o may be those of a
// late replica or of a former leader, while another committer has moved the table. But a leader has
// all committed records of the epochs before its own.
func (r *Reconciler) endsBefore(ctx context.Context, id record.PartitionID, o logio.Offsets, m snapshot.Mark) (bool, error) {
	if o.HighWatermark >= m.End || r.cfg.LeaderOffsets == nil {
		return false, nil
	}
	leader, err := r.cfg.LeaderOffsets(ctx, id)
	if err != nil {
		return false, fmt.Errorf("read offsets of partition %s at its leader: %w", id, err)
	}
	return leader.Epoch > m.Epoch && leader.HighWatermark < m.End, nil
}

// compareMark adds the partition of s to found if its log is short, or if its epochs do not fit the
// table's mark.
func compareMark(ctx context.Context, t *snapshot.Table, s translate.Source, o logio.Offsets, short bool, found snapshot.PartitionOffsets) error {
	m := t.Offsets.Marks[s.ID().Partition]
	end := min(m.End, o.LastStable) // of what both have, and can be read
	if !short {
		if m.Epoch < 0 || end <= o.LogStart {
			return nil
		}
		epoch, err := epochAt(ctx, s, end-1)
		if err != nil {
			return err
		}
		// Epochs never decrease along a log, so a higher one is wrong anywhere below the mark. A lower
		// one is wrong right before the mark.
		lower := epoch >= 0 && epoch < m.Epoch && end == m.End
		if epoch <= m.Epoch && !lower {
			return nil
		}
	}
	at, err := sharedEnd(ctx, s, o.LogStart, end, m.Epoch)
	if err == nil {
		found.Add(s.ID().Partition, at)
	}
	return err
}

// sharedEnd returns up to where a log is known to equal a lost one whose last record had the given
// epoch. It reads within [start, end).
//
// Two logs that have a record of one epoch at the same offset are equal up to there. So the result
// is the end of that epoch. If the log has no record of it, nothing is known, and the result is
// start.
func sharedEnd(ctx context.Context, s translate.Source, start, end record.Offset, epoch record.LeaderEpoch) (record.Offset, error) {
	shared := start
	for low, high := start, end; low < high && epoch >= 0; {
		middle := low + (high-low)/2
		got, err := epochAt(ctx, s, middle)
		if err != nil {
			return 0, err
		}
		if got == epoch {
			shared = middle + 1
		}
		if got > epoch {
			high = middle
		} else {
			low = middle + 1
		}
	}
	return shared, nil
}

// epochAt returns the leader epoch of the record at an offset, and -1 if the log no longer has it.
func epochAt(ctx context.Context, s translate.Source, at record.Offset) (record.LeaderEpoch, error) {
	var memory turns.Reservation
	defer memory.Release()
	got, err := translate.ReadCommitted(ctx, s, at, 1, &memory)
	if errors.Is(err, logio.ErrOffsetOutOfRange) {
		return -1, nil
	}
	if snapshot.Unreachable(err) {
		return 0, fmt.Errorf("compare partition %s with its table: read offset %d: %w", s.ID(), at, err)
	}
	if err != nil {
		return 0, fmt.Errorf("compare partition %s with its table: "+
			"read offset %d (if that record is damaged for good, delete the records before offset %d): %w",
			s.ID(), at, at+1, err)
	}
	if got.Release != nil {
		defer got.Release()
	}
	for b, err := range record.Batches(got.Batches...) {
		if err != nil {
			return 0, fmt.Errorf("compare partition %s with its table: batch at offset %d: %w", s.ID(), at, err)
		}
		if b.BaseOffset() <= at && at < b.NextOffset() {
			return b.Epoch(), nil
		}
	}
	return -1, nil
}

// removeDiverged moves both tables back to where they diverge. After an error it can run again:
// PropertyDiverged stays until the next round finds that both have gone back.
func (r *Reconciler) removeDiverged(ctx context.Context, d snapshot.PartitionOffsets, byRestore bool) error {
	// A later restore can need the rows that a restore has lost, but not those that a recovery has.
	if byRestore {
		if err := r.keepBeforeAccept(ctx); err != nil {
			return fmt.Errorf("keep the snapshots of table %s for a later restore: %w", r.tables.Main.Ident, err)
		}
	}
	for _, t := range r.tables.All() {
		var err error
		if goesBack(t) {
			err = rollBack(ctx, t, d)
		} else {
			err = Truncate(ctx, t, d)
		}
		if err != nil && !snapshot.Passing(ctx, err) {
			return fmt.Errorf("%w: cannot remove the rows of table %s in %s: %w; rename or drop that table, and the topic gets a new one from its log",
				snapshot.ErrNoResolution, t.Ident, d.Describe(), err)
		}
		if err != nil {
			return fmt.Errorf("remove the rows of lost records from table %s: %w", t.Ident, err)
		}
	}
	return nil
}
