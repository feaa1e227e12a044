package snapshot

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	ice "github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog/tablefs"
	"tidewater/internal/limit/turns"
	"tidewater/internal/objstore"
	"tidewater/internal/tablefile"
	"tidewater/internal/testrace"
)

func newPieceWriter(t *testing.T, sc *ice.Schema, by ...ice.PartitionField) *pieceWriter {
	t.Helper()
	meta, err1 := icetable.NewMetadata(sc, new(ice.NewPartitionSpec(by...)), icetable.UnsortedSortOrder, "s3://lake/t", withoutLongBounds(sc))
	layout, err2 := icetable.SchemaToArrowSchema(sc, nil, true, false)
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	fs := tablefs.FS{Store: objstore.NewMem(time.Now), Root: "s3://lake"}
	open := func(ctx context.Context) (iceio.IO, error) { return fs.WriterIO(ctx, ""), nil }
	return &pieceWriter{target: icetable.New([]string{"t"}, meta, "", open, nil), schema: sc, layout: layout,
		fields: sc.HighestFieldID(), bytesMax: 100 << 10}
}

// writePieces writes the same batch five times. Its columns are s (id 1) and a.n (id 3).
func writePieces(t *testing.T, rows string, by ...ice.PartitionField) ([]ice.DataFile, error) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	sc := ice.NewSchema(0, ice.NestedField{ID: 1, Name: "s", Type: ice.PrimitiveTypes.String},
		ice.NestedField{ID: 2, Name: "a", Type: &ice.StructType{FieldList: []ice.NestedField{{ID: 3, Name: "n", Type: ice.PrimitiveTypes.Int32}}}})
	w := newPieceWriter(t, sc, by...)
	for range 5 {
		b, _, err := array.RecordFromJSON(memory.DefaultAllocator, w.layout, strings.NewReader("["+rows+"]"))
		check(err)
		if err := w.add(t.Context(), b); err != nil {
			return nil, err
		}
	}
	check(w.flush(t.Context()))
	return w.files, nil
}

// These values compress to nearly nothing, so the size of a file would end no piece.
func TestRewriteWritesEachFullPiece(t *testing.T) {
	files, err := writePieces(t, `{"s": "`+strings.Repeat("a", 60<<10)+`"}`)
	if rows := TotalsOf(files).Rows; len(files) != 3 || rows != 5 || files[0].FilePath() == files[1].FilePath() {
		t.Errorf("%d files have %d rows, want 3 different ones with 5: %v", len(files), rows, err)
	}
}

// The library's clustered writer fails if it gets these batches as they are.
func TestRewriteSplitsRowsByPartition(t *testing.T) {
	tens := ice.PartitionField{SourceIDs: []int{3}, FieldID: 1000, Name: "tens", Transform: ice.TruncateTransform{Width: 10}}
	rows := `{"a": {"n": 1}}, {"a": {"n": 11}}, {"a": null}, {"a": {"n": 2}}, {"a": {"n": null}}`
	files, err := writePieces(t, rows, tens)
	var got []string
	for _, f := range files {
		got = append(got, fmt.Sprintf("%v:%d", f.Partition()[tens.FieldID], f.Count()))
	}
	if strings.Join(got, " ") != "0:10 10:5 <nil>:10" {
		t.Errorf("partitions and their rows are %v: %v", got, err)
	}
	for i := range piecePartitionsMax {
		rows += fmt.Sprintf(`, {"a": {"n": %d}}`, 10*i)
	}
	if _, err := writePieces(t, rows, tens); !errors.Is(err, tablefile.ErrRefused) {
		t.Errorf("one partition too many: %v", err)
	}
}

// The library would copy the value into the path of the file.
func TestRewriteRefusesLongPartitionValues(t *testing.T) {
	by := ice.PartitionField{SourceIDs: []int{1}, FieldID: 1000, Name: "s", Transform: ice.IdentityTransform{}}
	if _, err := writePieces(t, `{"s": "`+strings.Repeat("a", 60<<10)+`"}`, by); !errors.Is(err, tablefile.ErrRefused) {
		t.Errorf("got %.200v", err)
	}
}

// MemoryBytes counts a fixed size for each column, and a manifest has thousands of entries.
func TestRewriteKeepsLongValuesOutOfEntries(t *testing.T) {
	w := newPieceWriter(t, ice.NewSchema(0, ice.NestedField{ID: 1, Name: "a.b", Type: ice.FixedTypeOf(3000)},
		ice.NestedField{ID: 2, Name: "c", Type: ice.PrimitiveTypes.Binary}, ice.NestedField{ID: 3, Name: "d", Type: ice.PrimitiveTypes.String},
		ice.NestedField{ID: 4, Name: "e", Type: &ice.StructType{FieldList: []ice.NestedField{{ID: 5, Name: "f", Type: ice.FixedTypeOf(3000)}}}}))
	row := fmt.Sprintf(`[{"a.b": %[1]q, "c": %[1]q, "d": %[1]q, "e": {"f": %[1]q}}]`, strings.Repeat("a", 4000)) // 3,000 bytes in Base64
	b, _, err := array.RecordFromJSON(memory.DefaultAllocator, w.layout, strings.NewReader(row))
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(w.add(t.Context(), b), w.flush(t.Context())); err != nil || len(w.files[0].ValueCounts()) != 4 {
		t.Fatalf("the file lacks counts: %v", err)
	}
	for _, bounds := range []map[int][]byte{w.files[0].LowerBoundValues(), w.files[0].UpperBoundValues()} {
		for id, bound := range bounds {
			if len(bound) > 16 {
				t.Errorf("field %d has a bound of %d bytes", id, len(bound))
			}
		}
	}
}

// The library has an encoder with tables and buffers for each column, even for a single row.
func TestRewriteReservesForEachColumn(t *testing.T) {
	testrace.SkipAllocations(t)
	for _, c := range []struct {
		kind  ice.Type
		value string
	}{
		{ice.PrimitiveTypes.String, `null`}, {ice.PrimitiveTypes.String, `"a"`}, {ice.PrimitiveTypes.Int64, `1`},
		{ice.PrimitiveTypes.Bool, `true`}, {ice.PrimitiveTypes.Float64, `1`}, {ice.DecimalTypeOf(38, 0), `"1"`},
	} {
		var fields []ice.NestedField
		var row []string
		for i := range 500 {
			fields, row = append(fields, ice.NestedField{ID: 1 + i, Name: fmt.Sprint("c", i), Type: c.kind}), append(row, fmt.Sprintf(`"c%d":%s`, i, c.value))
		}
		w, pool := newPieceWriter(t, ice.NewSchema(0, fields...)), turns.NewPool(1<<30)
		b, _, err := array.RecordFromJSON(memory.DefaultAllocator, w.layout, strings.NewReader("[{"+strings.Join(row, ",")+"}]"))
		if err != nil {
			t.Fatal(err)
		}
		ctx := pool.WithJob(t.Context(), func() string { return "" })
		end := turns.JobOf(ctx).Step()
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		err = errors.Join(w.add(ctx, b), w.flush(ctx))
		runtime.ReadMemStats(&after)
		if allocated := int64(after.TotalAlloc - before.TotalAlloc); err != nil || allocated > 2*pool.Used() { // much of it is garbage
			t.Errorf("%s with %s: allocated %d bytes, and reserved %d: %v", c.kind, c.value, allocated, pool.Used(), err)
		}
		end()
	}
}
