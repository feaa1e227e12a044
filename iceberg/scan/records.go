package scan

import (
	"context"
	"fmt"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"

	"tidewater/iceberg/columns"
	"tidewater/internal/record"
)

var recordColumns = []string{columns.ColumnPartition, columns.ColumnOffset, columns.ColumnTimestamp, columns.ColumnKey,
	columns.ColumnHeaders, columns.ColumnValue}

// PartRecords calls fn with the record of each row of a part that is not deleted. The table must
// have the column kafka_value, as dead letters do. A record is valid during the call only.
func (t *Table) PartRecords(ctx context.Context, p *Part, fn func(partition int32, rec *record.Record) error) error {
	return t.ReadPart(ctx, p, recordColumns, func(b arrow.RecordBatch) error {
		r, ok := bindRecords(b)
		if !ok {
			return fmt.Errorf("table %s lacks one of the columns %v, or has it with another type", t.Ident, recordColumns)
		}
		for i := range int(b.NumRows()) {
			if err := fn(r.partition.Value(i), r.at(i)); err != nil {
				return err
			}
		}
		return nil
	})
}

// recordArrays are the columns of a batch that make up its records.
type recordArrays struct {
	partition               *array.Int32
	offset                  *array.Int64
	timestamp               *array.Timestamp
	key, value, headerValue *array.Binary
	headers                 *array.List
	headerKey               *array.String
	rec                     record.Record
}

func bindRecords(b arrow.RecordBatch) (*recordArrays, bool) {
	r := new(recordArrays)
	ok := bindColumn(b, columns.ColumnPartition, &r.partition) && bindColumn(b, columns.ColumnOffset, &r.offset) &&
		bindColumn(b, columns.ColumnTimestamp, &r.timestamp) && bindColumn(b, columns.ColumnKey, &r.key) &&
		bindColumn(b, columns.ColumnValue, &r.value) && bindColumn(b, columns.ColumnHeaders, &r.headers)
	if !ok {
		return nil, false
	}
	header, ok := r.headers.ListValues().(*array.Struct)
	if !ok || header.NumField() < 2 {
		return nil, false
	}
	r.headerKey, _ = header.Field(0).(*array.String)
	r.headerValue, _ = header.Field(1).(*array.Binary)
	return r, r.headerKey != nil && r.headerValue != nil
}

func bindColumn[A arrow.Array](b arrow.RecordBatch, name string, to *A) (ok bool) {
	if at := b.Schema().FieldIndices(name); len(at) == 1 {
		*to, ok = b.Column(at[0]).(A)
	}
	return ok
}

// at returns the record of row i.
func (r *recordArrays) at(i int) *record.Record {
	r.rec = record.Record{Offset: record.Offset(r.offset.Value(i)), Timestamp: -1, Key: bytesAt(r.key, i), Value: bytesAt(r.value, i),
		Headers: r.rec.Headers[:0]}
	if r.timestamp.IsValid(i) {
		r.rec.Timestamp = int64(r.timestamp.Value(i)) / 1000
	}
	for h, end := r.headers.ValueOffsets(i); h < end && r.headers.IsValid(i); h++ {
		r.rec.Headers = append(r.rec.Headers, record.Header{Key: r.headerKey.Value(int(h)), Value: bytesAt(r.headerValue, int(h))})
	}
	return &r.rec
}

// bytesAt returns nil only for null, because Kafka tells null from empty.
func bytesAt(a *array.Binary, i int) []byte {
	if a.IsNull(i) {
		return nil
	}
	if v := a.Value(i); v != nil {
		return v
	}
	return []byte{}
}
