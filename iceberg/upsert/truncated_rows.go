package upsert

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go/table/dv"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/internal/limit/turns"
	"tidewater/internal/tablefile"
)

var errHeaders = errors.New("column kafka_headers or kafka_timestamp is missing or has the wrong type")

// clockSkewMax is how far the clock of a database may be ahead of the broker's.
const clockSkewMax = time.Minute

// truncate applies the truncates of the round to its other records, and returns those that count.
func (r *Round) truncate(p *Plan, events []event, now time.Time) ([]event, error) {
	p.Truncated, p.truncates = r.truncated, r.truncated.Due
	p.Truncated.Due = false
	for _, e := range events {
		if e.effect == mode.Truncate {
			// A time in the future would prove that all later events are older.
			e.sourceMillis = min(e.sourceMillis, now.Add(clockSkewMax).UnixMilli())
			p.truncates = p.Truncated.Add(e.origin()) || p.truncates
		}
	}
	if len(p.Truncated.kept()) > pointsMax {
		return nil, ErrManyTruncates
	}
	kept := events[:0]
	for _, e := range events {
		ended, proven := p.Truncated.judge(e.origin(), !e.gone)
		if ended && !e.gone {
			p.superseded = append(p.superseded, e.row)
		}
		if ended && !proven {
			p.Skipped++
			p.skips.add(e.source, skippedEvents{1, e.row.Partition, e.row.Offset, e.position, e.sourceMillis})
		}
		if ended && e.effect == mode.Put && p.Truncated.StillReplaces(e.origin(), e.traits) {
			ended, e.gone, e.carries = false, true, false
		}
		if !ended && e.effect != mode.Truncate && e.effect != mode.Append {
			kept = append(kept, e)
		}
	}
	return kept, nil
}

// Skips has the skipped events of up to pointsMax source tables, until a truncate replaces them.
type Skips map[mode.SourceID]skippedEvents

// skippedEvents counts events, and stores their highest position and time. Partition and Offset
// identify their era. They share one, because the first truncate of the next era replaces them.
type skippedEvents struct {
	Count        int64 `json:"count"`
	Partition    int32 `json:"partition"`
	Offset       int64 `json:"offset"`
	Position     int64 `json:"position"`
	SourceMillis int64 `json:"ts_ms"`
}

func (s Skips) add(source mode.SourceID, e skippedEvents) {
	if old, known := s[source]; known || len(s) < pointsMax {
		s[source] = skippedEvents{old.Count + e.Count, e.Partition, e.Offset, max(old.Position, e.Position), max(old.SourceMillis, e.SourceMillis)}
	}
}

// NextSkips returns the table's Skips after the plan, and how many of the earlier events its
// truncates have provably replaced.
func (p *Plan) NextSkips(earlier Skips) (next Skips, replaced int64) {
	next = Skips{}
	for source, e := range earlier {
		newest := Origin{Row: RowID{e.Partition, e.Offset}, Source: source, Position: e.Position, SourceMillis: e.SourceMillis}
		if _, proven := p.Truncated.judge(newest, true); proven {
			replaced += e.Count
		} else {
			next[source] = e
		}
	}
	for _, source := range slices.Sorted(maps.Keys(p.skips)) {
		next.add(source, p.skips[source])
	}
	return next, replaced
}

// selectRows adds the rows of a file whose origins match to positions.
func (t *Table) selectRows(ctx context.Context, from *scan.Table, part *scan.Part, positions *dv.RoaringPositionBitmap, match func(Origin) bool) error {
	position := uint64(0)
	names := []string{columns.ColumnPartition, columns.ColumnOffset, columns.ColumnTimestamp, columns.ColumnHeaders}
	return from.ReadPart(ctx, part.Whole(), names, func(b arrow.RecordBatch) error {
		headers, ok := column(b, columns.ColumnHeaders).(*array.List)
		times, hasTimes := column(b, columns.ColumnTimestamp).(*array.Timestamp)
		if !ok || !hasTimes {
			return errHeaders
		}
		if int64(position)+b.NumRows() > part.Count() { // callers derive the memory of positions from it
			return fmt.Errorf("%w: it has more rows than its manifest says", tablefile.ErrRefused)
		}
		row := 0
		err := scan.EachOffset(b, func(partition int32, offset int64) error {
			// An engine may have given its rows a negative partition.
			o := Origin{Row: RowID{max(partition, 0), offset}, Source: sourceTable(headers, row), Position: sourcePosition(headers, row), Millis: -1}
			if times.IsValid(row) {
				o.Millis = int64(times.Value(row)) / 1000
			}
			if match(o) {
				positions.Set(position)
			}
			row, position = row+1, position+1
			return nil
		})
		if err == nil {
			err = turns.Keep(ctx, int64(position/8)) // at most one bit for each row
		}
		if err != nil {
			return err
		}
		return t.step(ctx, row*rowBytes)
	})
}

// sourceTable returns the table in the last mode.SourceHeader of a row, or 0.
func sourceTable(headers *array.List, row int) mode.SourceID {
	from, to := headers.ValueOffsets(row)
	names, values := headerArrays(headers)
	for at := int(to) - 1; at >= int(from) && names != nil && values != nil; at-- {
		if names.Value(at) == mode.SourceHeader {
			return mode.SourceOf(values.Value(at))
		}
	}
	return 0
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
