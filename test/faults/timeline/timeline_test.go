package timeline

import (
	"encoding/xml"
	"strings"
	"testing"
	"time"
)

// run is a timeline of one measure, with a sample each second.
type run struct {
	*Timeline
	measure *Measure
	now     time.Duration
	found   []string
}

func newRun(m *Measure) *run {
	r := &run{measure: m}
	r.Timeline = New([]*Measure{m}, func() time.Duration { return r.now }, func(_ *Measure, what string) { r.found = append(r.found, what) })
	return r
}

func (r *run) play(p Phase, samples int, value func(i int) int) {
	r.Enter(p)
	for i := range samples {
		r.Add(r.measure, "broker", float64(value(i)))
		r.now += time.Second
	}
	r.CheckGrowth()
}

func level(v int) func(int) int { return func(int) int { return v } }

func TestOnlyLastingGrowthIsReported(t *testing.T) {
	for name, c := range map[string]struct {
		want int
		play func(r *run)
	}{
		"leak":              {1, func(r *run) { r.play(Calm, 100, func(i int) int { return i }) }},
		"leak under bursts": {1, func(r *run) { r.play(Calm, 100, func(i int) int { return i + i%2*(1000-5*i) }) }},
		"leak in a fault":   {1, func(r *run) { r.play(Calm, 50, level(0)); r.play("fault", 5, level(0)); r.play(Calm, 50, level(70)) }},
		"warm-up":           {0, func(r *run) { r.play(Calm, 100, func(i int) int { return 20 * min(i, 25) }) }},
		"growing bursts":    {0, func(r *run) { r.play(Calm, 100, func(i int) int { return i % 2 * 10 * i }) }},
		"high in a fault":   {0, func(r *run) { r.play(Calm, 50, level(0)); r.play("fault", 50, level(900)) }},
		"another process":   {0, func(r *run) { r.play(Calm, 50, level(0)); r.Restart("broker"); r.play(Calm, 50, level(70)) }},
	} {
		r := newRun(&Measure{Noise: 10})
		c.play(r)
		if r.CheckGrowth(); len(r.found) != c.want {
			t.Errorf("%s: got the reports %q, want %d", name, r.found, c.want)
		}
	}
}

func TestEachViolationOfALimitIsReportedOnce(t *testing.T) {
	r := newRun(&Measure{Limits: map[Phase]float64{Calm: 5, Always: 60}})
	for i, step := range []struct {
		phase          Phase
		value, reports int
		healthy        bool
	}{{Calm, 5, 0, true}, {Recovery, 60, 0, false}, {Calm, 6, 1, false}, {Recovery, 0, 1, true}, {"fault", 61, 2, false}} {
		r.play(step.phase, 10, level(step.value))
		if len(r.found) != step.reports || r.HealthyFor() == 10*time.Second != step.healthy {
			t.Fatalf("step %d: got the reports %q, and healthy for %s", i, r.found, r.HealthyFor())
		}
	}
}

func TestPlotOfADayIsSmall(t *testing.T) {
	r := newRun(&Measure{})
	r.play("a <fault>", 3600, level(0))
	r.play(Calm, 23*3600, func(i int) int { return i })
	for _, logarithmic := range []bool{false, true} {
		svg := r.Plot("title", logarithmic, r.measure)
		if err := xml.Unmarshal(svg, new(any)); err != nil || len(svg) > 5000 {
			t.Errorf("the plot has %d bytes: %v", len(svg), err)
		}
	}
}

func TestOnlyAFaultAndItsRecoveryAreShaded(t *testing.T) {
	r := newRun(&Measure{})
	for _, p := range []Phase{"fault", Recovery, Calm, Recovery} {
		r.play(p, 10, level(0))
	}
	r.play(Calm, 1, level(0))
	if svg := string(r.Plot("title", false, r.measure)); !strings.Contains(svg, `height="240"`) {
		t.Errorf("want one shade over half of the 480 pixels: %s", svg)
	}
}
