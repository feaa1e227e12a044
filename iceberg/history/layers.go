package history

import (
	"context"
	"crypto/sha256"
	"fmt"
	"iter"
	"maps"
	"math"
	"slices"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/deviation"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/record"
)

// Which rows of the old table a restored topic gets. A restore to a past time undoes what came
// later: the changes of engines, rollbacks, and the removal of rows by a later incarnation. So each
// row comes from the last snapshot before the first such change that could affect it:
//
//	main     ── A ── T ── delete ── B ── rollback ── C
//	offsets  ├─ from A ─┼─── from B ───┼─── from C ───┤
//
// Each of these parts is a layer. Without such a change, the newest snapshot is the only one.
//
// The topic's table takes the first layer alone, and the log has the records behind it. The dead
// letters take all layers: they must reach as far as the topic's table, because no record below
// that is translated again.

const (
	// undoneMax bounds the snapshots from before changes that become layers. Letters that were added
	// after so many changes keep the later ones.
	undoneMax = 16
	// stepsMax bounds the walk back through the states of main. Users write the snapshot log.
	stepsMax = 2 * snapshot.MainSnapshotsMax
)

// headChange is one change of main's head.
type headChange struct {
	// from is nil if main was empty, or if the snapshot has expired.
	from, to *icetable.Snapshot
	atMs     int64
	// jump: from is not the parent of to, or main has had to before, as after a rollback.
	jump bool
}

// ours reports whether the step is a commit of the broker.
func (s headChange) ours() bool {
	_, ours := snapshot.SummaryValue(s.to, snapshot.SummarySeq)
	return ours && !s.jump
}

// changesRows is false if an engine says that it has only rewritten files.
func (s headChange) changesRows() bool {
	return s.jump || s.to.Summary == nil || s.to.Summary.Operation != icetable.OpReplace
}

// byClient reports whether a client of the cluster's catalog has added a snapshot.
func byClient(s *icetable.Snapshot) bool {
	_, marked := snapshot.SummaryValue(s, catalog.SummaryEngine)
	return marked
}

// stepsOf yields the changes of main up to the snapshot last, the newest first. It follows the
// snapshot log, because no parent leads to a snapshot that was rolled back. Where that log ends, it
// follows the parents.
func stepsOf(t *snapshot.Table, last *icetable.Snapshot, entries []icetable.SnapshotLogEntry) iter.Seq[headChange] {
	return func(yield func(headChange) bool) {
		// A change of main's retention repeats an entry.
		log := slices.CompactFunc(slices.Clone(entries), func(a, b icetable.SnapshotLogEntry) bool { return a.SnapshotID == b.SnapshotID })
		first := map[int64]int{}
		for i, entry := range slices.Backward(log) {
			first[entry.SnapshotID] = i
		}
		for n, to := 0, last; to != nil && n < stepsMax; n++ {
			s, from := headChange{to: to, atMs: to.TimestampMs}, to.ParentSnapshotID
			if end := len(log) - 1; end >= 0 && log[end].SnapshotID == to.SnapshotID {
				// The first entry may be a rollback from a snapshot that has expired. Its time is then not that
				// of the step from the parent.
				if end > 0 {
					s.atMs, s.jump = log[end].TimestampMs, from == nil || *from != log[end-1].SnapshotID || first[to.SnapshotID] < end
					from = &log[end-1].SnapshotID
				}
				log = log[:end]
			}
			if from != nil {
				s.from = t.Meta.SnapshotByID(*from)
			}
			if to = s.from; !yield(s) {
				return
			}
		}
	}
}

// undoPlan says what a restore to a past time takes back in a table.
type undoPlan struct {
	// before has the snapshots from before the changes, the oldest first.
	before []*icetable.Snapshot
	// foreign: an incarnation after the restored one has written the table, and the table no longer
	// has the snapshot from before that.
	foreign bool
}

// undoAll is undoAt for several restores in a row. The first one that goes back before a change
// decides: it has replaced the table, so the later ones concern its copy.
func undoAll(ctx context.Context, t *snapshot.Table, pasts []PointInTime) (first undoPlan, _ error) {
	for i, past := range pasts {
		u, err := undoAt(ctx, t, past)
		if i == 0 {
			first = u
		}
		if err != nil || len(u.before) > 0 {
			return undoPlan{before: u.before, foreign: first.foreign}, err
		}
	}
	return first, nil
}

// undoAt finds the changes that a restore takes back, as far as the table has their snapshots.
// The times of our own snapshots do not matter: their later rows are left out by offset.
func undoAt(ctx context.Context, t *snapshot.Table, past PointInTime) (undoPlan, error) {
	none := undoPlan{foreign: t.Offsets.Owner.Incarnation > past.Source}
	if past.At.IsZero() {
		return none, nil
	}
	t = t.Indexed()
	r := undoWalk{t: t, past: past, kept: beforeRemoval(t, past.Source, beforeAbort, beforeAccept), foreign: none.foreign,
		changes: changeLogOf(t), undoneMs: math.MaxInt64}
	err := r.walk(ctx, stepsOf(t, t.Meta.CurrentSnapshot(), slices.Collect(t.Meta.SnapshotLogs())))
	if err == nil && !r.tooLate {
		err = r.walkFromKept(ctx)
	}
	if err == nil {
		err = r.walkFromBranches(ctx)
	}
	if err != nil || r.tooLate {
		return none, err
	}
	u, letters := undoPlan{foreign: r.foreign || r.missed}, columns.OfDeadLetters(t.Meta.Schemas())
	for i, s := range slices.Backward(r.changed) {
		if len(u.before) > 0 && !letters {
			break
		}
		if len(r.changed)-i > undoneMax && s != r.handover {
			continue
		}
		if writer, err := writerAt(ctx, t, s); err != nil {
			return none, err
		} else if writer != 0 {
			u.before = append(u.before, s)
		}
	}
	return u, nil
}

// undoWalk is a walk back through a table to a past time.
type undoWalk struct {
	t    *snapshot.Table
	past PointInTime
	// kept is the snapshot before the first removal of rows by a later incarnation, if there is one.
	kept    keptSnapshot
	changes changeLog
	// changed has the snapshots from before the changes, the newest first. handover is the one among
	// them from before a later incarnation wrote the table. foreign: it has yet to be found.
	// missed: the walk has passed it without finding it.
	changed         []*icetable.Snapshot
	handover        *icetable.Snapshot
	foreign, missed bool
	// undoneMs is the time of the oldest change or removal that the walk has taken back, and
	// handoverMs that of the commit after the handover.
	undoneMs, handoverMs int64
	// steps counts the steps of all walks. Each may cost a request.
	steps int
	// tooLate: somebody has changed the table since the restore. That change was meant for the
	// restored topic's table, so nothing is taken back.
	tooLate bool
}

// walk takes steps until the past time or an expired snapshot.
func (r *undoWalk) walk(ctx context.Context, steps iter.Seq[headChange]) error {
	t, past := r.t, r.past
	for s := range steps {
		if r.steps++; r.steps > 2*stepsMax {
			return nil
		}
		if !s.ours() {
			s.atMs = r.changes.timeOf(s, r.undoneMs)
			if more, err := r.takeBack(ctx, s); !more {
				return err
			}
			continue
		}
		if _, recovered := snapshot.SummaryValue(s.to, snapshot.SummaryRecovered); recovered {
			return nil
		}
		// The snapshots before a removal have rows that the log does not have, unless the removal was for
		// the log of a later incarnation.
		toKept := r.kept.head != nil && s.from != nil && s.from.SnapshotID == r.kept.head.SnapshotID
		if removesRows(s.to) && !toKept {
			if writer, err := writerAt(ctx, t, s.to); err != nil || writer <= past.Source {
				return err
			}
		}
		if r.foreign && s.from == nil {
			r.foreign = s.to.ParentSnapshotID != nil // otherwise the table was empty before
		} else if r.foreign || toKept {
			if err := r.tryHandover(ctx, s.from, s.atMs); err != nil {
				return err
			}
		}
	}
	return nil
}

// takeBack undoes a user's step, unless it is from before the past time. more reports that the walk
// continues.
func (r *undoWalk) takeBack(ctx context.Context, s headChange) (more bool, _ error) {
	late := !r.past.Restored.IsZero() && s.atMs > r.past.Restored.UnixMilli()
	stays := late || s.atMs <= r.past.At.UnixMilli() || s.from == nil
	// A client's rewrite may have changed rows, so it is undone, too. But it never ends the walk.
	if !s.changesRows() && (stays || !byClient(s.to)) {
		return true, nil
	}
	if r.tooLate = late; stays {
		return false, nil
	}
	r.changed, r.undoneMs = append(r.changed, s.from), s.atMs
	if !s.jump {
		return true, nil
	}
	// A rollback may have gone back across the handover. The real one is then further on.
	writer, err := writerAt(ctx, r.t, s.from)
	if writer > r.past.Source {
		r.handover, r.foreign, r.missed = nil, true, false
	} else if writer != 0 && r.foreign {
		r.foreign, r.missed = false, true
	}
	return err == nil, err
}

// tryHandover makes a snapshot the handover, unless a later incarnation has written it. atMs is the
// time of the commit after it.
func (r *undoWalk) tryHandover(ctx context.Context, s *icetable.Snapshot, atMs int64) error {
	writer, err := writerAt(ctx, r.t, s)
	if writer == 0 || writer > r.past.Source {
		return err
	}
	r.changed, r.handover, r.handoverMs, r.foreign, r.missed = append(r.changed, s), s, atMs, false, false
	if r.kept.head != nil && r.kept.head.SnapshotID == s.SnapshotID {
		r.undoneMs = r.kept.atMs
	}
	return nil
}

// walkFromKept continues at kept, if expired snapshots have ended the walk before it.
func (r *undoWalk) walkFromKept(ctx context.Context) error {
	kept := r.kept.head
	if kept == nil || r.handover != nil && r.handover.SequenceNumber <= kept.SequenceNumber {
		return nil
	}
	if err := r.tryHandover(ctx, kept, 0); err != nil || r.handover != kept {
		return err
	}
	return r.walk(ctx, stepsOf(r.t, kept, nil)) // expiry has removed this part of the snapshot log
}

// walkFromBranches takes back the changes of users that have left the snapshot log.
func (r *undoWalk) walkFromBranches(ctx context.Context) error {
	for _, k := range slices.Backward(r.changes.after(r.past.At)) {
		if r.tooLate || k.atMs > r.undoneMs || k.atMs == r.undoneMs && len(r.changed) > 0 && r.changed[len(r.changed)-1].SnapshotID == k.head.SnapshotID {
			continue // the walk has passed it
		}
		writer, err := writerAt(ctx, r.t, k.head)
		if err != nil {
			return err
		}
		// A change to the rows of a later incarnation follows the handover, unless it is a rollback to
		// the snapshot that the walk has taken for the handover.
		if writer == 0 || writer > r.past.Source && r.handover != nil && (k.change == beforeCommit || k.atMs > r.handoverMs) {
			continue
		}
		more, err := r.takeBack(ctx, headChange{from: k.head, atMs: k.atMs, jump: true})
		if more {
			err = r.walk(ctx, stepsOf(r.t, k.head, nil))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// reaches reports whether the snapshot log says which snapshot main had at a time.
func reaches(t *snapshot.Table, at time.Time) bool {
	for first := range t.Meta.SnapshotLogs() {
		s := t.Meta.SnapshotByID(first.SnapshotID)
		return first.TimestampMs <= at.UnixMilli() || s != nil && s.ParentSnapshotID == nil && s.TimestampMs == first.TimestampMs
	}
	return true
}

// writerAt returns the incarnation that owned the table's offsets in a snapshot, or 0 if these are
// not known.
func writerAt(ctx context.Context, t *snapshot.Table, s *icetable.Snapshot) (uint64, error) {
	offsets, known, err := offsetsAt(ctx, t, s.SnapshotID)
	if !known {
		return 0, err
	}
	return offsets.Owner.Incarnation, nil
}

// layer is the part of one snapshot that a restored topic gets.
type layer struct {
	rows *scan.Table
	// starts has the partitions that the layer adds to, with their first offsets. It is nil for the
	// first layer, which has all rows below cut.
	starts map[int32]record.Offset
	// key is the same for two layers that take the same rows of a file.
	key string
	// marks say how far the rows reach. cut has the partitions in which the snapshot has further rows,
	// with the first offset of those.
	marks map[int32]snapshot.Mark
	cut   map[int32]record.Offset
	// forks say where the new log may have aborted transactions. aborted has their rows.
	forks   map[int32]Fork
	aborted snapshot.RowSpans
}

// seal sets key. The other fields do not change afterwards.
func (l *layer) seal() {
	l.key = fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, l.starts, l.cut, l.aborted))) // fmt sorts maps
}

// mayHave reports whether a file of the snapshot may have rows of the layer.
func (l *layer) mayHave(part *scan.Part) bool {
	for p, start := range l.starts {
		if part.MayHave(p, int64(start), int64(l.marks[p].End)) {
			return true
		}
	}
	return l.starts == nil
}

// layerStack is the part of a table that a restored topic gets.
type layerStack struct {
	layers []*layer
	// marks say how far all layers reach.
	marks map[int32]snapshot.Mark
	// properties are for the new table.
	properties ice.Properties
}

// add puts a layer on top of the others. It gets only the offsets that they do not reach.
func (h *layerStack) add(l *layer) {
	if len(h.layers) == 0 {
		h.layers, h.marks = []*layer{l}, maps.Clone(l.marks)
		return
	}
	l.starts = map[int32]record.Offset{}
	for p, m := range l.marks {
		if below := h.marks[p].End; m.End > below {
			l.starts[p], l.cut[p], h.marks[p] = below, m.End, m
		}
	}
	if len(l.starts) > 0 {
		h.layers = append(h.layers, l)
	}
}

// undo returns what the new log takes back in the origin's table t, the forks of that table, and
// the first of the restores.
func (o *Origin) undo(ctx context.Context, t *snapshot.Table) (_ undoPlan, _ map[int32]Fork, first PointInTime, _ error) {
	forks, err := o.Forks(ctx, t.Offsets.Owner.Incarnation)
	if err != nil {
		return undoPlan{}, nil, PointInTime{}, err
	}
	_, pasts := descent(forks)
	pasts = append(slices.Clone(pasts), o.Past)
	u, err := undoAll(ctx, t, pasts)
	return u, forks, pasts[0], err
}

// missingLetters returns from where on the origin's dead letters may lack records of the new log.
// Only translation makes dead letters, so the topic's table must not get rows from there on.
func (o *Origin) missingLetters(ctx context.Context, dead *snapshot.Table) (snapshot.PartitionOffsets, error) {
	missing := snapshot.PartitionOffsets{}
	if dead == nil || dead.Offsets.Owner.Incarnation <= 1 {
		return missing, nil
	}
	u, forks, _, err := o.undo(ctx, dead)
	if err == nil && u.foreign {
		compareForks(dead.Offsets.Marks, forks, missing)
	}
	return missing, err
}

// history returns the part of the origin's table t that matches the new log, and is below limits.
func (o *Origin) history(ctx context.Context, t *snapshot.Table, limits snapshot.PartitionOffsets) (*layerStack, error) {
	u, newest, first, err := o.undo(ctx, t)
	if err != nil {
		return nil, err
	}
	source := first.Source
	if !first.At.IsZero() && !reaches(t, first.At) {
		t.Config.Log.Warn("the old table's snapshot of the restored time has expired; the restore undoes only changes of engines that have a branch",
			"table", t.Ident.String(), "time", first.At)
	}
	diverged, err := t.Divergence()
	if err != nil {
		return nil, err
	}
	for p, at := range limits {
		diverged.Add(p, at)
	}
	h, snapshots := &layerStack{properties: ice.Properties{}}, u.before
	h.properties[snapshot.PropertyCompacted] = t.Meta.Properties()[snapshot.PropertyCompacted]
	if len(snapshots) == 0 || columns.OfDeadLetters(t.Meta.Schemas()) {
		snapshots = append(snapshots, t.Meta.CurrentSnapshot())
	}
	for i, s := range snapshots {
		forks, marks := newest, maps.Clone(t.Offsets.Marks)
		// The forks of a later incarnation end where its log differs. An earlier snapshot has the rows of
		// the earlier log.
		if i < len(u.before) {
			then, known, err := offsetsAt(ctx, t, s.SnapshotID)
			if err == nil && known && then.Owner.Incarnation <= source {
				forks, err = o.Forks(ctx, then.Owner.Incarnation)
				// The snapshot reaches further than the table, after a rollback or a loss of records.
				maps.Copy(marks, then.Marks)
			}
			if err != nil {
				return nil, err
			}
		}
		l, err := layerOf(ctx, t, s, marks, forks, maps.Clone(diverged))
		if err == nil && goesBack(t) {
			err = l.goBack(ctx, t, h.properties)
		}
		if err != nil {
			return nil, err
		}
		h.add(l)
		snapshots[i] = l.rows.Metadata.CurrentSnapshot()
	}
	deviations, err := deviation.Copied(ctx, t, snapshots)
	maps.Copy(h.properties, deviations)
	return h, err
}

// layerOf returns the rows of a snapshot that are below marks, its forks and found. s is nil for an
// empty table.
func layerOf(ctx context.Context, t *snapshot.Table, s *icetable.Snapshot, marks map[int32]snapshot.Mark,
	forks map[int32]Fork, found snapshot.PartitionOffsets,
) (*layer, error) {
	l := &layer{rows: t.Rows().AsOf(s), marks: marks, cut: map[int32]record.Offset{}, forks: forks}
	// The table's property does not describe an earlier snapshot, or a main that was rolled back.
	then := &snapshot.Table{Config: t.Config, Ident: t.Ident, Meta: l.rows.Metadata, Offsets: t.Offsets}
	offsets, known, err := offsetsAt(ctx, then, snapshot.Head(then.Meta))
	if err != nil {
		return nil, err
	}
	if known && offsets.Hash() != t.Offsets.Hash() || then.CheckAncestry() != nil {
		ends, err := endsToCopy(ctx, then, forks)
		if err != nil {
			return nil, err
		}
		for p, m := range l.marks {
			l.marks[p] = m.BackTo(min(max(ends[p], m.Start), m.End))
			l.cut[p] = l.marks[p].End
		}
	}
	compareForks(l.marks, forks, found)
	for p, m := range l.marks {
		if at, ok := found[p]; ok && at < m.End {
			l.cut[p], m = at, m.BackTo(at)
		}
		// The epochs of a mounted log say nothing about those of its origin.
		l.marks[p] = snapshot.Mark{Start: m.Start, End: m.End, Epoch: -1}
	}
	return l, nil
}

// withOffsetColumns returns meta with its newest schema that has the columns for partition and
// offset. Without them no row can be cut, and the copy would stop as the old table has.
func withOffsetColumns(meta icetable.Metadata) icetable.Metadata {
	if columns.CheckOffsets(meta.CurrentSchema()) == nil {
		return meta
	}
	for _, s := range slices.Backward(meta.Schemas()) {
		if columns.CheckOffsets(s) == nil {
			return snapshot.WithSchema{Metadata: meta, Schema: s}
		}
	}
	return meta
}

// GotRows reports whether another writer may have added rows since main's head was since, or has
// brought deleted ones back.
func GotRows(t *snapshot.Table, since int64) bool {
	oldest := (*icetable.Snapshot)(nil)
	for oldest = range t.Ancestry() {
		if oldest.SnapshotID == since {
			return false
		}
		if s := (headChange{to: oldest}); !s.ours() && s.changesRows() && !onlyDeletes(oldest) {
			return true
		}
	}
	return since != 0 || oldest != nil && oldest.ParentSnapshotID != nil
}

// onlyDeletes reports whether the summary of a snapshot says that it has added no rows.
func onlyDeletes(s *icetable.Snapshot) bool {
	_, deletes := snapshot.SummaryValue(s, "added-delete-files")
	rows, _ := snapshot.SummaryValue(s, "added-records")
	return s.Summary != nil && (s.Summary.Operation == icetable.OpDelete || deletes && (rows == "" || rows == "0"))
}
