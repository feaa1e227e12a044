package translate

import (
	"bytes"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/file"
	pqschema "github.com/apache/arrow-go/v18/parquet/schema"
	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/internal/record"
	"tidewater/internal/testrace"
)

// allTypes is a table with a column of each type that is written, required, optional and in a list.
func allTypes() *ice.Schema {
	types := []ice.Type{
		ice.PrimitiveTypes.Bool, ice.PrimitiveTypes.Int32, ice.PrimitiveTypes.Int64, ice.PrimitiveTypes.Float32, ice.PrimitiveTypes.Float64,
		ice.PrimitiveTypes.String, ice.PrimitiveTypes.Binary, ice.PrimitiveTypes.Date, ice.PrimitiveTypes.Time, ice.PrimitiveTypes.Timestamp,
		ice.PrimitiveTypes.TimestampTz, ice.PrimitiveTypes.UUID, ice.FixedTypeOf(3),
		ice.DecimalTypeOf(9, 2), ice.DecimalTypeOf(18, 2), ice.DecimalTypeOf(38, 2),
	}
	fields := columns.TableSchema(columns.KeyValue()).Fields()
	for i, t := range types {
		id := 100 + 10*i
		fields = append(fields, ice.NestedField{ID: id, Name: fmt.Sprintf("required%d", i), Type: t, Required: true},
			ice.NestedField{ID: id + 1, Name: fmt.Sprintf("optional%d", i), Type: t},
			ice.NestedField{ID: id + 2, Name: fmt.Sprintf("list%d", i), Type: &ice.ListType{ElementID: id + 3, Element: t}})
	}
	return ice.NewSchema(0, fields...)
}

// fillColumn gives a column random values for so many rows, each one of so many different ones.
func fillColumn(r *rand.Rand, c *columns.Column, rows, different, size int) {
	empty(c)
	add := func(rep, def int16) {
		if c.MaxRep > 0 {
			c.Rep = append(c.Rep, rep)
		}
		if c.MaxDef > 0 {
			if c.Def = append(c.Def, def); def < c.MaxDef {
				return
			}
		}
		fillValue(rand.New(rand.NewPCG(7, r.Uint64N(uint64(different)))), c, size)
	}
	nulls := r.IntN(3) // none, some, all
	for range rows {
		if c.MaxRep == 0 {
			def := c.MaxDef
			if c.MaxDef > 0 && (nulls == 2 || nulls == 1 && r.IntN(3) == 0) {
				def--
			}
			add(0, def)
			continue
		}
		n := r.IntN(4)
		if n == 0 {
			add(0, int16(r.IntN(2))) // no list, or one without elements
		}
		for i := range n {
			def := c.MaxDef
			if def > 2 { // elements may be null
				def -= int16(r.IntN(2))
			}
			add(int16(min(i, 1)), def)
		}
	}
}

// empty leaves the column's memory to those that have its content.
func empty(c *columns.Column) {
	c.Bools, c.Ints, c.Longs, c.Floats, c.Doubles, c.Data, c.Ends, c.Def, c.Rep = nil, nil, nil, nil, nil, nil, nil, nil, nil
}

func fillValue(v *rand.Rand, c *columns.Column, size int) {
	odd := []float64{math.NaN(), math.Copysign(0, -1), 0, math.Inf(1), math.Inf(-1)}
	number := float64(v.IntN(1000)) / 8
	if v.IntN(5) == 0 {
		number = odd[v.IntN(len(odd))]
	}
	switch c.Store {
	case columns.Bools:
		c.Bools = append(c.Bools, v.IntN(2) == 0)
	case columns.Ints:
		c.Ints = append(c.Ints, int32(v.IntN(1_000_000)-500_000))
	case columns.Longs:
		c.Longs = append(c.Longs, v.Int64N(1e15)-5e14)
	case columns.Floats:
		c.Floats = append(c.Floats, float32(number))
	case columns.Doubles:
		c.Doubles = append(c.Doubles, number)
	case columns.Bytes:
		n := 0
		switch t := c.Type.(type) {
		case ice.FixedType:
			n = t.Len()
		case ice.UUIDType:
			n = 16
		case ice.DecimalType:
			n = columns.DecimalBytes(t.Precision())
		default:
			n = v.IntN(size)
		}
		for i := range n {
			b := byte('a' + v.IntN(26))
			if c.Kind != columns.String {
				b = byte(v.Uint32())
			}
			if c.Kind == columns.Decimal && i == 0 {
				b = []byte{0, 0xff}[v.IntN(2)]
			}
			c.Data = append(c.Data, b)
		}
		c.Ends = append(c.Ends, len(c.Data))
	}
}

// arrowFile writes the same row groups by Arrow's own column writers.
func arrowFile(t *testing.T, root *pqschema.GroupNode, groups [][]*columns.Column) []byte {
	t.Helper()
	var out bytes.Buffer
	w, err := file.NewParquetWriterWithError(&out, root, file.WithWriterProps(writerProperties))
	if err != nil {
		t.Fatal(err)
	}
	for _, leaves := range groups {
		group, err := w.AppendRowGroupChecked()
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range leaves {
			column, err := group.NextColumn()
			if err == nil {
				err = arrowColumn(column, c)
			}
			if err != nil {
				t.Fatalf("column %v: %v", c.Path, err)
			}
		}
		if err := group.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

func arrowColumn(w file.ColumnChunkWriter, c *columns.Column) (err error) {
	switch w := w.(type) {
	case *file.BooleanColumnChunkWriter:
		_, err = w.WriteBatch(c.Bools, c.Def, c.Rep)
	case *file.Int32ColumnChunkWriter:
		_, err = w.WriteBatch(c.Ints, c.Def, c.Rep)
	case *file.Int64ColumnChunkWriter:
		_, err = w.WriteBatch(c.Longs, c.Def, c.Rep)
	case *file.Float32ColumnChunkWriter:
		_, err = w.WriteBatch(c.Floats, c.Def, c.Rep)
	case *file.Float64ColumnChunkWriter:
		_, err = w.WriteBatch(c.Doubles, c.Def, c.Rep)
	case *file.FixedLenByteArrayColumnChunkWriter:
		values := make([]parquet.FixedLenByteArray, len(c.Ends))
		for i := range c.Ends {
			values[i] = c.Value(i)
		}
		_, err = w.WriteBatch(values, c.Def, c.Rep)
	case *file.ByteArrayColumnChunkWriter:
		values := make([]parquet.ByteArray, len(c.Ends))
		for i := range c.Ends {
			values[i] = c.Value(i)
		}
		_, err = w.WriteBatch(values, c.Def, c.Rep)
	}
	if err != nil {
		return err
	}
	return w.Close()
}

// readChunk returns a column chunk's values, levels and statistics as text.
func readChunk(t *testing.T, r *file.Reader, group, column int) []string {
	t.Helper()
	chunk, err := r.RowGroup(group).Column(column)
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	switch c := chunk.(type) {
	case *file.BooleanColumnChunkReader:
		out = readValues(t, c.ReadBatch)
	case *file.Int32ColumnChunkReader:
		out = readValues(t, c.ReadBatch)
	case *file.Int64ColumnChunkReader:
		out = readValues(t, c.ReadBatch)
	case *file.Float32ColumnChunkReader:
		out = readValues(t, c.ReadBatch)
	case *file.Float64ColumnChunkReader:
		out = readValues(t, c.ReadBatch)
	case *file.ByteArrayColumnChunkReader:
		out = readValues(t, c.ReadBatch)
	case *file.FixedLenByteArrayColumnChunkReader:
		out = readValues(t, c.ReadBatch)
	}
	meta, err := r.MetaData().RowGroup(group).ColumnChunk(column)
	if err != nil {
		t.Fatal(err)
	}
	out = append(out, fmt.Sprint("values ", meta.NumValues()))
	if set, err := meta.StatsSet(); err != nil || !set {
		return append(out, fmt.Sprint("no statistics ", err))
	}
	stats, err := meta.Statistics()
	if err != nil {
		t.Fatal(err)
	}
	return append(out, fmt.Sprintf("from %t %x to %x, nulls %d", stats.HasMinMax(), stats.EncodeMin(), stats.EncodeMax(), stats.NullCount()))
}

func readValues[T any](t *testing.T, read func(int64, []T, []int16, []int16) (int64, int, error)) (out []string) {
	t.Helper()
	values, def, rep := make([]T, 1000), make([]int16, 1000), make([]int16, 1000)
	for {
		entries, n, err := read(int64(len(values)), values, def, rep)
		if err != nil {
			t.Fatal(err)
		}
		if entries == 0 {
			return out
		}
		out = append(out, fmt.Sprint(def[:entries], rep[:entries]))
		for _, v := range values[:n] {
			out = append(out, fmt.Sprintf("%x", any(v)))
		}
	}
}

// A file holds the same values, levels and statistics as one that Arrow's own column writers make
// of the same rows: for each type, with and without a dictionary, with nulls and in lists.
func TestFilesHoldWhatArrowWouldWrite(t *testing.T) {
	testrace.SkipSlow(t)
	sc := allTypes()
	root, err := parquetSchema(sc)
	if err != nil {
		t.Fatal(err)
	}
	rows, err := columns.NewBuilder(sc, columns.KeyValue())
	if err != nil {
		t.Fatal(err)
	}
	r := rand.New(rand.NewPCG(1, 2))
	f := newDataFile("f", pqschema.NewSchema(root), nil, len(rows.Leaves()))
	want := newMetrics(len(rows.Leaves()))
	var groups [][]*columns.Column
	for _, c := range []struct{ rows, different, size int }{
		{1, 1, 10}, {7, 2, 10}, {100, 1, 10}, {3000, 3, 10}, {2500, 1100, 10}, {2500, 1 << 40, 10}, {400, 1 << 40, 6000},
	} {
		rows.Reset()
		for _, leaf := range rows.Leaves() {
			empty(leaf)
		}
		for range c.rows {
			rows.AppendTombstone(0, &record.Record{})
		}
		var group []*columns.Column
		for i, leaf := range rows.Leaves() {
			fillColumn(r, leaf, c.rows, c.different, c.size)
			kept := *leaf
			group = append(group, &kept)
			want.add(i, leaf, leaf)
		}
		groups = append(groups, group)
		if err := f.write(rows); err != nil {
			t.Fatal(err)
		}
	}
	if want.sizes = f.metrics.sizes; fmt.Sprint(f.metrics) != fmt.Sprint(want) {
		t.Errorf("metrics are\n%v, want\n%v", f.metrics, want)
	}
	if _, err := f.close(&writer{rows: rows}); err != nil {
		t.Fatal(err)
	}
	content, err := f.body.stream().ReadAll(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	got, err := file.NewParquetReader(bytes.NewReader(content))
	if err != nil {
		t.Fatal(err)
	}
	arrow := arrowFile(t, root, groups)
	reference, err := file.NewParquetReader(bytes.NewReader(arrow))
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%d bytes, %d by Arrow", len(content), len(arrow))
	if !got.MetaData().Schema.Equals(reference.MetaData().Schema) || got.NumRows() != reference.NumRows() {
		t.Errorf("%d rows of %s", got.NumRows(), got.MetaData().Schema)
	}
	inDictionary, uncompressed := 0, 0
	for g := range groups {
		for i, c := range groups[g] {
			have, expected := readChunk(t, got, g, i), readChunk(t, reference, g, i)
			for j := range expected {
				if len(have) != len(expected) || have[j] != expected[j] {
					t.Fatalf("row group %d, column %v: %d lines, want %d; line %d is\n%.300s, want\n%.300s",
						g, c.Path, len(have), len(expected), j, have[min(j, len(have)-1)], expected[j])
				}
			}
			chunk, _ := got.MetaData().RowGroup(g).ColumnChunk(i)
			if chunk.HasDictionaryPage() {
				inDictionary++
			}
			if chunk.Compression().String() == "UNCOMPRESSED" {
				uncompressed++
			}
		}
	}
	if inDictionary == 0 || uncompressed == 0 {
		t.Errorf("%d chunks have a dictionary and %d are not compressed: this test needs some", inDictionary, uncompressed)
	}
}
