package translate

import (
	"bytes"
	"errors"
	"testing"

	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/file"
	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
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
