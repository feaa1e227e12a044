package translate

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/internal/record"
	"tidewater/internal/tablefile"
)

// partitionBy gives a table a partition field for each transform of one column.
func partitionBy(table *Target, column string, transforms ...ice.Transform) {
	source, _ := table.Schema.FindFieldByName(column)
	var fields []ice.PartitionField
	for i, by := range transforms {
		fields = append(fields, ice.PartitionField{SourceIDs: []int{source.ID}, FieldID: 1000 + i, Name: fmt.Sprint("p", i), Transform: by})
	}
	table.Spec = ice.NewPartitionSpec(fields...)
}

// The limit counts the bytes of all partition values of a row, after their transforms.
func TestLongPartitionValuesMakeARecordInvalid(t *testing.T) {
	const runes = columns.PartitionBytesMax / len("é")
	for _, tt := range []struct {
		by      []ice.Transform
		runes   int
		dropped int64
	}{
		{[]ice.Transform{ice.IdentityTransform{}}, runes, 0},
		{[]ice.Transform{ice.IdentityTransform{}}, runes + 1, 1},
		{[]ice.Transform{ice.IdentityTransform{}, ice.TruncateTransform{Width: 1}}, runes, 1},
		{[]ice.Transform{ice.TruncateTransform{Width: runes}}, 9 * runes, 0},
		{[]ice.Transform{ice.TruncateTransform{Width: runes + 1}}, 9 * runes, 1},
		{[]ice.Transform{ice.BucketTransform{NumBuckets: 2}, ice.VoidTransform{}}, 9 * runes, 0},
	} {
		log := part(0, `{}`, `{"s": "`+strings.Repeat("é", tt.runes)+`"}`, `{}`, `{"s": "a"}`)
		r := jsonRequest(t, small, Range{Source: log, To: log.End()})
		r.Invalid = Drop
		partitionBy(&r.Table, "s", tt.by...)
		tr, _ := translator(Config{})
		if got, err := tr.Translate(t.Context(), r); err != nil || got.Done[0].Dropped != tt.dropped || got.Rows() != 4-tt.dropped {
			t.Errorf("%v of %d runes: %+v, %v", tt.by, tt.runes, got.Done, err)
		}
	}
}

// An engine can partition the dead letters by their value.
func TestDeadLettersGetNoLongPartitionValues(t *testing.T) {
	log := part(0, strings.Repeat("x", columns.PartitionBytesMax+1))
	r := jsonRequest(t, small, Range{Source: log, To: log.End()})
	r.Invalid, r.Dead = DeadLetter, &Target{Schema: columns.DeadLetterSchema(), Location: "s3://lake/d"}
	partitionBy(r.Dead, columns.ColumnValue, ice.IdentityTransform{})
	tr, _ := translator(Config{})
	if _, err := tr.Translate(t.Context(), r); !errors.Is(err, tablefile.ErrRefused) {
		t.Errorf("got %v", err)
	}
}

// The bounds and the partition value of an open file keep only the start of a long value.
func TestOpenFilesKeepNoLongValues(t *testing.T) {
	const files, valueBytes = 32, 1 << 20
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // empties the pools
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	r := jsonRequest(t, small)
	partitionBy(&r.Table, "s", ice.TruncateTransform{Width: 2})
	tr, _ := translator(Config{RowGroupBytes: 1})
	w, err := newWriter(&tr.cfg, r.Table, r.Mode.Columns())
	if err != nil {
		t.Fatal(err)
	}
	var before int64
	for i := range files {
		w.rows.AppendJSON(0, &record.Record{Value: fmt.Appendf(nil, `{"s": "%02d%s"}`, i, strings.Repeat("x", valueBytes))})
		if err := w.endBatch(t.Context()); err != nil {
			t.Fatal(err)
		}
		if i == 0 {
			before = heap()
		}
	}
	if kept := heap() - before; kept > files*valueBytes/2 || len(w.open) != files {
		t.Errorf("%d files keep %d MiB", len(w.open), kept>>20)
	}
}
