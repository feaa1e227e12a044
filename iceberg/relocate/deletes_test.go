package relocate

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/catalog/server"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/scan"
	"tidewater/internal/objstore"
)

var withDeletes = catalog.Ident{Namespace: catalog.Namespace{"ns"}, Name: "t"}

func catalogIn(t *testing.T, store objstore.Store, root string) (catalog.Catalog, tablefs.FS) {
	c, err := server.New(server.Config{Store: store, Root: root, Prefix: "default/c/warehouse"})
	must(t, err)
	return c, tablefs.FS{Store: store, Root: root}
}

// writeTableWithDeletes has an engine write the offsets 0 to 5 in two files, and delete 1, 2 and 4.
func writeTableWithDeletes(t *testing.T, r *Rewriter, properties ice.Properties) {
	ctx := t.Context()
	c, fs := catalogIn(t, r.Store, from)
	sc := ice.NewSchema(0, ice.NestedField{ID: 1, Name: "kafka_partition", Type: ice.PrimitiveTypes.Int32},
		ice.NestedField{ID: 2, Name: "kafka_offset", Type: ice.PrimitiveTypes.Int64})
	properties["write.delete.mode"] = "merge-on-read"
	must(t, c.EnsureNamespace(ctx, withDeletes.Namespace, nil))
	_, err := c.CreateTable(ctx, catalog.CreateRequest{Ident: withDeletes, Schema: sc, Properties: properties})
	must(t, err)
	columns, err := icetable.SchemaToArrowSchema(sc, nil, true, false)
	must(t, err)
	engine := icebergtest.Engine{Catalog: c, FS: fs, Table: withDeletes}
	for _, offsets := range [][]int64{{0, 1, 2}, {3, 4, 5}} {
		b := array.NewRecordBuilder(memory.DefaultAllocator, columns)
		b.Field(0).(*array.Int32Builder).AppendValues(make([]int32, len(offsets)), nil)
		b.Field(1).(*array.Int64Builder).AppendValues(offsets, nil)
		rows := array.NewTableFromRecords(columns, []arrow.RecordBatch{b.NewRecordBatch()})
		must(t, engine.Change(ctx, func(tx *icetable.Transaction) error { return tx.AppendTable(ctx, rows, 10, nil) }))
	}
	for _, offsets := range [][]int64{{1, 4}, {2}} {
		must(t, engine.Change(ctx, func(tx *icetable.Transaction) error {
			return tx.Delete(ctx, ice.IsIn(ice.Reference("kafka_offset"), offsets...), nil)
		}))
	}
}

// rewriteAll returns the new bucket.
func rewriteAll(t *testing.T, r *Rewriter) (objstore.Store, error) {
	target := objstore.NewMem(time.Now)
	page, err := r.Store.List(t.Context(), r.Prefix, "", 1000)
	must(t, err)
	for _, o := range page.Objects {
		old, err := r.Store.Get(t.Context(), o.Key, 0, -1)
		must(t, err)
		body, err := r.Rewrite(t.Context(), o.Key, old)
		if err != nil {
			return nil, err
		}
		if same, err := r.Verbatim(t.Context(), o.Key, o.Size); strings.HasSuffix(o.Key, ".parquet") && (err != nil || same && !bytes.Equal(old, body)) {
			t.Errorf("%s changes, and Verbatim returns %t, %v", o.Key, same, err)
		}
		must(t, target.Put(t.Context(), o.Key, body))
	}
	return target, nil
}

// Deleted rows stay deleted in the new bucket, and the manifests have the new sizes of the delete
// files. Engines find a file's footer by that size.
func TestDeletedRowsStayDeleted(t *testing.T) {
	for name, properties := range map[string]ice.Properties{
		"whole paths": {icetable.DefaultWriteMetricsModeKey: "full"},
		"short paths": {},
		"vectors":     {"format-version": "3"},
	} {
		t.Run(name, func(t *testing.T) {
			r, ctx := rewriter(), t.Context()
			writeTableWithDeletes(t, r, properties)
			target, err := rewriteAll(t, r)
			must(t, err)
			c, fs := catalogIn(t, target, to)
			table, err := scan.Open(ctx, c, fs, withDeletes)
			must(t, err)
			var byLibrary, byBroker []int64
			must(t, table.Offsets(ctx, nil, func(_ string, _ int32, offset int64) error { byLibrary = append(byLibrary, offset); return nil }))
			must(t, table.OffsetsBetween(ctx, 0, 0, 9, func(offset int64) { byBroker = append(byBroker, offset) }))
			for _, got := range [][]int64{byLibrary, byBroker} {
				if slices.Sort(got); !slices.Equal(got, []int64{0, 3, 5}) {
					t.Errorf("the table has the offsets %v", got)
				}
			}
			manifests, err := table.Metadata.CurrentSnapshot().Manifests(fs.IO(ctx))
			must(t, err)
			for _, m := range manifests {
				sizes := map[string]int64{m.FilePath(): m.Length()}
				for e, err := range m.Entries(fs.IO(ctx), true) {
					must(t, err)
					sizes[e.DataFile().FilePath()] = e.DataFile().FileSizeBytes()
				}
				for location, size := range sizes {
					if body, err := fs.Read(ctx, location); err != nil || int64(len(body)) != size {
						t.Errorf("%s has %d bytes, and is listed with %d: %v", location, len(body), size, err)
					}
				}
			}
		})
	}
}

// A live delete file that cannot be rewritten stops the move: its rows would come back.
func TestUnreadableDeleteFileIsRefused(t *testing.T) {
	r := rewriter()
	writeTableWithDeletes(t, r, ice.Properties{})
	page, err := r.Store.List(t.Context(), r.Prefix, "", 1000)
	must(t, err)
	for _, o := range page.Objects {
		if same, _ := r.Verbatim(t.Context(), o.Key, o.Size); !same {
			must(t, r.Store.Put(t.Context(), o.Key, []byte("ORC")))
		}
	}
	if _, err := rewriteAll(t, r); err == nil || !strings.Contains(err.Error(), "delete file") || !strings.Contains(err.Error(), "--without-tables") {
		t.Errorf("the error is %v", err)
	}
}

// A move would hold such a file in memory, unless Verbatim accepts it or fails.
func TestHugeFilesAreNotRewritten(t *testing.T) {
	r := rewriter()
	for name, want := range map[string]bool{"data/x.orc": true, "data/x.parquet": true, "metadata/x.avro": false, "metadata/1.metadata.json": false} {
		if same, err := r.Verbatim(t.Context(), "c/warehouse/t/"+name, 1<<40); same != want || (err == nil) != want {
			t.Errorf("%s: %t, %v", name, same, err)
		}
	}
}
