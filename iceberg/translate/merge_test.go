package translate

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/file"
	ice "github.com/apache/iceberg-go"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/columns"
	"tidewater/internal/objstore"
	"tidewater/internal/tablefile"
)

// A small file can have rows that need much memory: here each refers to the same long value.
// Copying them stops at the limit.
func TestMergeRefusesFilesThatUnpackToMuchMore(t *testing.T) {
	sc := ice.NewSchema(0, ice.NestedField{ID: 1, Name: "s", Type: ice.PrimitiveTypes.String, Required: true})
	node, err := parquetSchema(sc)
	if err != nil {
		t.Fatal(err)
	}
	const rows, length = 4000, 64 << 10
	values := make([]parquet.ByteArray, rows)
	long := bytes.Repeat([]byte("x"), length)
	for i := range values {
		values[i] = long
	}
	var body bytes.Buffer
	w := file.NewParquetWriter(&body, node, file.WithWriterProps(parquet.NewWriterProperties(parquet.WithDictionaryDefault(true), parquet.WithStats(false))))
	group, err := w.AppendRowGroupChecked()
	if err != nil {
		t.Fatal(err)
	}
	column, err := group.NextColumn()
	if err != nil {
		t.Fatal(err)
	}
	_, err = column.(*file.ByteArrayColumnChunkWriter).WriteBatch(values, nil, nil)
	if err := errors.Join(err, column.Close(), group.Close(), w.Close()); err != nil {
		t.Fatal(err)
	}
	r, err := file.NewParquetReader(bytes.NewReader(body.Bytes()))
	if err != nil {
		t.Fatal(err)
	}
	from, err := r.RowGroup(0).Column(0)
	if err != nil {
		t.Fatal(err)
	}
	var into columns.Column
	room := func() int { return groupBytesMax - len(into.Data) }
	if err := copyColumn(from, &into, room); !errors.Is(err, errLarge) || len(into.Data) > 2*groupBytesMax {
		t.Errorf("a file of %d bytes with %d values of %d bytes each: copied %d bytes, then got %v, want %v",
			body.Len(), rows, length, len(into.Data), err, errLarge)
	}
	// The decoded dictionary counts in addition to the stored chunk.
	p, err := tablefile.OpenParquet(bytes.NewReader(body.Bytes()), int64(body.Len()), tablefile.FooterMemoryMax)
	if err != nil {
		t.Fatal(err)
	}
	into.Data = nil
	stored := p.Meta.RowGroups[0].Columns[0].MetaData.TotalCompressedSize
	if err := copyChunk(p, 0, 0, &into, stored, room); !errors.Is(err, errLarge) || len(into.Data) > 0 {
		t.Errorf("copied %d bytes without room for the dictionary: %v", len(into.Data), err)
	}
}

// The library reads on after a page whose encoding it has refused, and returns its levels without
// values. The merged file would get these values from a buffer that another table has used.
func TestMergeRefusesLevelsWithoutValues(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	node, err := parquetSchema(ice.NewSchema(0, ice.NestedField{ID: 1, Name: "n", Type: ice.PrimitiveTypes.Int64}))
	check(err)
	const pageRows = 100
	var body bytes.Buffer
	w := file.NewParquetWriter(&body, node, file.WithWriterProps(parquet.NewWriterProperties(parquet.WithDictionaryDefault(false),
		parquet.WithBatchSize(pageRows), parquet.WithDataPageSize(8*pageRows))))
	group, err := w.AppendRowGroupChecked()
	check(err)
	column, err := group.NextColumn()
	check(err)
	_, err = column.(*file.Int64ColumnChunkWriter).WriteBatch(make([]int64, 2*pageRows), slices.Repeat([]int16{1}, 2*pageRows), nil)
	check(errors.Join(err, column.Close(), group.Close(), w.Close()))

	// In Thrift, these are the encodings of the second page: PLAIN for values, and RLE for levels.
	const field, plain, rle = 0x15, 0, 6
	body.Bytes()[bytes.LastIndex(body.Bytes(), []byte{field, plain, field, rle, field, rle})+1] = rle
	p, err := tablefile.OpenParquet(bytes.NewReader(body.Bytes()), int64(body.Len()), tablefile.FooterMemoryMax)
	check(err)
	var into columns.Column
	into.MaxDef = 1
	if err := copyChunk(p, 0, 0, &into, groupBytesMax, func() int { return groupBytesMax }); err == nil {
		t.Errorf("copied %d levels and %d values", len(into.Def), len(into.Longs))
	}
}

// A small file can have a large decoded footer: here 200 full names repeat that of their struct.
// A merge reads those files again whose footers it does not keep.
func TestMergeKeepsFewDecodedFooters(t *testing.T) {
	inner := &ice.StructType{}
	for i := range 200 {
		inner.FieldList = append(inner.FieldList, ice.NestedField{ID: 101 + i, Name: fmt.Sprint("c", i), Type: ice.PrimitiveTypes.Int32})
	}
	outer := ice.NestedField{ID: 100, Name: strings.Repeat("n", keptFootersBytesMax/700), Type: inner}
	sc := ice.NewSchema(0, append(columns.DeadLetterSchema().Fields(), outer)...)
	node, err := parquetSchema(sc)
	if err != nil {
		t.Fatal(err)
	}
	var body bytes.Buffer
	store := &objstore.Fault{Store: objstore.NewMem(time.Now)}
	fs := tablefs.FS{Store: store, Root: "s3://lake"}
	if err := errors.Join(file.NewParquetWriter(&body, node).Close(), fs.Write(t.Context(), "s3://lake/a", body.Bytes())); err != nil {
		t.Fatal(err)
	}
	const files, kept = 5, 3
	reads := 0
	store.Before = func(objstore.Call) { reads++ }
	_, err = MergeFiles(t.Context(), Config{FS: fs},
		MergeRequest{Schemas: []*ice.Schema{sc}, Files: slices.Repeat([]MergeFile{{Path: "s3://lake/a", Bytes: int64(body.Len())}}, files)})
	if err != nil || reads != 2*files-kept {
		t.Errorf("%d files of %d bytes take %d reads: %v", files, body.Len(), reads, err)
	}
}
