package upsert

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go/table/dv"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
)

// A truncate of the source table is one record in one partition. The other partitions may be ahead
// of it or behind it, so positions in the source decide, and not the order of arrival:
//
//	partition 0   put 10 ── TRUNCATE 20 ── put 30
//	partition 1   put 25                              read before the truncate; its row stays
//	partition 2   ──────────────────────── put 15     read after it; it is skipped
//
// The table keeps the position of its last truncate. A truncate without a position ends all before
// it in the log, which is defined only in a topic with one partition.

// ErrNoPosition reports a truncate that cannot be ordered against the records of other partitions.
var ErrNoPosition = errors.New("it truncates the table, but has no source.lsn to say which records of the other partitions are older")

var errHeaders = errors.New("column kafka_headers or kafka_timestamp is missing or has the wrong type")

// TruncatePoint says which changes the truncates of a topic have ended. The zero value is none.
type TruncatePoint struct {
	// Position is the highest one of a truncate, and Millis the timestamp of its record.
	Position, Millis int64
	// Offset is that of the last truncate without a position.
	Offset int64
	// Due says that the table may still have older rows, which the next round removes.
	Due bool
}

const dueSuffix = " due"

// String returns what a table keeps between rounds, which lacks Offset. It is empty if there
// is no position.
func (t TruncatePoint) String() string {
	if t.Position == 0 {
		return ""
	}
	text := fmt.Sprintf("%d %d", t.Position, t.Millis)
	if t.Due {
		text += dueSuffix
	}
	return text
}

// ParseTruncatePoint reverses String. A number that the text lacks is 0.
func ParseTruncatePoint(text string) (t TruncatePoint) {
	_, _ = fmt.Sscan(text, &t.Position, &t.Millis)
	t.Due = strings.HasSuffix(text, dueSuffix)
	return t
}

// Add adds a record that truncates.
func (t *TruncatePoint) Add(offset, position, millis int64) {
	if position > t.Position {
		t.Position, t.Millis = position, millis
	} else if position == 0 {
		t.Offset = max(t.Offset, offset)
	}
}

// Ends reports whether a change is from before a truncate. The rows of an incremental snapshot have
// no position, so their timestamps decide. A record that only removes a row and has no position,
// such as a tombstone, always counts.
func (t TruncatePoint) Ends(id RowID, position, millis int64, hasRow bool) bool {
	// The topic had one partition at a truncate without a position. All others were added later.
	if id.Partition == 0 && id.Offset < t.Offset {
		return true
	}
	if position > 0 {
		return position < t.Position
	}
	return hasRow && t.Position > 0 && millis < t.Millis
}

// truncate applies the truncates of the round to its other records, and returns those that count.
func (r *Round) truncate(p *Plan, events []event) []event {
	p.Truncated = r.truncated
	p.Truncated.Due = false
	for _, e := range events {
		if e.effect == mode.Truncate {
			p.Truncated.Add(e.row.Offset, e.position, e.millis)
		}
	}
	// A truncate that Connect repeats after a crash finds no older row.
	p.truncates = p.Truncated != r.truncated
	return slices.DeleteFunc(events, func(e event) bool {
		ended := p.Truncated.Ends(e.row, e.position, e.millis, !e.gone)
		if ended && !e.gone {
			p.superseded = append(p.superseded, e.row)
		}
		if e.effect != mode.Truncate && r.truncated.Ends(e.row, e.position, e.millis, !e.gone) {
			p.Skipped++
		}
		return ended || e.effect == mode.Truncate || e.effect == mode.Append
	})
}

// truncated adds the rows of a file that are from before the plan's truncate to positions.
func (t *Table) truncated(ctx context.Context, from *scan.Table, part *scan.Part, p *Plan, positions *dv.RoaringPositionBitmap) error {
	if p.Truncated.Offset > 0 {
		positions.SetRange(0, uint64(part.Count()))
		return nil
	}
	position := uint64(0)
	return from.ReadPart(ctx, part.Whole(), []string{columns.ColumnTimestamp, columns.ColumnHeaders}, func(b arrow.RecordBatch) error {
		headers, ok := column(b, columns.ColumnHeaders).(*array.List)
		times, hasTimes := column(b, columns.ColumnTimestamp).(*array.Timestamp)
		if !ok || !hasTimes {
			return errHeaders
		}
		for row := range headers.Len() {
			millis := int64(-1)
			if times.IsValid(row) {
				millis = int64(times.Value(row)) / 1000
			}
			if p.Truncated.Ends(RowID{}, sourcePosition(headers, row), millis, true) {
				positions.Set(position)
			}
			position++
		}
		return t.step(ctx, headers.Len()*rowBytes)
	})
}

// sourcePosition returns the number in mode.PositionHeader of a row, or 0.
func sourcePosition(headers *array.List, row int) int64 {
	return headerNumber(headers, row, 1, mode.PositionHeader)
}

// headerNumber returns the number in a row's nth header from the end, if that has the name, or 0.
func headerNumber(headers *array.List, row, n int, name string) int64 {
	from, to := headers.ValueOffsets(row)
	names, values := headerArrays(headers)
	at := int(to) - n
	if names == nil || values == nil || at < int(from) || names.Value(at) != name {
		return 0
	}
	number, _ := strconv.ParseInt(values.ValueString(at), 10, 64) // 0 for other text
	return number
}

// headerArrays returns the names and values of all rows' headers. One is nil if it has another
// type.
func headerArrays(headers *array.List) (names *array.String, values *array.Binary) {
	if pairs, ok := headers.ListValues().(*array.Struct); ok && pairs.NumField() == 2 {
		names, _ = pairs.Field(0).(*array.String)
		values, _ = pairs.Field(1).(*array.Binary)
	}
	return names, values
}
