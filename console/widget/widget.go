// Package widget computes the bars, tiles and charts that the console's templates/parts.html draws.
// It keeps no state.
package widget

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"tidewater/console/report"
)

// Bar is a horizontal bar of coloured pieces, with a text for those who cannot see it.
type Bar struct {
	Label  string
	Pieces []Piece
}

// Piece is a part of a bar. X and Width are percentages.
type Piece struct {
	Class    string
	X, Width float64
}

// Amount is an amount that gets a piece.
type Amount struct {
	class  string
	amount int64
}

// Of returns an amount whose piece has a class of style.css.
func Of(class string, amount int64) Amount { return Amount{class, amount} }

// barSegmentMin is the smallest width of a piece, so that a small amount stays visible.
const barSegmentMin = 1.0

// NewBar returns a bar whose whole width stands for total.
func NewBar(label string, total int64, shares ...Amount) Bar {
	b, x := Bar{Label: label}, 0.0
	for _, s := range shares {
		if s.amount > 0 && total > 0 {
			width := max(100*float64(s.amount)/float64(total), barSegmentMin)
			b.Pieces = append(b.Pieces, Piece{s.class, x, width})
			x += width
		}
	}
	for i := range b.Pieces {
		p, scale := &b.Pieces[i], 100/max(x, 100)
		p.X, p.Width = math.Round(p.X*scale*100)/100, math.Round(p.Width*scale*100)/100
	}
	return b
}

// Tile is one number with its unit. Line and Area are the paths of its sparkline, if it has one.
type Tile struct {
	Label, Value, Unit, Note string
	Line, Area               string
}

// NewTile returns a tile. value is a number, and may have a unit after a space.
func NewTile(label, value, note string, history []float64) Tile {
	t := Tile{Label: label, Note: note}
	t.Value, t.Unit, _ = strings.Cut(value, " ")
	// The sparkline begins at the first value, so that a young broker fills it, too.
	first := slices.IndexFunc(history, func(v float64) bool { return v != report.Gap })
	if first < 0 || first == len(history)-1 {
		return t
	}
	history = history[first:]
	const width, bottom, height = 240.0, 36.0, 32.0
	top := max(slices.Max(history), 1e-9)
	var points []string
	for i, v := range history {
		points = append(points, fmt.Sprintf("%.0f %.0f", width*float64(i)/float64(len(history)-1), bottom-height*max(v, 0)/top))
	}
	t.Line = "M" + strings.Join(points, "L")
	t.Area = t.Line + "V38H0Z"
	return t
}

// Chart is drawn by static/charts.js from Data, which is JSON.
type Chart struct {
	Title, Note, Data string
}

// Line is a series in a chart. Colour is a variable of style.css.
type Line struct {
	Label  string     `json:"label"`
	Colour string     `json:"colour"`
	Values []*float64 `json:"values"`
	series string
}

// LineOf returns the line of a series of package report.
func LineOf(label, colour, series string) Line {
	return Line{Label: label, Colour: colour, series: series}
}

// NewChart returns a chart. unit is "bytes", "bytes/s", "seconds", "records" or "records/s".
func NewChart(rs *report.Reports, title, note, unit string, lines ...Line) Chart {
	for i := range lines {
		for _, v := range rs.Series(lines[i].series) {
			var value *float64
			if v != report.Gap {
				v, _ = strconv.ParseFloat(strconv.FormatFloat(v, 'g', 4, 64), 64) // four digits keep the page small
				value = &v
			}
			lines[i].Values = append(lines[i].Values, value)
		}
	}
	first, step := rs.Axis()
	data, _ := json.Marshal(map[string]any{"first": first, "step": step, "unit": unit, "lines": lines}) // all values are finite
	return Chart{Title: title, Note: note, Data: string(data)}
}
