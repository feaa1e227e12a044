package upsert

import (
	"context"
	"maps"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	arrowmemory "github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/iceberg-go/table/dv"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/internal/limit/turns"
	"tidewater/schema/serde"
)

// A value is in its column, in columns.ColumnOverflow, or in both. So Carry copies both parts. If
// no earlier row has the value, the column is null, and the overflow keeps the placeholder. That
// marks the row until an event brings the value.

// eachMember calls fn with each member of a row's overflow. overflows may be nil.
func eachMember(overflows arrow.Array, row int, fn func(field string, value []byte)) {
	texts, ok := overflows.(*array.String)
	if !ok || texts.IsNull(row) {
		return
	}
	// An engine may have stored any text.
	if r := (serde.Reader{Data: []byte(texts.Value(row))}); r.Peek() == '{' {
		r.Each(func(name []byte, _ int) bool {
			field, from := string(name), r.At
			ok := r.Skip(0)
			if ok {
				fn(field, r.Data[from:r.At])
			}
			return ok
		})
	}
}

// overflow returns the overflow of the partial row with its carried values, as an array of one
// element.
func (one *partialRow) overflow(overflows arrow.Array, row int) arrow.Array {
	var text []byte
	add := func(field string, value []byte) {
		text = append(append(serde.AppendQuoted(append(text, ','), field), ':'), value...)
	}
	eachMember(overflows, row, func(field string, value []byte) {
		if one.values[field] == nil {
			add(field, value)
		}
	})
	for _, field := range slices.Sorted(maps.Keys(one.values)) {
		if v := one.values[field]; v.lost() {
			add(field, serde.AppendQuoted(nil, serde.Placeholder))
		} else if v.exact != nil {
			add(field, v.exact)
		}
	}
	out := array.NewStringBuilder(arrowmemory.DefaultAllocator)
	defer out.Release()
	if text == nil {
		out.AppendNull()
	} else {
		out.Append("{" + string(text[1:]) + "}")
	}
	return out.NewArray()
}

// overflowRows has the positions of a file's rows with an overflow, and of those with a lost value.
type overflowRows struct{ all, lost *dv.RoaringPositionBitmap }

// CountOverflows returns how many rows of a data file have an overflow and are not deleted, and how
// many of these have lost a large value.
func (t *Table) CountOverflows(ctx context.Context, from *scan.Table, part *scan.Part, deleted *dv.RoaringPositionBitmap) (all, lost int64, _ error) {
	key := "overflows " + part.FilePath()
	rows, ok := t.shared.cache.get(key).(overflowRows)
	if !ok {
		rows = overflowRows{dv.NewRoaringPositionBitmap(), dv.NewRoaringPositionBitmap()}
		position := uint64(0)
		err := from.ReadPart(ctx, part.Whole(), []string{columns.ColumnOverflow}, func(b arrow.RecordBatch) error {
			for row := range int(b.NumRows()) {
				eachMember(b.Column(0), row, func(_ string, value []byte) {
					if rows.all.Set(position); mode.IsPlaceholderJSON(value) {
						rows.lost.Set(position)
					}
				})
				position++
			}
			if err := turns.Keep(ctx, int64(position/4)); err != nil {
				return err
			}
			return t.step(ctx, int(b.NumRows())*rowBytes)
		})
		if err != nil {
			return 0, 0, err
		}
		// Each bitmap takes at most about one bit for each row.
		t.shared.cache.put(key, rows, int(position/4)+carriedCost)
	}
	live := func(positions *dv.RoaringPositionBitmap) (n int64) {
		for position := range positions.Positions() {
			if !deleted.Contains(position) {
				n++
			}
		}
		return n
	}
	return live(rows.all), live(rows.lost), nil
}
