// Package timeline stores the measurements of a soak with its phases. It checks them against
// limits, finds those that keep growing, and plots them. It starts no goroutine.
package timeline

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"tidewater/bench/plot"
)

// Phase is the kind of a period of the run.
type Phase string

// The phases with a meaning here. A soak adds its own.
const (
	// Calm has no faults, and the cluster has recovered from earlier ones.
	Calm Phase = "calm"
	// Recovery follows a fault, and lasts until the limits of Calm hold.
	Recovery Phase = "recovery"
	// Always, as a key of Measure.Limits, stands for all phases that have no limit of their own.
	Always Phase = "always"
)

// Measure is a quantity that is measured again and again, for one or more subjects.
type Measure struct {
	Name   string // with its unit
	Limits map[Phase]float64
	// Noise is the change that does not count as growth. With 0, the measure may grow.
	Noise float64
}

type series struct {
	all  []plot.Point
	calm []float64 // the values of calm phases since Restart
	// over and grown keep one violation from being reported again.
	over, grown bool
}

// Timeline is safe for concurrent use.
type Timeline struct {
	since  func() time.Duration
	broken func(m *Measure, what string)

	mu       sync.Mutex
	phases   []plot.Span
	measures []*Measure
	series   map[*Measure]map[string]*series
	lastOver time.Duration // when a value last exceeded its limit for Calm
}

// New returns a timeline in the phase Recovery. since returns the time since the start of the run.
// broken gets each violation, and must not call the timeline.
func New(measures []*Measure, since func() time.Duration, broken func(m *Measure, what string)) *Timeline {
	t := &Timeline{since: since, broken: broken, measures: measures, series: map[*Measure]map[string]*series{}}
	for _, m := range measures {
		t.series[m] = map[string]*series{}
	}
	t.Enter(Recovery)
	return t
}

// Enter begins a phase.
func (t *Timeline) Enter(p Phase) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.since()
	if n := len(t.phases); n > 0 {
		t.phases[n-1].To = now
	}
	t.phases, t.lastOver = append(t.phases, plot.Span{Name: string(p), From: now, To: now}), now
}

func (t *Timeline) phaseAt(at time.Duration) Phase {
	i := len(t.phases) - 1
	for i > 0 && t.phases[i].From > at {
		i--
	}
	return Phase(t.phases[i].Name)
}

// HealthyFor returns for how long in this phase all values have been within the limits of Calm.
func (t *Timeline) HealthyFor() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.since() - t.lastOver
}

// Add stores a value, and reports it if it has just passed its limit.
func (t *Timeline) Add(m *Measure, subject string, value float64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, now := t.series[m][subject], t.since()
	if s == nil {
		s = &series{}
		t.series[m][subject] = s
	}
	phase := t.phaseAt(now)
	s.all = append(s.all, plot.Point{At: now, Value: value})
	if phase == Calm && m.Noise > 0 {
		s.calm = append(s.calm, value)
	}
	if limit, ok := m.Limits[Calm]; ok && value > limit {
		t.lastOver = now
	}
	limit, ok := m.Limits[phase]
	if !ok {
		limit, ok = m.Limits[Always]
	}
	was := s.over
	if s.over = ok && value > limit; s.over && !was {
		t.broken(m, fmt.Sprintf("%s: %.1f is above the limit of %g in the phase %q", subject, value, limit, phase))
	}
}

// Restart notes that a subject is a new process, whose values are not compared with earlier ones.
func (t *Timeline) Restart(subject string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, subjects := range t.series {
		if s := subjects[subject]; s != nil {
			s.calm, s.grown = nil, false
		}
	}
}

// CheckGrowth reports the series that have grown over their calm phases so far.
func (t *Timeline) CheckGrowth() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for m, subjects := range t.series {
		for subject, s := range subjects {
			if levels, grows := growth(s.calm, m.Noise); grows && !s.grown {
				s.grown = true
				t.broken(m, fmt.Sprintf("%s: grows without a reason: its levels were %.0f", subject, levels))
			}
		}
	}
}

const (
	// partSamplesMin is the least number of values from which a level is taken.
	partSamplesMin = 4
	// stepNoises is how many times the noise a level may rise at once.
	stepNoises = 6
)

// growth splits values into four parts, of which the first is the warm-up. The level of a part is
// its lower quartile, which bursts of work do not move. Values grow if the level rises twice by
// more than the noise, or by stepNoises in all.
func growth(values []float64, noise float64) (levels []float64, grows bool) {
	n := len(values) / 4
	if n < partSamplesMin {
		return nil, false
	}
	for part := range slices.Chunk(values[len(values)-3*n:], n) {
		levels = append(levels, Quantile(part, 0.25))
	}
	return levels, min(levels[1]-levels[0], levels[2]-levels[1]) > noise || levels[2]-levels[0] > stepNoises*noise
}

// Quantile returns the value below which the share q of the values lies, or 0 without values.
func Quantile(values []float64, q float64) float64 {
	if len(values) == 0 {
		return 0
	}
	return slices.Sorted(slices.Values(values))[min(len(values)-1, int(q*float64(len(values))))]
}

// Values returns the values of all subjects of a measure in one phase, or in all for Always.
func (t *Timeline) Values(m *Measure, p Phase) (values []float64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.series[m] {
		for _, point := range s.all {
			if p == Always || t.phaseAt(point.At) == p {
				values = append(values, point.Value)
			}
		}
	}
	return values
}

// Plot draws measures up to their newest value, and shades all phases but the calm ones.
func (t *Timeline) Plot(title string, logarithmic bool, measures ...*Measure) []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	var lines []plot.Series
	length := time.Second
	for i, m := range measures {
		for _, subject := range slices.Sorted(maps.Keys(t.series[m])) {
			points := t.series[m][subject].all
			lines, length = append(lines, plot.Series{Name: subject, Points: points}), max(length, points[len(points)-1].At)
			if i > 0 {
				lines[len(lines)-1].Name += "*"
			}
		}
	}
	var spans []plot.Span
	for _, s := range t.phases[:len(t.phases)-1] {
		if Phase(s.Name) == Recovery && len(spans) > 0 && spans[len(spans)-1].To == s.From {
			spans[len(spans)-1].To = s.To
		} else if Phase(s.Name) != Recovery && Phase(s.Name) != Calm {
			spans = append(spans, s)
		}
	}
	return plot.OverTime(title, length, lines, spans, logarithmic)
}

// Samples returns all values, separated by tabs.
func (t *Timeline) Samples() []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	b := bytes.NewBufferString("measure\tsubject\tsecond\tphase\tvalue\n")
	for _, m := range t.measures {
		for _, subject := range slices.Sorted(maps.Keys(t.series[m])) {
			for _, p := range t.series[m][subject].all {
				fmt.Fprintf(b, "%s\t%s\t%.0f\t%s\t%.2f\n", m.Name, subject, p.At.Seconds(), t.phaseAt(p.At), p.Value)
			}
		}
	}
	return b.Bytes()
}
