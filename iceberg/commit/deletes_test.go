package commit

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/scan"
)

// delete has an engine delete rows, merge-on-read as the table's properties say.
func (w *world) delete(filter ice.BooleanExpression) {
	w.t.Helper()
	w.engine(func(tx *icetable.Transaction) error { return tx.Delete(w.t.Context(), filter, nil) })
}

// engine has an engine change the table.
func (w *world) engine(change func(*icetable.Transaction) error) {
	w.t.Helper()
	if err := (icebergtest.Engine{Catalog: w.tables(), FS: w.fs(), Table: ident()}).Change(w.t.Context(), change); err != nil {
		w.t.Fatal(err)
	}
}

// An engine deletes single rows, which it lists in files of their own. They stay deleted while the
// committer goes on, merges manifests, expires snapshots and collects orphans.
func TestRowsThatAnEngineDeletedStayDeleted(t *testing.T) {
	for _, version := range []int{2, 3} {
		t.Run(fmt.Sprint("format ", version), func(t *testing.T) {
			w := newWorld(t, 1, false)
			c := w.committer()
			w.parts[0].AppendValues("a", "b", "c")
			w.drain(c)
			if version > 2 {
				if _, _, err := w.tables().CommitTable(t.Context(), ident(), nil,
					[]icetable.Update{icetable.NewUpgradeFormatVersionUpdate(version)}); err != nil {
					t.Fatal(err)
				}
			}
			c = w.committer()
			w.parts[0].AppendValues("d", "e")
			w.drain(c)
			w.clock = w.clock.Add(time.Minute)
			w.delete(ice.NewOr(ice.EqualTo(ice.Reference(columns.ColumnOffset), int64(1)), ice.EqualTo(ice.Reference(columns.ColumnOffset), int64(3))))
			left := []int{0, 2, 4}
			w.equal("table", w.rows(ident()), want(0, left...))
			for n := range 30 {
				w.clock = w.clock.Add(time.Hour)
				w.parts[0].AppendValues("x")
				w.drain(c)
				left = append(left, 5+n)
			}
			w.clock = w.clock.Add(30 * 24 * time.Hour)
			w.parts[0].AppendValues("x")
			w.drain(c)
			w.maintain(c, Job{Kind: JobClean, Now: true})
			left = append(left, 35)
			w.equal("table", w.rows(ident()), want(0, left...))
			table, err := scan.Open(t.Context(), w.tables(), w.fs(), ident())
			if err != nil {
				t.Fatal(err)
			}
			if _, deletes, err := table.Files(t.Context()); err != nil || !deletes {
				t.Fatalf("the engine wrote no files of deleted rows: %v", err)
			}
			if n, err := table.Count(t.Context(), nil); err != nil || n != int64(len(left)) {
				t.Fatalf("count is %d, want %d: %v", n, len(left), err)
			}
		})
	}
}

// An engine deletes a row every few commits. Only the files with these rows stay small.
func TestFilesWithoutDeletedRowsAreMerged(t *testing.T) {
	w := newWorld(t, 1, false)
	c := merging(w.committer(), 4)
	for range 6 {
		w.parts[0].AppendValues("a", "b")
		w.drain(c)
	}
	w.clock = w.clock.Add(time.Minute)
	// By default this engine shortens the bounds of paths to 16 characters, which all files share.
	w.engine(func(tx *icetable.Transaction) error {
		return tx.SetProperties(ice.Properties{icetable.DefaultWriteMetricsModeKey: "full"})
	})
	w.delete(ice.EqualTo(ice.Reference(columns.ColumnOffset), int64(3)))
	c = merging(w.committer(), 4)
	w.drain(c)
	if n := w.merge(c); n != 5 {
		t.Errorf("%d files were merged, want the 5 without deleted rows", n)
	}
	w.equal("table", w.rows(ident()), want(0, slices.DeleteFunc(upTo(12), func(o int) bool { return o == 3 })...))
}

// A delete file applies to every older data file that its manifest entry does not rule out.
func TestWhichFilesHaveDeletedRows(t *testing.T) {
	w := newWorld(t, 1, false)
	c := w.committer()
	w.parts[0].AppendValues("a")
	w.drain(c)
	type builder = *ice.DataFileBuilder
	bounds := func(lower, upper string) func(builder) {
		return func(b builder) {
			b.LowerBoundValues(map[int][]byte{fieldFilePath: []byte(lower)}).UpperBoundValues(map[int][]byte{fieldFilePath: []byte(upper)})
		}
	}
	const seq = 7
	for name, test := range map[string]struct {
		content  ice.ManifestEntryContent
		describe func(builder)
		copies   int
		want     []string
	}{
		"one file":         {ice.EntryContentPosDeletes, func(b builder) { b.ReferencedDataFile("b1") }, 1, []string{"b1"}},
		"equal bounds":     {ice.EntryContentPosDeletes, bounds("b1", "b1"), 1, []string{"b1"}},
		"several files":    {ice.EntryContentPosDeletes, bounds("b1", "c1"), 1, []string{"b1", "b2", "c1"}},
		"shortened bounds": {ice.EntryContentPosDeletes, bounds("b", "c"), 1, []string{"b1", "b2"}},
		"no bounds":        {ice.EntryContentPosDeletes, func(builder) {}, 1, []string{"a1", "b1", "b2", "c1"}},
		"by value":         {ice.EntryContentEqDeletes, func(b builder) { b.EqualityFieldIDs([]int{1}) }, 1, []string{"a1", "b1", "b2", "c1"}},
		"too many":         {ice.EntryContentPosDeletes, bounds("b1", "b1"), deleteFilesMax + 1, []string{"a1", "b1", "b2", "c1"}},
	} {
		b, err := ice.NewDataFileBuilder(*c.main.spec, test.content, "s3://lake/deletes.parquet", ice.ParquetFile, nil, nil, nil, 1, 1)
		if err != nil {
			t.Fatal(err)
		}
		test.describe(b)
		deletes, err := c.main.deleteFiles(t.Context(), []ice.ManifestFile{w.deleteManifest(c, seq, b.Build(), test.copies)})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, path := range []string{"a1", "b1", "b2", "c1"} {
			if deletes.apply(path, seq) {
				got = append(got, path)
			}
			if deletes.apply(path, seq+1) {
				t.Errorf("%s: the delete file applies to %s, which is newer", name, path)
			}
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: the delete file applies to %v, want %v", name, got, test.want)
		}
	}
}

// deleteManifest writes a manifest that lists a delete file several times, as a manifest list with
// sequence number seq names it.
func (w *world) deleteManifest(c *Committer, seq int64, f ice.DataFile, copies int) ice.ManifestFile {
	w.t.Helper()
	var body bytes.Buffer
	snapshot := int64(1)
	out, err := ice.NewManifestWriter(3, &body, *c.main.spec, c.main.meta.CurrentSchema(), snapshot, ice.WithManifestWriterContent(ice.ManifestContentDeletes))
	for i := 0; i < copies && err == nil; i++ {
		err = out.Add(ice.NewManifestEntry(ice.EntryStatusADDED, &snapshot, nil, nil, f))
	}
	if err != nil {
		w.t.Fatal(err)
	}
	location := "s3://lake/" + name(c.cfg.Random)
	if err := errors.Join(out.Close(), w.fs().Write(w.t.Context(), location, body.Bytes())); err != nil {
		w.t.Fatal(err)
	}
	return ice.NewManifestFile(3, location, int64(body.Len()), int32(c.main.spec.ID()), snapshot).
		Content(ice.ManifestContentDeletes).SequenceNum(seq, seq).AddedFiles(int32(copies)).Build()
}
