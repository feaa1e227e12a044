package console

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"

	"tidewater/iceberg/commit"
	"tidewater/iceberg/scan"
	"tidewater/internal/guard"
)

// A preview runs in the broker, so it reads little: the list of files, and the first rows of one
// row group.
const (
	previewRows       = 10
	previewColumnsMax = 40
	previewCellBytes  = 120
	// previewFilesMax limits the list of files, and previewBytesMax the row group without compression.
	previewFilesMax = 20_000
	previewBytesMax = 64 << 20
)

// preview has some rows of a table as text, with nil for null. If there are none, Why says why.
type preview struct {
	Columns []string
	Rows    [][]*string
	Why     string
}

func previewOf(ctx context.Context, t *scan.Table) *preview {
	p := &preview{}
	// The Parquet reader can panic on a damaged file.
	if err := guard.Call(func() error { return p.read(ctx, t) }); err != nil {
		return &preview{Why: fmt.Sprintf("There is no preview: %v. Read the rows with 'tidewater table rows %s'.", err, t.Ident)}
	}
	return p
}

func (p *preview) read(ctx context.Context, t *scan.Table) error {
	if totalOfTable(t, "total-data-files") > previewFilesMax {
		return errors.New("the table has too many files")
	}
	files, deletes, err := t.Files(ctx)
	switch {
	case err != nil:
		return err
	case deletes:
		return errors.New("an engine has deleted rows, and a preview could still show them")
	case len(files) == 0:
		return errors.New("the table has no rows")
	}
	newest := newestFile(t, files)
	if newest == nil {
		return errors.New("an engine has written all of the table's files")
	}
	file, err := t.FS().Parquet(ctx, newest.FilePath())
	if err != nil {
		return err
	}
	last := file.Meta.NumRowGroups() - 1
	if last < 0 || file.Meta.RowGroup(last).TotalByteSize() > previewBytesMax {
		return errors.New("the newest row group is empty, or too large to read in the broker")
	}
	parquet, err := file.FirstRows(last, previewRows, previewBytesMax)
	if err != nil {
		return err
	}
	reader, err := pqarrow.NewFileReader(parquet, pqarrow.ArrowReadProperties{BatchSize: previewRows}, memory.DefaultAllocator)
	if err != nil {
		return err
	}
	batches, err := reader.GetRecordReader(ctx, nil, []int{last})
	if err != nil {
		return err
	}
	defer batches.Release()
	batch, err := batches.Read()
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if batch != nil {
		p.fill(batch)
	}
	return nil
}

// newestFile returns the broker's file with the highest timestamp of a record, or nil.
// An engine's file can need any amount of memory, and can be that of a table which the visitor may
// not read.
func newestFile(t *scan.Table, files []scan.File) *scan.File {
	field, _ := t.Metadata.CurrentSchema().FindFieldByName("kafka_timestamp")
	var newest *scan.File
	var highest int64
	for i := range files {
		var at int64
		if bound := files[i].UpperBoundValues()[field.ID]; len(bound) == 8 {
			at = int64(binary.LittleEndian.Uint64(bound))
		}
		if commit.Wrote(t.Metadata.Location(), files[i].FilePath()) && (newest == nil || at > highest) {
			newest, highest = &files[i], at
		}
	}
	return newest
}

// fill takes the rows of a batch. The columns of the value come before those that every table has.
func (p *preview) fill(batch arrow.RecordBatch) {
	var own, common []int
	for i := range int(batch.NumCols()) {
		if name := batch.ColumnName(i); strings.HasPrefix(name, "kafka_") && name != "kafka_value" {
			common = append(common, i)
		} else {
			own = append(own, i)
		}
	}
	p.Rows = make([][]*string, batch.NumRows())
	for _, i := range slices.Concat(own[:min(len(own), previewColumnsMax)], common[:min(len(common), previewColumnsMax)]) {
		p.Columns = append(p.Columns, batch.ColumnName(i))
		for row := range p.Rows {
			p.Rows[row] = append(p.Rows[row], cellOf(batch.Column(i), row))
		}
	}
}

func cellOf(column arrow.Array, row int) *string {
	if column.IsNull(row) {
		return nil
	}
	if bytes, ok := column.(*array.Binary); ok {
		value := bytes.Value(row)
		if utf8.Valid(value) {
			return new(shorten(string(value), previewCellBytes))
		}
		return new(shorten(fmt.Sprintf("0x%x", value[:min(len(value), previewCellBytes)]), previewCellBytes))
	}
	if _, nested := column.DataType().(arrow.NestedType); nested {
		return new(strings.Clone(shorten(string(appendJSON(nil, column, row)), previewCellBytes)))
	}
	return new(strings.Clone(shorten(column.ValueStr(row), previewCellBytes)))
}

// appendJSON appends a value, and stops soon after previewCellBytes. The whole text can be hundreds
// of times larger than the record: each element of a list repeats the names of its fields.
func appendJSON(text []byte, values arrow.Array, i int) []byte {
	if values.IsNull(i) {
		return append(text, "null"...)
	}
	comma := ""
	switch a := values.(type) {
	case *array.Struct:
		text = append(text, '{')
		for f := 0; f < a.NumField() && len(text) <= previewCellBytes; f, comma = f+1, "," {
			text = appendJSON(fmt.Appendf(text, "%s%q:", comma, a.DataType().(*arrow.StructType).Field(f).Name), a.Field(f), i)
		}
		return append(text, '}')
	case array.ListLike: // a map is a list of keys and values
		text = append(text, '[')
		for at, end := a.ValueOffsets(i); at < end && len(text) <= previewCellBytes; at, comma = at+1, "," {
			text = appendJSON(append(text, comma...), a.ListValues(), int(at))
		}
		return append(text, ']')
	}
	scalar, err := json.Marshal(values.GetOneForMarshal(i))
	if err != nil { // a number that JSON does not have
		return append(text, values.ValueStr(i)...)
	}
	return append(text, scalar...)
}
