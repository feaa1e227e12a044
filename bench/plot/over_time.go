package plot

import (
	"bytes"
	"fmt"
	"math"
	"time"
)

// Point is a value at a time since the start of a run.
type Point struct {
	At    time.Duration
	Value float64
}

// Series is a named list of points, oldest first.
type Series struct {
	Name   string
	Points []Point
}

// Span is a shaded period.
type Span struct {
	Name     string
	From, To time.Duration
}

// columnPixels is the width of a column, of which a series shows only the highest value. So the
// size of a plot does not depend on the length of the run, and no peak is hidden.
const columnPixels = 2

// OverTime draws series from the start of a run to its length. With logarithmic, the vertical axis
// begins at 1, and otherwise at 0.
func OverTime(title string, length time.Duration, series []Series, spans []Span, logarithmic bool) []byte {
	scale, value := func(v float64) float64 { return max(v, 0) }, func(v float64) float64 { return v }
	if logarithmic {
		scale, value = func(v float64) float64 { return math.Log10(max(v, 1)) }, func(v float64) float64 { return math.Pow(10, v) }
	}
	highest := 1.0
	for _, s := range series {
		for _, p := range s.Points {
			highest = max(highest, scale(p.Value))
		}
	}
	step := 1.0
	if !logarithmic {
		step = roundStep(highest)
	}
	steps := math.Ceil(highest / step)
	x := func(at time.Duration) float64 { return left + min(1, at.Seconds()/length.Seconds())*(width-left-right) }
	y := func(scaled float64) float64 { return height - bottom - scaled/(steps*step)*(height-top-bottom) }
	var b bytes.Buffer
	begin(&b, title)
	for _, s := range spans {
		fmt.Fprintf(&b, `<g transform="translate(%.0f %d) rotate(-90)"><rect x="%d" width="%d" height="%.0f" fill="#f6ead8"/>`,
			x(s.From), top, top+bottom-height, height-top-bottom, max(1, x(s.To)-x(s.From)))
		text(&b, -4, 10, "end", "#987", s.Name)
		b.WriteString("</g>")
	}
	for i := 0.0; i <= steps; i++ {
		fmt.Fprintf(&b, `<path d="M%d %.0fH%d" stroke="#ccc"/>`, left, y(i*step), width-right)
		text(&b, left-8, y(i*step)+4, "end", "black", fmt.Sprintf("%.7g", value(i*step)))
	}
	for minute := 0.0; minute <= length.Minutes(); minute += roundStep(length.Minutes()) {
		text(&b, x(time.Duration(minute*float64(time.Minute))), height-bottom+18, "middle", "black", fmt.Sprintf("%.4g min", minute))
	}
	for i, s := range series {
		fmt.Fprintf(&b, `<polyline fill="none" stroke="%s" points="`, colourOf(i))
		peak := 0.0
		for n, p := range s.Points {
			peak = max(peak, scale(p.Value))
			if n+1 == len(s.Points) || int(x(s.Points[n+1].At))/columnPixels != int(x(p.At))/columnPixels {
				fmt.Fprintf(&b, "%.0f,%.0f ", x(p.At), y(peak))
				peak = 0
			}
		}
		b.WriteString(`"/>` + "\n")
		legend(&b, s.Name, i)
	}
	b.WriteString("</svg>\n")
	return b.Bytes()
}

// roundStep returns 1, 2 or 5 times a power of ten that divides an axis into at most eight parts.
func roundStep(length float64) float64 {
	for decade := 0.01; ; decade *= 10 {
		for _, step := range []float64{decade, 2 * decade, 5 * decade} {
			if length <= 8*step {
				return step
			}
		}
	}
}
