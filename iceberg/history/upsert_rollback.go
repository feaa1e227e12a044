package history

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"slices"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/record"
)

// A table with one row per key cannot go back by losing its newest rows: the rows that these have
// replaced must return. So it returns to an earlier snapshot, and translates the log from there:
//
//	log         ──────────────────────────────┤ limit: it has lost or aborted what follows
//	snapshots   ── tag ────── tag ── main ── main ── main ── head
//	                                  ▲ the newest one whose offsets are below the limit
//
// Main keeps only some minutes of snapshots on a busy table, so tags keep earlier ones for the
// restore window. If no snapshot fits, or the log no longer has the records after it, the table
// keeps its rows below the log start and translates all of the log. It then lacks the keys whose
// last record is below the log start, and which a lost record had replaced.

const (
	// beforeUpsert is the keptBranch.change of the tags.
	beforeUpsert = "upsert"
	// A table gets a tag each tagEvery while it changes, or less often if the restore window would
	// have more than tagsMax.
	tagEvery = 10 * time.Minute
	tagsMax  = 200
)

func tagInterval(window time.Duration) time.Duration { return max(tagEvery, window/tagsMax) }

// TagBefore returns the updates that tag the state before a round, if a tag is due. The tag has the
// time at which that state has ended. So a table that was idle for a week has a tag for all of it.
func TagBefore(t *snapshot.Table) []icetable.Update {
	head := t.Meta.CurrentSnapshot()
	if t.Config.RestoreWindow == nil || head == nil {
		return nil
	}
	tag := keptBranch{change: beforeUpsert, by: t.Config.Owner.Incarnation, seq: head.SequenceNumber, atMs: t.Config.Now().UnixMilli()}
	if !tagIsDue(t, tag) || newestOfOurs(t.Indexed(), head.SnapshotID) == nil {
		return nil
	}
	return append(keepOffsets(t, head.SnapshotID), icetable.NewSetSnapshotRefUpdate(tag.String(), head.SnapshotID, icetable.TagRef, keptAgeMs, -1, -1))
}

// tagIsDue reports whether the last tag is old, or lacks a user's change. The log cannot repeat
// such a change, so a row that an engine has erased would return.
func tagIsDue(t *snapshot.Table, next keptBranch) bool {
	since := next.atMs - tagInterval(t.Config.RestoreWindow()).Milliseconds()
	// These are the sequence numbers of the last recent tag, and of the state before the last change.
	tagged, changed, tags := int64(-1), int64(-1), 0
	for name := range t.Meta.Refs() {
		switch b, ok := parseKept(name); {
		case !ok:
		case b.change == beforeUpsert:
			if tags++; since < b.atMs && b.atMs <= next.atMs {
				tagged = max(tagged, b.seq)
			}
		case (b.change == beforeCommit || b.change == beforeRollback) && b.seq < next.seq:
			changed = max(changed, b.seq)
		}
	}
	return tagged < 0 || changed >= tagged && tags < tagsMax+keptMax
}

// removesRows reports whether a snapshot of ours has taken rows out of the table, and not only
// replaced them. Its ancestors may have rows of records that the log has lost.
func removesRows(s *icetable.Snapshot) bool {
	_, ours := snapshot.SummaryValue(s, snapshot.SummarySeq)
	_, round := snapshot.SummaryValue(s, snapshot.SummaryUpserts)
	return ours && !round && s.Summary.Operation == icetable.OpOverwrite
}

// earlierStates yields a snapshot, its ancestors, and then the older tags. The newest comes first.
func earlierStates(t *snapshot.Table, last *icetable.Snapshot) iter.Seq[*icetable.Snapshot] {
	return func(yield func(*icetable.Snapshot) bool) {
		var oldest *icetable.Snapshot
		for oldest = range t.AncestryOf(last) {
			if !yield(oldest) {
				return
			}
			if removesRows(oldest) {
				break
			}
		}
		// A table that goes back drops the tags that no longer fit, so all others are states of this log.
		tags := slices.DeleteFunc(keptOf(t, beforeUpsert), func(k keptSnapshot) bool {
			return k.head == nil || oldest == nil || k.seq >= oldest.SequenceNumber
		})
		slices.SortFunc(tags, func(a, b keptSnapshot) int { return cmp.Compare(b.seq, a.seq) })
		for _, k := range tags[:min(len(tags), snapshot.MainSnapshotsMax)] {
			if !yield(k.head) {
				return
			}
		}
	}
}

// checkpoint is a snapshot to go back to, with its offsets. The zero value is the empty table.
type checkpoint struct {
	snapshot *icetable.Snapshot
	marks    map[int32]snapshot.Mark
}

// findCheckpoint returns the newest state, from the snapshot last back, that has no record at or
// above the ends of limits. ok is false if there is none from which the log leads to these ends.
func findCheckpoint(ctx context.Context, t *snapshot.Table, last *icetable.Snapshot, limits map[int32]snapshot.Mark) (_ checkpoint, ok bool, _ error) {
	t = t.Indexed()
	for s := range earlierStates(t, last) {
		then, known, err := offsetsAt(ctx, t, s.SnapshotID)
		if err != nil && snapshot.Passing(ctx, err) {
			return checkpoint{}, false, err
		}
		fits := known && err == nil
		for p, m := range then.Marks {
			fits = fits && m.End <= limits[p].End
		}
		if !fits {
			continue
		}
		// An older state would need even more of the log.
		for _, p := range slices.Sorted(maps.Keys(limits)) {
			if from := max(then.Marks[p].End, limits[p].Start); from < limits[p].End {
				if o, err := t.Config.LogOffsets(p); err != nil || o.LogStart > from {
					return checkpoint{}, false, err
				}
			}
		}
		return checkpoint{s, then.Marks}, true, nil
	}
	return checkpoint{}, false, nil
}

// cutAtLogStarts is for a table without a checkpoint. It returns where the partitions in d have to
// be cut, and adds what the table needs afterwards to properties.
func cutAtLogStarts(t *snapshot.Table, d snapshot.PartitionOffsets, properties ice.Properties) (snapshot.PartitionOffsets, error) {
	below, err := t.OffsetsProperty(snapshot.PropertyCompacted)
	if err != nil {
		return nil, err
	}
	cut, incomplete := snapshot.PartitionOffsets{}, false
	for _, p := range slices.Sorted(maps.Keys(d)) {
		at := d[p]
		o, err := t.Config.LogOffsets(p)
		if err != nil {
			return nil, err
		}
		// The table has seen the tombstones that compaction has removed below the limit.
		cut[p], below[p] = min(at, o.LogStart), max(below[p], at)
		incomplete = incomplete || cut[p] > t.Offsets.Marks[p].Start
	}
	t.Config.Log.Warn("table has no snapshot to go back to; it translates the log again, and may lack keys whose last record is below the log start",
		"table", t.Config.Ident.String(), "partitions", cut.Describe())
	if properties[snapshot.PropertyCompacted] = below.String(); incomplete {
		properties[snapshot.PropertyNotice] = snapshot.NoticeText(t.Config.Now(),
			"keys may be missing: the table went back after a restore, and the log no longer had the records "+
				"after any of its snapshots. Produce the current values of the keys again")
	}
	return cut, nil
}

// rollBack is truncate for a table with one row per key.
func rollBack(ctx context.Context, t *snapshot.Table, ends snapshot.PartitionOffsets) error {
	limits, beyond := t.Offsets.Below(ends)
	if len(beyond) == 0 {
		return nil
	}
	to, ok, err := findCheckpoint(ctx, t, t.Meta.CurrentSnapshot(), limits.Marks)
	if err != nil {
		return err
	}
	// When the log has grown again, the offsets of the later tags no longer show that they do not fit.
	var drops []icetable.Update
	for _, k := range keptOf(t, beforeUpsert) {
		if !ok || k.seq > to.snapshot.SequenceNumber {
			drops = append(drops, k.drop())
		}
	}
	if ok {
		return rollBackTo(ctx, t, to, drops)
	}
	// The last truncate may be among the lost records. If it is not, the table meets it again.
	properties := ice.Properties{snapshot.PropertyTruncated: ""}
	cut, err := cutAtLogStarts(t, beyond, properties)
	if err == nil {
		err = t.Commit(ctx, append(drops, snapshot.SetProperties(properties)...)...)
	}
	if err != nil {
		return err
	}
	return Truncate(ctx, t, cut)
}

// Clear removes all rows and offsets of a table, so that it is built again from the log.
func Clear(ctx context.Context, t *snapshot.Table) error {
	return rollBackTo(ctx, t, checkpoint{}, nil)
}

// rollBackTo commits a snapshot with the files and offsets of a checkpoint, together with more
// updates. It is a child of the checkpoint, as after a rollback. Engines that expire snapshots
// would otherwise delete the files that come back.
func rollBackTo(ctx context.Context, t *snapshot.Table, to checkpoint, more []icetable.Update) error {
	next, then := t.Offsets.Clone(), *t
	next.Seq, next.Marks = next.Seq+1, map[int32]snapshot.Mark{}
	maps.Copy(next.Marks, to.marks)
	summary := snapshot.NewSummary(icetable.OpOverwrite, to.snapshot, nil)
	var manifests []ice.ManifestFile
	if to.snapshot != nil {
		var err error
		if manifests, err = tablefs.ReadList(t.Config.FS.IO(ctx), to.snapshot); err != nil {
			return err
		}
		then.Meta, summary.Properties[snapshot.SummaryUpserts] = headOverride{t.Meta, to.snapshot}, "0"
	}
	next.Stamp(summary)
	properties := ice.Properties{snapshot.PropertyOffsets: next.String(), snapshot.PropertyTruncated: truncatedIn(t, to.snapshot)}
	// A table that is built again keeps its last truncate. The log may have lost that record, and still
	// have older events in other partitions.
	if to.snapshot == nil {
		properties[snapshot.PropertyTruncated] = t.Meta.Properties()[snapshot.PropertyTruncated]
	}
	summary.Properties[snapshot.PropertyTruncated] = properties[snapshot.PropertyTruncated]
	s, err := then.Child(ctx, t.Config.NewID(), 0, summary, next, slices.DeleteFunc(manifests, snapshot.OnlyRemoves))
	if err != nil {
		return err
	}
	return t.Commit(ctx, slices.Concat(more, t.Advance(s), snapshot.SetProperties(properties))...)
}

// headOverride is a table's metadata with another snapshot as main's head.
type headOverride struct {
	icetable.Metadata
	head *icetable.Snapshot
}

func (w headOverride) CurrentSnapshot() *icetable.Snapshot { return w.head }

// goBack changes the only layer of a restored topic's table, if that has one row per key. The layer
// must not leave rows out: the rows that these have replaced are not in it. So it takes an earlier
// snapshot whole. properties gets those that the new table needs.
func (l *layer) goBack(ctx context.Context, t *snapshot.Table, properties ice.Properties) error {
	beyond := snapshot.PartitionOffsets(maps.Clone(l.cut))
	for p, m := range l.marks {
		for _, first := range l.forks[p].Uncommitted {
			if first < m.End {
				beyond.Add(p, first)
			}
		}
	}
	if len(beyond) == 0 {
		if properties[snapshot.PropertyTruncated] = t.Meta.Properties()[snapshot.PropertyTruncated]; snapshot.Head(l.rows.Metadata) != snapshot.Head(t.Meta) {
			properties[snapshot.PropertyTruncated] = truncatedIn(t, l.rows.Metadata.CurrentSnapshot())
		}
		return nil
	}
	for p, at := range beyond {
		l.marks[p] = l.marks[p].BackTo(at)
	}
	to, ok, err := findCheckpoint(ctx, t, l.rows.Metadata.CurrentSnapshot(), l.marks)
	if err != nil {
		return err
	}
	if ok {
		l.rows, l.marks, l.cut = l.rows.AsOf(to.snapshot), map[int32]snapshot.Mark{}, map[int32]record.Offset{}
		properties[snapshot.PropertyTruncated] = truncatedIn(t, to.snapshot)
		for p, m := range to.marks {
			l.marks[p] = m.BackTo(m.End) // without the epoch, as in layerOf
		}
		return nil
	}
	if l.cut, err = cutAtLogStarts(t, beyond, properties); err != nil {
		return err
	}
	for p, at := range l.cut {
		l.marks[p] = l.marks[p].BackTo(at)
	}
	return nil
}
