package results

import (
	"cmp"
	"encoding/json"
	"math"
	"slices"
	"strconv"
	"time"

	"tidewater/console/widget"
	"tidewater/iceberg/sql"
	"tidewater/internal/phrase"
)

// colours are variables of style.css. A chart has at most one line for each.
var colours = []string{"accent", "memory", "table", "bucket", "ok", "bad", "warn", "faint"}

// seconds parses a date or a timestamp, as the engine prints them.
func seconds(cell *string) (float64, bool) {
	for _, layout := range []string{time.DateTime + "-07", time.DateTime, time.DateOnly, time.RFC3339} {
		if t, err := time.Parse(layout, *cmp.Or(cell, new(""))); err == nil {
			return float64(t.UnixMicro()) / 1e6, true
		}
	}
	return 0, false
}

// axes returns the column of times, that of the lines' names or -1, and those of numbers. ok is
// false if the result has another shape.
func axes(r *sql.Result) (x, label int, numbers []int, ok bool) {
	x, label = -1, -1
	for i, c := range r.Columns {
		noTime := func(row []*string) bool { _, ok := seconds(row[i]); return !ok && row[i] != nil }
		switch {
		case c.Number:
			numbers = append(numbers, i)
		case x < 0 && !slices.ContainsFunc(r.Rows, noTime):
			x = i
		case label < 0:
			label = i
		default:
			return 0, 0, nil, false
		}
	}
	return x, label, numbers, x >= 0 && len(numbers) > 0
}

// Chart returns a chart of a result with a column of times and columns of numbers. One more column
// may name the lines. It returns nil for other results, and if a chart would mislead: rows are cut
// off, or a line has two values at one time.
func Chart(r *sql.Result) *widget.Chart {
	x, label, numbers, ok := axes(r)
	if !ok || r.More {
		return nil
	}
	chart := &widget.Chart{Title: "Over time", Note: "by " + phrase.Shorten(r.Columns[x].Name, 80)}
	var times []float64
	for _, row := range r.Rows {
		if at, ok := seconds(row[x]); ok {
			times = append(times, at)
		}
	}
	if len(times) < len(r.Rows) {
		chart.Note += ", without the rows where it is null"
	}
	slices.Sort(times)
	if times = slices.Compact(times); len(times) < 2 {
		return nil
	}
	var lines []widget.Line
	for _, row := range r.Rows {
		at, ok := seconds(row[x])
		if !ok {
			continue
		}
		place, _ := slices.BinarySearch(times, at)
		for _, column := range numbers {
			name := phrase.Shorten(r.Columns[column].Name, 200)
			if label >= 0 {
				name = *cmp.Or(row[label], new("null")) + ": " + name
			}
			i := slices.IndexFunc(lines, func(l widget.Line) bool { return l.Label == name })
			if i < 0 && len(lines) < len(colours) {
				i = len(lines)
				lines = append(lines, widget.Line{Label: name, Colour: colours[i], Values: make([]*float64, len(times))})
			}
			if i < 0 || lines[i].Values[place] != nil {
				return nil
			}
			if v, err := strconv.ParseFloat(*cmp.Or(row[column], new("")), 64); err == nil && !math.IsNaN(v) && !math.IsInf(v, 0) {
				lines[i].Values[place] = &v
			}
		}
	}
	data, _ := json.Marshal(map[string]any{"at": times, "unit": "number", "lines": lines}) // all values are finite
	chart.Data = string(data)
	return chart
}
