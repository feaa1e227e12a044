package translate

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/internal/limit/turns"
	"tidewater/internal/record"
)

// Each row of these writers gets a row group of its own, with over a thousand column chunks.
func TestWritersInABrokerKeepFewChunks(t *testing.T) {
	fields := make([]string, 1000)
	for i := range fields {
		fields[i] = fmt.Sprintf(`"f%d": {"type": "integer"}`, i)
	}
	r, rowsMax := jsonRequest(t, `{"properties": {`+strings.Join(fields, ",")+`}}`), chunksMax/len(fields)+1
	tr, _ := translator(Config{RowGroupBytes: 1})
	files, err := tr.WriteRows(t.Context(), r.Table, nil, func(rows *columns.Builder, next func() error) (err error) {
		for i := 0; err == nil && i <= rowsMax; i++ {
			rows.AppendTombstone(0, &record.Record{Key: []byte("a")})
			err = next()
		}
		return err
	})
	if err != nil || len(files) != 2 {
		t.Errorf("a rewrite has made %d files: %v", len(files), err)
	}

	source, _ := r.Table.Schema.FindFieldByName("f0")
	r.Table.Spec = ice.NewPartitionSpec(ice.PartitionField{SourceIDs: []int{source.ID}, FieldID: 1000, Name: "f0", Transform: ice.IdentityTransform{}})
	r.RangeBytesMax = 1 << 20
	var records []Packed
	for i := range rowsMax + 1 {
		records = append(records, Pack(0, &record.Record{Offset: record.Offset(i), Value: fmt.Appendf(nil, `{"f0": %d}`, i)}))
	}
	got, _, err := tr.Retry(t.Context(), r, records)
	if err != nil || len(got.Files) == 0 || len(got.Files) > rowsMax {
		t.Errorf("a replay has made %d files: %v", len(got.Files), err)
	}

	source, _ = r.Table.Schema.FindFieldByName(columns.ColumnOffset)
	r.Table.Spec = ice.NewPartitionSpec(ice.PartitionField{SourceIDs: []int{source.ID}, FieldID: 1000, Name: "o", Transform: ice.IdentityTransform{}})
	files, err = tr.WriteAnyRows(t.Context(), r.Table, func(rows *columns.Builder, next func() error) error {
		for i := range rowsMax {
			rows.AppendTombstone(0, &record.Record{Offset: record.Offset(i), Key: []byte("a")})
		}
		return next()
	})
	if !errors.Is(err, ErrManyPartitions) {
		t.Errorf("one batch has made %d files: %v", len(files), err)
	}
}

// Many tables can wait for memory at once, so each must wait before it builds its columns.
func TestRewriteReservesItsColumnsFirst(t *testing.T) {
	r := jsonRequest(t, `{"properties": {"a": {"type": "integer"}}}`)
	fields := r.Table.Schema.Fields()
	for i := range 5000 {
		fields = append(fields, ice.NestedField{ID: 1000 + i, Name: fmt.Sprint("c", i), Type: ice.PrimitiveTypes.Int32})
	}
	r.Table.Schema = ice.NewSchema(0, fields...)
	pool := turns.NewPool(1 << 30)
	ctx := pool.WithJob(t.Context(), func() string { return "" })
	fill := func(*columns.Builder, func() error) error {
		if pool.Used() < 5000*chunkBytes {
			t.Errorf("%d bytes are reserved", pool.Used())
		}
		return nil
	}
	tr, _ := translator(Config{})
	_, err1 := tr.WriteRows(ctx, r.Table, nil, fill)
	_, err2 := tr.WriteAnyRows(ctx, r.Table, fill)
	if err := errors.Join(err1, err2); err != nil || pool.Used() != 0 {
		t.Errorf("%d bytes stay reserved: %v", pool.Used(), err)
	}
}
