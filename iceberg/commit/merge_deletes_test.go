package commit

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/internal/deletes"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/objstore"
	"tidewater/internal/tablefile"
)

// deleteKinds has the updates after which the engine writes each kind of position deletes.
var deleteKinds = map[string][]icetable.Update{
	"whole paths": {icetable.NewSetPropertiesUpdate(ice.Properties{icetable.DefaultWriteMetricsModeKey: "full"})},
	// By default the engine shortens the bounds of paths to 16 characters, which all files share.
	"short paths": {icetable.NewSetPropertiesUpdate(ice.Properties{"comment": "defaults"})},
	"vectors":     {icetable.NewUpgradeFormatVersionUpdate(3)},
}

// forEachDeleteKind runs a test on a table of four commits with ten rows each, and a committer that
// merges four files. Even and odd offsets are in different table partitions.
func forEachDeleteKind(t *testing.T, test func(w *world, c *Committer)) {
	for name, updates := range deleteKinds {
		t.Run(name, func(t *testing.T) { test(tableToMerge(t, updates)) })
	}
}

func tableToMerge(t *testing.T, updates []icetable.Update) (*world, *Committer) {
	w := newWorld(t, 1, true)
	w.topic.PartitionSpec = "(carrier)"
	w.drain(w.committer())
	w.update(updates...)
	c := merging(w.committer(), 4)
	w.addCommits(c, 4)
	return w, c
}

func (w *world) addCommits(c *Committer, n int) {
	for range n {
		w.parts[0].AppendValues(slices.Repeat([]string{`{"carrier": "even"}`, `{"carrier": "odd"}`}, 5)...)
		w.drain(c)
	}
}

// deleteOffsets has an engine delete rows, and has c load the table.
func (w *world) deleteOffsets(c *Committer, offsets ...int64) {
	w.t.Helper()
	w.delete(ice.IsIn(ice.Reference(columns.ColumnOffset), offsets...))
	if c == nil {
		return
	}
	if err := c.tables.Main.Load(w.t.Context()); err != nil {
		w.t.Fatal(err)
	}
}

// hasAllBut checks the table's rows, and that its summary agrees with its files.
func (w *world) hasAllBut(deleted ...int) {
	w.t.Helper()
	w.equal("the table", w.rows(ident()), want(0, slices.DeleteFunc(upTo(int(w.parts[0].End())), func(o int) bool { return slices.Contains(deleted, o) })...))
	totals := map[string]int64{"records": 0, "data-files": 0, "delete-files": 0, "position-deletes": 0}
	for _, f := range w.files() {
		totals["records"], totals["data-files"] = totals["records"]+f.Count(), totals["data-files"]+1
	}
	for _, f := range w.deleteFiles() {
		totals["delete-files"]++
		if f.ContentType() == ice.EntryContentPosDeletes {
			totals["position-deletes"] += f.Count()
		}
	}
	for name, n := range totals {
		if got, ok := snapshot.SummaryValue(w.load(ident()).CurrentSnapshot(), "total-"+name); ok && got != fmt.Sprint(n) {
			w.t.Errorf("total-%s is %s, want %d", name, got, n)
		}
	}
}

// deleteFiles returns the live delete files of the table.
func (w *world) deleteFiles() (files []ice.DataFile) {
	w.t.Helper()
	io := w.fs().IO(w.t.Context())
	manifests, err := w.load(ident()).CurrentSnapshot().Manifests(io)
	if err != nil {
		w.t.Fatal(err)
	}
	for _, m := range manifests {
		for e, err := range m.Entries(io, true) {
			if err != nil {
				w.t.Fatal(err)
			}
			if m.ManifestContent() == ice.ManifestContentDeletes {
				files = append(files, e.DataFile())
			}
		}
	}
	return files
}

func (w *world) hasFiles(data, deleteFiles int) {
	w.t.Helper()
	if got, gotDeletes := len(w.files()), len(w.deleteFiles()); got != data || gotDeletes != deleteFiles {
		w.t.Fatalf("the table has %d data files and %d delete files, want %d and %d", got, gotDeletes, data, deleteFiles)
	}
}

// written plans and writes a merge.
func (w *world) written(c *Committer) *maintain.Merge {
	w.t.Helper()
	m, err := c.PlanMerge(w.t.Context())
	if err != nil || m == nil {
		w.t.Fatalf("no merge was planned: %v", err)
	}
	if err := m.Write(w.t.Context()); err != nil {
		w.t.Fatal(err)
	}
	return m
}

// A merge leaves out the deleted rows, and removes the delete files with their data files.
func TestMergeDropsDeletedRows(t *testing.T) {
	forEachDeleteKind(t, func(w *world, c *Committer) {
		w.deleteOffsets(nil, 0, 13, 39)
		w.deleteOffsets(c, 2, 25)
		if n := w.merge(c); n != 8 {
			w.t.Errorf("%d files were merged, want 8", n)
		}
		w.hasAllBut(0, 2, 13, 25, 39)
		w.hasFiles(2, 0)
	})
}

// racingCatalog lets another writer come first in each of the next commits.
type racingCatalog struct {
	catalog.Catalog
	first []func()
}

func (r *racingCatalog) CommitTable(ctx context.Context, id catalog.Ident, requirements []icetable.Requirement,
	updates []icetable.Update,
) (icetable.Metadata, string, error) {
	if len(r.first) > 0 {
		r.first[0]()
		r.first = r.first[1:]
	}
	return r.Catalog.CommitTable(ctx, id, requirements, updates)
}

// An engine deletes rows before the plan, after it, and before each of two attempts to commit. The
// merge is committed, and its own delete files name the later rows in the merged files.
func TestMergeTranslatesLaterDeletes(t *testing.T) {
	forEachDeleteKind(t, func(w *world, c *Committer) {
		w.deleteOffsets(c, 0, 14)
		m := w.written(c)
		w.deleteOffsets(c, 12, 16)
		c.cfg.Catalog = &racingCatalog{w.tables(), []func(){func() { w.deleteOffsets(nil, 38) }, func() { w.deleteOffsets(nil, 1, 23) }}}
		if err := c.CommitMerge(w.t.Context(), m); err != nil {
			w.t.Fatal(err)
		}
		w.hasAllBut(0, 1, 12, 14, 16, 23, 38)
		w.hasFiles(2, 2)
		// The rows are the same as before, so engines and restores must see no change of rows.
		if op := c.tables.Main.Meta.CurrentSnapshot().Summary.Operation; op != icetable.OpReplace {
			w.t.Errorf("the operation is %s", op)
		}
		// Most engines look for a delete file only in the partition of the data file.
		for _, data := range w.files() {
			if !slices.ContainsFunc(w.deleteFiles(), func(f ice.DataFile) bool {
				named := [2]string{string(f.LowerBoundValues()[deletes.FieldPath]), string(f.UpperBoundValues()[deletes.FieldPath])}
				if f.FileFormat() == ice.PuffinFile {
					named = [2]string{*f.ReferencedDataFile(), *f.ReferencedDataFile()}
				}
				return named == [2]string{data.FilePath(), data.FilePath()} && maps.Equal(f.Partition(), data.Partition())
			}) {
				w.t.Errorf("partition %v has no delete file for its data file", data.Partition())
			}
		}
		// An engine adds to these deletes, and the next merge reads both.
		w.deleteOffsets(c, 4)
		w.addCommits(c, 3)
		w.merge(c)
		w.hasAllBut(0, 1, 4, 12, 14, 16, 23, 38)
		w.hasFiles(2, 0)
	})
}

// Rounds wait for the commit of a merge, and engines race with it. So its requests do not grow with
// the number of deletes before the plan.
func TestCommitOfMergeReadsOnlyNewDeletes(t *testing.T) {
	requests := func(statements int64) (n int) {
		w, c := tableToMerge(t, deleteKinds["whole paths"])
		for offset := range statements {
			w.deleteOffsets(c, 3*offset)
		}
		m := w.written(c)
		w.deleteOffsets(c, 1)
		w.store.Before = func(objstore.Call) { n++ }
		if err := c.maintainer.CommitMerge(t.Context(), m); err != nil {
			t.Fatal(err)
		}
		return n
	}
	if few, many := requests(1), requests(12); many > few {
		t.Errorf("the commit makes %d requests after one delete, and %d after 12", few, many)
	}
}

// A merge is dropped if its file lacks rows whose delete was rolled back.
func TestMergeIsDroppedAfterARollback(t *testing.T) {
	forEachDeleteKind(t, func(w *world, c *Committer) {
		before := snapshot.Head(c.tables.Main.Meta)
		for _, later := range [][]int{nil, {4}} {
			w.deleteOffsets(c, 2)
			m := w.written(c)
			w.update(icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, before, icetable.BranchRef, 0, 0, 0))
			for _, offset := range later {
				w.deleteOffsets(nil, int64(offset))
			}
			if err := c.CommitMerge(w.t.Context(), m); !errors.Is(err, maintain.ErrStale) {
				w.t.Fatalf("the merge after a rollback got %v", err)
			}
			w.hasAllBut(later...)
			w.drain(c)
		}
	})
}

// A file to which an equality delete may apply is not merged, also if the delete came after the
// plan.
func TestFilesWithEqualityDeletesAreNotMerged(t *testing.T) {
	w := newWorld(t, 1, false)
	c := merging(w.committer(), 4)
	w.addCommits(c, 4)
	m := w.written(c)
	w.deleteByValue(7)
	if err := c.CommitMerge(t.Context(), m); !errors.Is(err, maintain.ErrStale) {
		t.Fatalf("the merge got %v", err)
	}
	w.addCommits(c, 4)
	if n := w.merge(c); n != 4 {
		t.Errorf("%d files were merged, want the 4 that are newer than the delete", n)
	}
	w.hasAllBut(7)
}

// A file of any size is written again once 30 % of its rows are deleted, after a pause for the
// engine's further statements. A file without rows goes. The delete files of other files stay.
func TestFileWithManyDeletedRowsIsWrittenAgain(t *testing.T) {
	forEachDeleteKind(t, func(w *world, c *Committer) {
		w.merge(c)
		c.cfg.Maintain.MergeBytes = 100 // both files are large now, and have 20 rows each
		mergeLater := func() int {
			if n := w.merge(c); n != 0 {
				w.t.Fatalf("%d files were merged right after a delete", n)
			}
			w.clock = w.clock.Add(6 * time.Minute)
			return w.merge(c)
		}
		w.deleteOffsets(c, 0, 2, 4, 6, 8, 1)
		if n := mergeLater(); n != 0 {
			w.t.Fatalf("%d files were merged, of which a quarter is deleted at most", n)
		}
		w.deleteOffsets(c, 10)
		if n := mergeLater(); n != 1 {
			w.t.Fatalf("%d files were merged, want 1", n)
		}
		deleted := []int{0, 1, 2, 4, 6, 8, 10}
		w.hasAllBut(deleted...)
		w.hasFiles(2, 1)
		for offset := 3; offset < 40; offset += 2 {
			w.deleteOffsets(c, int64(offset))
			deleted = append(deleted, offset)
		}
		mergeLater()
		w.hasAllBut(deleted...)
		w.hasFiles(1, 0)
	})
}

// An optimization takes each file that has a deleted row, and no other that is large.
func TestOptimizationDropsAllDeletedRows(t *testing.T) {
	forEachDeleteKind(t, func(w *world, c *Committer) {
		w.merge(c)
		c.cfg.Maintain.MergeBytes = 100
		w.deleteOffsets(nil, 7)
		if r := w.maintain(c, maintain.Job{Kind: maintain.JobOptimize, DryRun: true}); r.Files == 0 {
			w.t.Error("the dry run reports no file")
		}
		w.maintain(c, maintain.Job{Kind: maintain.JobOptimize})
		n := w.merge(c)
		if report, _ := c.maintainer.Progress(); n != 1 || report.Running || report.Files != 1 {
			w.t.Errorf("%d files were merged, want 1; the report is %+v", n, report)
		}
		w.hasAllBut(7)
		w.hasFiles(2, 0)
	})
}

// A delete file that cannot be read keeps only its own data file from being merged.
func TestRefusedDeleteFileLeavesOutItsDataFile(t *testing.T) {
	for _, kind := range []string{"whole paths", "vectors"} {
		w, c := tableToMerge(t, deleteKinds[kind])
		w.addCommits(c, 1)
		w.deleteOffsets(c, 2)
		key, _ := w.fs().Key(w.deleteFiles()[0].FilePath())
		body, err := w.mem.Get(t.Context(), key, 0, -1)
		w.deleteOffsets(c, 12)
		if err := errors.Join(err, w.mem.Put(t.Context(), key, body[len(body)-12:])); err != nil {
			t.Fatal(err)
		}
		for range mergeTriesMax {
			if _, err := c.MergeSmallFiles(t.Context()); !errors.Is(err, tablefile.ErrRefused) || !strings.Contains(err.Error(), key) {
				t.Fatalf("%s: the merge got %v", kind, err)
			}
		}
		if n := w.merge(c); n != 9 {
			t.Errorf("%s: %d files were merged, want 9", kind, n)
		}
		if err := w.mem.Put(t.Context(), key, body); err != nil {
			t.Fatal(err)
		}
		w.hasAllBut(2, 12)
		w.hasFiles(3, 1)
	}
}

// The store fails from one request of a merge with deletes on, for each request in turn. No row
// comes back or is lost, and a later merge succeeds.
func TestStoreFaultsWhileDeletesAreMerged(t *testing.T) {
	step := 2
	if testing.Short() {
		step = 7
	}
	for _, kind := range []string{"whole paths", "vectors"} {
		first := newWorld(t, 1, false)
		first.real, first.clock = true, time.Now()
		first.drain(first.committer())
		first.update(deleteKinds[kind]...)
		first.addCommits(first.committer(), 2)
		first.deleteOffsets(nil, 2)
		for from, failed := 1, true; failed; from += step {
			w, calls := first.clone(), 0
			c := merging(w.committer(), 2)
			w.drain(c)
			m, err := c.PlanMerge(t.Context())
			if err != nil || m == nil {
				t.Fatalf("no merge was planned: %v", err)
			}
			w.deleteOffsets(nil, 3, 12)
			w.store.Rule = func(call objstore.Call) objstore.Effect {
				if calls++; calls > from {
					return objstore.Effect{Err: objstore.ErrUnavailable}
				}
				return objstore.Effect{LostReply: calls == from}
			}
			if m.Write(t.Context()) == nil {
				_ = c.CommitMerge(t.Context(), m) // the table shows what became of it
			}
			w.store.Rule, failed = nil, calls >= from
			w.hasAllBut(2, 3, 12)
			w.drain(c)
			w.maintain(c, maintain.Job{Kind: maintain.JobOptimize})
			w.merge(c)
			w.hasAllBut(2, 3, 12)
			w.hasFiles(1, 0)
		}
	}
}

// lineage returns _row_id and _last_updated_sequence_number of each row, by its offset.
func (w *world) lineage() map[int64][2]int64 {
	w.t.Helper()
	rows := map[int64][2]int64{}
	names := []string{columns.ColumnOffset, ice.RowIDColumnName, ice.LastUpdatedSequenceNumberColumnName}
	err := scan.At(w.fs(), ident(), w.load(ident())).Batches(w.t.Context(), nil, names, func(_ string, b arrow.RecordBatch) error {
		for i := range int(b.NumRows()) {
			var values [3]int64
			for k := range values {
				if b.Column(k).IsNull(i) {
					return fmt.Errorf("a row has no %s", names[k])
				}
				values[k] = b.Column(k).(*array.Int64).Value(i)
			}
			rows[values[0]] = [2]int64{values[1], values[2]}
		}
		return nil
	})
	ids := map[int64]bool{}
	for _, row := range rows {
		ids[row[0]] = true
	}
	if err != nil || len(ids) != len(rows) {
		w.t.Fatalf("%d rows have %d ids: %v", len(rows), len(ids), err)
	}
	return rows
}

// In format version 3 each row keeps its id and its sequence number, also when a merged file is
// merged with new ones, and when the table had version 2 before.
func TestMergeKeepsRowLineage(t *testing.T) {
	for _, kind := range []string{"vectors", "whole paths"} {
		w, c := tableToMerge(t, deleteKinds[kind])
		w.update(icetable.NewUpgradeFormatVersionUpdate(3))
		known := map[int64][2]int64{}
		for round := range int64(3) {
			w.deleteOffsets(c, 2+10*round)
			delete(known, 2+10*round)
			for offset, row := range w.lineage() {
				if _, ok := known[offset]; !ok {
					known[offset] = row
				}
			}
			w.addCommits(c, 4) // one of these merges manifests
			added := w.lineage()
			if w.merge(c) == 0 {
				t.Fatalf("%s: nothing was merged", kind)
			}
			maps.Copy(added, known)
			if known = added; !maps.Equal(w.lineage(), known) {
				t.Fatalf("%s: the rows have\n%v, want\n%v", kind, w.lineage(), known)
			}
		}
	}
}

// The rows get their ids while a merge is written. Its file has none, so the merge is dropped.
func TestMergeFromBeforeRowIDsIsDropped(t *testing.T) {
	w, c := tableToMerge(t, deleteKinds["whole paths"])
	m := w.written(c)
	w.update(icetable.NewUpgradeFormatVersionUpdate(3))
	w.deleteOffsets(nil, 2)
	before := w.lineage()
	if err := c.CommitMerge(t.Context(), m); !errors.Is(err, maintain.ErrStale) {
		t.Fatalf("the merge got %v", err)
	}
	w.drain(c)
	if n := w.merge(c); n != 8 || !maps.Equal(w.lineage(), before) {
		t.Errorf("after a merge of %d files the rows have\n%v, want\n%v", n, w.lineage(), before)
	}
}

// The new table of a restored topic gives all rows new ids. So its copy of a merged file must not
// have the old ones, which later rows would get again.
func TestCopyOfMergedFileHasNoOldRowIDs(t *testing.T) {
	w := newWorld(t, 1, false)
	w.real, w.clock = true, time.Now()
	w.drain(w.committer())
	w.update(icetable.NewUpgradeFormatVersionUpdate(3))
	c := merging(w.committer(), 4)
	w.addCommits(c, 4)
	w.deleteOffsets(c, 0, 1)
	w.merge(c)
	w.addCommits(c, 1)
	w.restoreTo(time.Now().Add(time.Second), 40)
	c = w.committer()
	w.drain(c)
	w.addCommits(c, 1)
	if rows := w.lineage(); len(rows) != 48 {
		t.Errorf("the table has %d rows, want 48", len(rows))
	}
}

// A truncation in format version 3 changes the id of no row that stays. A file without rows goes,
// and the offsets that were removed can be committed again.
func TestTruncationKeepsRowIDs(t *testing.T) {
	w, c := tableToMerge(t, deleteKinds["vectors"])
	w.deleteOffsets(c, 22, 31)
	before := w.lineage()
	if err := w.truncate(snapshot.PartitionOffsets{0: 25}); err != nil {
		t.Fatal(err)
	}
	maps.DeleteFunc(before, func(offset int64, _ [2]int64) bool { return offset >= 25 })
	if got := w.lineage(); !maps.Equal(got, before) {
		t.Errorf("the rows have\n%v, want\n%v", got, before)
	}
	w.hasFiles(6, 2)
	c = merging(w.committer(), 4)
	w.drain(c)
	w.hasAllBut(22)
	w.merge(c)
	w.hasAllBut(22)
	w.hasFiles(2, 0)
}

// One Puffin file has the vectors of many data files, and is larger than the end that is read with
// its footer.
func TestMergeReadsManyVectorsOfOneFile(t *testing.T) {
	w, c := tableToMerge(t, deleteKinds["vectors"])
	w.addCommits(c, 28)
	var deleted []int
	var offsets []int64
	for offset := 0; offset < 320; offset += 5 {
		deleted, offsets = append(deleted, offset), append(offsets, int64(offset))
	}
	w.deleteOffsets(c, offsets...)
	w.merge(c)
	w.hasAllBut(deleted...)
	w.hasFiles(2, 0)
}

// What a written merge has read counts until its commit. Without room, the merge fails.
func TestWrittenMergesHaveALimitInSum(t *testing.T) {
	w := newWorld(t, 1, false)
	w.real, w.clock = true, time.Now()
	w.drain(w.committer())
	w.update(deleteKinds["vectors"]...)
	w.addCommits(w.committer(), 2)
	w.deleteOffsets(nil, 2)
	c := merging(w.committer(), 2)
	w.drain(c)
	l := newLoop(t, c, LoopConfig{})
	for _, want := range []error{maintain.ErrManyMerges, nil} {
		m, err := c.PlanMerge(t.Context())
		if err != nil || m == nil {
			t.Fatalf("no merge was planned: %v", err)
		}
		if m.Hold = l.holdForMerge; want != nil {
			m.Hold(heldBytesMax, false)
			// The merge gets the answers that one with many deleted rows would get.
			m.Hold = func(bytes int64, cache bool) bool { return l.holdForMerge(bytes+heldFreeBytes, cache) }
		}
		err = m.Write(t.Context())
		held := l.cfg.Loaded.mergeBytes.Load()
		l.replace(t.Context(), m, err)
		if after := l.cfg.Loaded.mergeBytes.Load(); !errors.Is(err, want) || held < 1000 || after != 0 {
			t.Errorf("got %v, want %v; %d bytes were held, and %d still are", err, want, held, after)
		}
	}
	w.hasFiles(1, 0)
}
