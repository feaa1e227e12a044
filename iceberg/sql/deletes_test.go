package sql

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/compress"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
)

// deleteWhere has an engine delete the rows with these values of n.
func (w *world) deleteWhere(how string, n ...int64) {
	w.t.Helper()
	w.engine(func(tx *icetable.Transaction) error {
		return tx.SetProperties(ice.Properties{"write.delete.mode": how})
	})
	w.engine(func(tx *icetable.Transaction) error {
		return tx.Delete(w.t.Context(), ice.IsIn(ice.Reference("n"), n...), nil)
	})
}

// addDeleteFile commits a delete file with rows in JSON. It has equality deletes if there are ids.
func (w *world) addDeleteFile(location string, sc *ice.Schema, rows string, ids ...int) {
	w.t.Helper()
	fields, err := icetable.SchemaToArrowSchema(sc, nil, true, false)
	w.must(err)
	batch, _, err := array.RecordFromJSON(memory.DefaultAllocator, fields, strings.NewReader("["+rows+"]"))
	w.must(err)
	var body bytes.Buffer
	w.must(pqarrow.WriteTable(array.NewTableFromRecords(fields, []arrow.RecordBatch{batch}), &body, 1<<20,
		parquet.NewWriterProperties(parquet.WithCompression(compress.Codecs.Zstd)), pqarrow.DefaultWriterProps()))
	w.must(w.fs.Write(w.t.Context(), location, body.Bytes()))
	content := ice.EntryContentPosDeletes
	if len(ids) > 0 {
		content = ice.EntryContentEqDeletes
	}
	b, err := ice.NewDataFileBuilder(*ice.UnpartitionedSpec, content, location, ice.ParquetFile, nil, nil, nil, batch.NumRows(), int64(body.Len()))
	w.must(err)
	if len(ids) > 0 {
		b.EqualityFieldIDs(ids)
	}
	w.engine(func(tx *icetable.Transaction) error {
		return tx.NewRowDelta(nil).AddDeletes(b.Build()).Commit(w.t.Context())
	})
}

// inTable returns a location in the table's folder.
func (w *world) inTable(name string) string { return w.table().Metadata.Location() + "/" + name }

// positions returns rows of a position delete file that name each data file of the table.
func (w *world) positions(positions ...int) string {
	files, _, err := List(w.t.Context(), w.table(), nil, 0, 10)
	w.must(err)
	var rows []string
	for _, f := range files {
		path := w.inTable(f.Path)
		for _, position := range positions {
			rows = append(rows, fmt.Sprintf(`{"file_path": %q, "pos": %d}`, path, position))
		}
	}
	return strings.Join(rows, ",")
}

// unpartition makes later files, and so the delete files of the tests, have no partition.
func (w *world) unpartition() {
	w.commit()
	w.engine(func(tx *icetable.Transaction) error {
		spec, update := w.table().Metadata.PartitionSpec(), tx.UpdateSpec(true)
		for _, f := range spec.Fields() {
			update.RemoveField(f.Name)
		}
		return update.Commit()
	})
}

// preview returns the rows of a preview with the named columns, or its error.
func (w *world) preview(names ...string) string {
	t := w.table()
	var fields []ice.NestedField
	for _, name := range names {
		f, _ := t.Metadata.CurrentSchema().FindFieldByName(name)
		fields = append(fields, f)
	}
	limits := roomy
	limits.Rows = 3
	r, err := Preview(w.t.Context(), t, fields, limits)
	if err != nil {
		return err.Error()
	}
	return r.text()
}

// Position deletes of version 2 and deletion vectors of version 3 remove rows of several files and
// row groups, also if a query skips some of these.
func TestDeletedRowsAreLeftOut(t *testing.T) {
	for version, format := range map[int]string{2: ".parquet", 3: ".puffin"} {
		w := newWorld(t)
		w.fill()
		before := w.table().Metadata.CurrentSnapshot().SnapshotID
		w.engine(func(tx *icetable.Transaction) error { return tx.UpgradeFormatVersion(version) })
		w.deleteWhere("merge-on-read", 0, 150, 299, 899)
		w.deleteWhere("merge-on-read", 151, 898)
		parts, err := w.table().Parts(t.Context())
		w.must(err)
		for _, p := range parts {
			for path := range p.DeletePaths() {
				if !strings.HasSuffix(path, format) {
					t.Fatalf("version %d has the delete file %s", version, path)
				}
			}
		}
		w.want("SELECT count(*) FROM t", "894")
		w.want("SELECT count(*), min(n), max(n), sum(n) FROM t", fmt.Sprint("894,1,897,", 899*900/2-150-299-899-151-898))
		w.want("SELECT n FROM t ORDER BY n DESC LIMIT 2", "897 896")
		if r := w.want("SELECT n FROM t WHERE n BETWEEN 149 AND 152 ORDER BY n", "149 152"); r.RowGroupsRead == r.RowGroups {
			t.Errorf("the query reads all %d row groups", r.RowGroups)
		}
		if r, err := w.run("SELECT count(*) FROM t", &before, roomy); err != nil || r.text() != "900" {
			t.Errorf("the snapshot before the deletes has %+v, %v", r, err)
		}
	}
}

func TestOneDeleteFileNamesManyDataFiles(t *testing.T) {
	w := newWorld(t)
	w.unpartition()
	w.commit(`{"n": 1}`, `{"n": 2}`)
	w.commit(`{"n": 3}`, `{"n": 4}`)
	w.addDeleteFile(w.inTable("deletes.parquet"), ice.PositionalDeleteSchema, w.positions(0, 0, 7)) // twice, and past the end
	w.commit(`{"n": 5}`)
	w.want("SELECT n FROM t ORDER BY n", "2 4 5")
	w.want("SELECT count(*) FROM t", "3")
	files, _, err := List(t.Context(), w.table(), nil, 0, 10)
	if err != nil || len(files) != 3 || files[0].Deletes || !files[1].Deletes {
		t.Errorf("the files are %+v, %v", files, err)
	}
}

// The command reads all of these. A broker refuses them, but still answers for newer rows.
func TestBrokerRefusesWhatItCannotReadSafely(t *testing.T) {
	small := roomy
	small.DeletesBytes = 1 << 20
	for words, deleteFirst := range map[string]func(w *world){
		"an engine wrote": func(w *world) { w.deleteWhere("copy-on-write", 1) },
		"equality deletes": func(w *world) {
			n, _ := w.table().Metadata.CurrentSchema().FindFieldByName("n")
			w.addDeleteFile(w.inTable("deletes.parquet"), ice.NewSchema(0, n), `{"n": 1}`, n.ID)
		},
		"outside the table": func(w *world) {
			w.addDeleteFile("s3://lake/other/deletes.parquet", ice.PositionalDeleteSchema, w.positions(0))
		},
		"positions of deleted rows need more than 1 MiB": func(w *world) {
			w.addDeleteFile(w.inTable("deletes.parquet"), ice.PositionalDeleteSchema, w.positions(make([]int, 140_000)...))
		},
		"cannot apply the table's delete files": func(w *world) { // a page of a few hundred bytes that unpacks to 2 MiB
			long := fmt.Sprintf(`, {"file_path": %q, "pos": 0}`, strings.Repeat("x", 2<<20))
			w.addDeleteFile(w.inTable("deletes.parquet"), ice.PositionalDeleteSchema, w.positions(0)+long)
		},
	} {
		w := newWorld(t)
		w.unpartition()
		w.commit(`{"n": 1}`, `{"n": 2}`)
		deleteFirst(w)
		w.commit(`{"n": 3}`)
		w.wantRefusal("SELECT sum(n) FROM t", small, words)
		w.want("SELECT sum(n) FROM t WHERE n > 2", "3")
		w.wantStream("SELECT count(*), sum(n) FROM t", "2,5")
		w.wantStream("SELECT count(*) FROM t", "2")
	}
}

func TestBrokerLimitsTheListOfDeleteFiles(t *testing.T) {
	w := newWorld(t)
	w.commit(`{"n": 1}`, `{"n": 2}`)
	w.deleteWhere("merge-on-read", 1)
	w.commit(`{"n": 3}`)
	tiny := roomy
	tiny.DeletesBytes = 100
	w.wantRefusal("SELECT count(*) FROM t", tiny, "read manifest")
	if r, err := w.run("SELECT n FROM t WHERE n > 2", nil, tiny); err != nil || r.text() != "3" {
		t.Errorf("a query on newer rows returns %+v, %v", r, err)
	}
}

// Whoever may commit to a table can list any object of the bucket as its data file.
func TestPreviewShowsLiveRowsOfTheCommittersFiles(t *testing.T) {
	w := newWorld(t)
	w.unpartition()
	w.commit(`{"n": 1}`, `{"n": 2, "at": {"city": "Oslo"}}`, `{"n": 3}`, `{"n": 4}`, `{"n": 5}`)
	w.commit(`{"n": 6}`)
	if got := w.preview("n"); got != "6" {
		t.Errorf("the preview has %s", got)
	}
	w.addDeleteFile(w.inTable("deletes.parquet"), ice.PositionalDeleteSchema, w.positions(0))
	if got := w.preview("n", "at"); got != `2,{"city":"Oslo"} 3,NULL 4,NULL` {
		t.Errorf("after the deletes, the preview has %s", got)
	}
	w = newWorld(t)
	w.commit(`{"n": 1}`, `{"n": 2}`)
	w.deleteWhere("copy-on-write", 1)
	if got := w.preview("n"); !strings.Contains(got, "An engine has written all") {
		t.Errorf("with only an engine's file, the preview has %s", got)
	}
	if files, _, err := List(t.Context(), w.table(), nil, 0, 10); err != nil || len(files) != 1 || !files[0].ByEngine {
		t.Errorf("the files are %+v, %v", files, err)
	}
}
