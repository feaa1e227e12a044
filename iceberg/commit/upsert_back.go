package commit

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"slices"
	"strconv"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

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

// tagBefore returns the update that tags the state before a round, if a tag is due. The tag has the
// time at which that state has ended. So a table that was idle for a week has a tag for all of it.
func tagBefore(t *table) []icetable.Update {
	if t.cfg.RestoreWindow == nil {
		return nil
	}
	now := t.cfg.Now().UnixMilli()
	since := now - tagInterval(t.cfg.RestoreWindow()).Milliseconds()
	for name := range t.meta.Refs() {
		if b, ok := parseKept(name); ok && b.change == beforeUpsert && since < b.atMs && b.atMs <= now {
			return nil
		}
	}
	s := newestOfOurs(indexed(t), head(t.meta))
	if s == nil {
		return nil
	}
	tag := keptBranch{change: beforeUpsert, by: t.cfg.Owner.Incarnation, seq: s.SequenceNumber, atMs: now}
	return []icetable.Update{icetable.NewSetSnapshotRefUpdate(tag.String(), s.SnapshotID, icetable.TagRef, keptAgeMs, -1, -1)}
}

// removesRows reports whether a snapshot of ours has taken rows out of the table, and not only
// replaced them. Its ancestors may have rows of records that the log has lost.
func removesRows(s *icetable.Snapshot) bool {
	_, ours := property(s, SummarySeq)
	_, round := property(s, SummaryUpserts)
	return ours && !round && s.Summary.Operation == icetable.OpOverwrite
}

// earlierStates yields a snapshot, its ancestors, and then the older tags. The newest comes first.
func earlierStates(t *table, last *icetable.Snapshot) iter.Seq[*icetable.Snapshot] {
	return func(yield func(*icetable.Snapshot) bool) {
		var oldest *icetable.Snapshot
		for oldest = range historyFrom(t, last) {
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
		for _, k := range tags[:min(len(tags), snapshotsMax)] {
			if !yield(k.head) {
				return
			}
		}
	}
}

// checkpoint is a snapshot to go back to, with its offsets. The zero value is the empty table.
type checkpoint struct {
	snapshot *icetable.Snapshot
	marks    map[int32]Mark
}

// findCheckpoint returns the newest state, from the snapshot last back, that has no record at or
// above the ends of limits. ok is false if there is none from which the log leads to these ends.
func findCheckpoint(ctx context.Context, t *table, last *icetable.Snapshot, limits map[int32]Mark) (_ checkpoint, ok bool, _ error) {
	t = indexed(t)
	for s := range earlierStates(t, last) {
		then, known, err := offsetsAt(ctx, t, s.SnapshotID)
		if err != nil && Passing(ctx, err) {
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
				if o, err := (logOffsets{t.cfg}).of(p); err != nil || o.LogStart > from {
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
func cutAtLogStarts(t *table, d divergence, properties ice.Properties) (divergence, error) {
	below, err := t.storedOffsets(PropertyCompacted)
	if err != nil {
		return nil, err
	}
	cut, incomplete := divergence{}, false
	for _, p := range slices.Sorted(maps.Keys(d)) {
		at := d[p]
		o, err := logOffsets{t.cfg}.of(p)
		if err != nil {
			return nil, err
		}
		// The table has seen the tombstones that compaction has removed below the limit.
		cut[p], below[p] = min(at, o.LogStart), max(below[p], at)
		incomplete = incomplete || cut[p] > t.offsets.Marks[p].Start
	}
	t.cfg.Log.Warn("table has no snapshot to go back to; it translates the log again, and may lack keys whose last record is below the log start",
		"table", t.cfg.Ident.String(), "partitions", cut.describe())
	if properties[PropertyCompacted] = below.String(); incomplete {
		properties[PropertyNotice] = noticeText(t.cfg.Now(), "keys may be missing: the table went back after a restore, and the log no longer had the records "+
			"after any of its snapshots. Produce the current values of the keys again")
	}
	return cut, nil
}

// wayBack takes a table with one row per key back in place.
type wayBack struct{ t *table }

// below is truncate for such a table.
func (w wayBack) below(ctx context.Context, ends divergence) error {
	t := w.t
	limits, beyond := maps.Clone(t.offsets.Marks), divergence{}
	for p, at := range ends {
		if m := limits[p]; m.End > at {
			limits[p], beyond[p] = m.backTo(at), at
		}
	}
	if len(beyond) == 0 {
		return nil
	}
	to, ok, err := findCheckpoint(ctx, t, t.meta.CurrentSnapshot(), limits)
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
		return w.to(ctx, to, drops)
	}
	// The last truncate may be among the lost records. If it is not, the table meets it again.
	properties := ice.Properties{PropertyTruncated: ""}
	cut, err := cutAtLogStarts(t, beyond, properties)
	if err == nil {
		err = t.send(ctx, t.requirements(), append(drops, setProperties(properties)...))
	}
	if err != nil {
		return err
	}
	return t.truncate(ctx, cut)
}

// to commits a snapshot with the files and offsets of a checkpoint, together with more updates.
// It is a child of the checkpoint, as after a rollback. Engines that expire snapshots would
// otherwise delete the files that come back.
func (w wayBack) to(ctx context.Context, to checkpoint, more []icetable.Update) error {
	t := w.t
	next, then := t.offsets.clone(), *t
	next.Seq, next.Marks = next.Seq+1, map[int32]Mark{}
	maps.Copy(next.Marks, to.marks)
	summary := &icetable.Summary{Operation: icetable.OpOverwrite, Properties: summarize(&change{}, to.snapshot)}
	var manifests []ice.ManifestFile
	if to.snapshot != nil {
		var err error
		if manifests, err = to.snapshot.Manifests(t.fs.IO(ctx)); err != nil {
			return err
		}
		then.meta, summary.Properties[SummaryUpserts] = withHead{t.meta, to.snapshot}, "0"
	}
	summary.Properties[SummarySeq], summary.Properties[SummaryHash] = strconv.FormatUint(next.Seq, 10), next.Hash()
	properties := ice.Properties{PropertyOffsets: next.String(), PropertyTruncated: truncatedIn(t, to.snapshot)}
	// A table that is built again keeps its last truncate. The log may have lost that record, and still
	// have older events in other partitions.
	if to.snapshot == nil {
		properties[PropertyTruncated] = t.meta.Properties()[PropertyTruncated]
	}
	summary.Properties[PropertyTruncated] = properties[PropertyTruncated]
	s, err := then.child(ctx, int64(t.cfg.Random()>>1), 0, summary, next, slices.DeleteFunc(manifests, empty))
	if err != nil {
		return err
	}
	return t.send(ctx, t.requirements(), slices.Concat(more, advance(t, s), setProperties(properties)))
}

// withHead is a table's metadata with another snapshot as main's head.
type withHead struct {
	icetable.Metadata
	head *icetable.Snapshot
}

func (w withHead) CurrentSnapshot() *icetable.Snapshot { return w.head }

// goBack changes the only layer of a restored topic's table, if that has one row per key. The layer
// must not leave rows out: the rows that these have replaced are not in it. So it takes an earlier
// snapshot whole. properties gets those that the new table needs.
func (l *layer) goBack(ctx context.Context, t *table, properties ice.Properties) error {
	beyond := divergence(maps.Clone(l.cut))
	for p, m := range l.marks {
		for _, first := range l.forks[p].Uncommitted {
			if first < m.End {
				beyond.add(p, first)
			}
		}
	}
	if len(beyond) == 0 {
		if properties[PropertyTruncated] = t.meta.Properties()[PropertyTruncated]; head(l.rows.Metadata) != head(t.meta) {
			properties[PropertyTruncated] = truncatedIn(t, l.rows.Metadata.CurrentSnapshot())
		}
		return nil
	}
	for p, at := range beyond {
		l.marks[p] = l.marks[p].backTo(at)
	}
	to, ok, err := findCheckpoint(ctx, t, l.rows.Metadata.CurrentSnapshot(), l.marks)
	if err != nil {
		return err
	}
	if ok {
		l.rows, l.marks, l.cut = l.rows.AsOf(to.snapshot), map[int32]Mark{}, map[int32]record.Offset{}
		properties[PropertyTruncated] = truncatedIn(t, to.snapshot)
		for p, m := range to.marks {
			l.marks[p] = m.backTo(m.End) // without the epoch, as in layerOf
		}
		return nil
	}
	if l.cut, err = cutAtLogStarts(t, beyond, properties); err != nil {
		return err
	}
	for p, at := range l.cut {
		l.marks[p] = l.marks[p].backTo(at)
	}
	return nil
}
