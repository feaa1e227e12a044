package main

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"tidewater/test/faults/timeline"
)

// soakPlots are the plots of the report. The lines of a second measure have a star.
var soakPlots = []struct {
	file, title string
	measures    []*timeline.Measure
}{
	{"latency", "Latency of acks with a linger of 5 ms, in ms; * the slowest 1%", []*timeline.Measure{latencyMedian, latencyTail}},
	{"loss-window", "Age of the oldest ack that the bucket lacks, in seconds", []*timeline.Measure{lossWindow}},
	{"memory", "Memory with child processes, in MiB; * live heap without caches", []*timeline.Measure{resident, otherHeap}},
	{"goroutines", "Goroutines", []*timeline.Measure{goroutines}},
	{"open-files", "Open files and connections; * without segments", []*timeline.Measure{openFiles, otherFiles}},
	{"disk", "Used disk space, in MiB; * without records, cache and journal", []*timeline.Measure{diskUsed, otherDisk}},
	{"objects", "Objects in the bucket", []*timeline.Measure{objects}},
	{"requests", "Requests to the store per second", []*timeline.Measure{requests}},
}

// writePlots writes the plots and the samples of the run so far.
func (s *soak) writePlots() error {
	err := os.WriteFile(filepath.Join(s.cluster.dir, "samples.tsv"), s.line.Samples(), 0o644)
	for _, p := range soakPlots {
		logarithmic := p.measures[0] == latencyMedian || p.measures[0] == lossWindow
		err = errors.Join(err, os.WriteFile(filepath.Join(s.cluster.dir, p.file+".svg"), s.line.Plot(p.title, logarithmic, p.measures...), 0o644))
	}
	return err
}

func mean(values []float64) (sum float64) {
	for _, v := range values {
		sum += v / float64(len(values))
	}
	return sum
}

// checkWholeRun makes the checks that need all samples.
func (s *soak) checkWholeRun() {
	s.line.Add(usualLoss, "cluster", timeline.Quantile(s.line.Values(lossWindow, calm), 0.5))
	for _, m := range measures {
		// A metric that has a new name reads as 0.
		if values := s.line.Values(m, always); len(values) == 0 || m.Noise > 0 && slices.Max(values) <= 0 {
			s.report(unchecked, "there is no value of %q", m.Name)
		}
	}
	for _, p := range s.probes {
		if s.say("The probe %q had %d results.", p.name, p.passed.Load()); p.passed.Load() == 0 {
			s.report(unchecked, "the probe %q has never had a result", p.name)
		}
	}
}

// writeReport writes report.md and its plots. took is the time up to the loss of all brokers.
func (s *soak) writeReport(took time.Duration) (*result, error) {
	s.checkWholeRun()
	load := fmt.Sprintf("In calm phases, all processes of the soak used %.2f of %d cores, and %.2f cores were idle.",
		mean(s.line.Values(ownCores, calm)), runtime.NumCPU(), mean(s.line.Values(idleCores, calm)))
	r := &result{Acked: s.acked.Load(), Polled: s.polled.Load(), Events: s.nemesis.events, Said: []string{load}}
	r.Counts, r.Found = s.anomalies()
	var b strings.Builder
	line := func(format string, args ...any) { b.WriteString(wrap(fmt.Sprintf(format, args...)) + "\n") }
	line("# Soak of %s at commit %s\n", took.Round(time.Second), s.options.commit)
	line("**%d violations.** The run began on %s with seed %d, %d partitions and %d tables. It had %d faults, and %d acked records of %.0f MiB. %s\n",
		r.anomalies(), s.begin.UTC().Format("2006-01-02 at 15:04 MST"), s.options.seed, soakPartitions, len(s.tableNames), len(r.Events), r.Acked,
		s.traffic.ackedMiB(), load)
	for _, f := range r.Found {
		line("- %s", f)
	}
	for _, p := range soakPlots {
		line("\n![%s](%s.svg)", p.title, p.file)
	}
	line("\n## Measures\n\n| measure | calm: median | calm: highest | highest | limits, and the highest value under each |\n|---|---:|---:|---:|---|")
	for _, m := range measures {
		quantile := func(p timeline.Phase, q float64) string {
			if values := s.line.Values(m, p); len(values) > 0 {
				return strings.TrimSuffix(fmt.Sprintf("%.1f", timeline.Quantile(values, q)), ".0")
			}
			return ""
		}
		var rules []string
		for _, p := range slices.Sorted(maps.Keys(m.Limits)) {
			rules = append(rules, fmt.Sprintf("%s: %s of %.0f", p, quantile(p, 1), m.Limits[p]))
		}
		if m.Noise > 0 {
			rules = append(rules, fmt.Sprintf("no growth beyond a noise of %g", m.Noise))
		}
		fmt.Fprintf(&b, "| %s | %s | %s | %s | %s |\n", m.Name, quantile(calm, 0.5), quantile(calm, 1), quantile(always, 1), strings.Join(rules, "; "))
	}
	line("\n## Audits\n")
	for _, said := range s.said {
		line("- %s", said)
	}
	line("\n## Faults\n")
	for _, e := range r.Events {
		line("- At %s, for %s: %s", e.Begin.Sub(s.begin).Round(time.Second), e.Heal.Sub(e.Begin).Round(time.Second), e.What)
	}
	for _, name := range slices.Sorted(maps.Keys(s.cluster.cannot)) {
		line("- Left out: %s: %s", name, s.cluster.cannot[name])
	}
	return r, errors.Join(s.writePlots(), os.WriteFile(filepath.Join(s.cluster.dir, "report.md"), []byte(b.String()), 0o644))
}

// wrap breaks a paragraph at the width of the tree's pages, where reports are kept.
func wrap(text string) string {
	const columnsMax = 130
	if len(text) <= columnsMax || text[0] == '\n' {
		return text
	}
	if i := strings.LastIndexByte(text[:columnsMax], ' '); i > 0 {
		return text[:i] + "\n" + wrap(text[i+1:])
	}
	return text
}
