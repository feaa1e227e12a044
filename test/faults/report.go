package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

// gapAfter is how long after a fault is healed a gap is still attributed to that fault.
const gapAfter = 2 * time.Second

// gapMin is the shortest time without an ack that the report shows.
const gapMin = 250 * time.Millisecond

// gaps collects the periods in which a partition acked nothing although records were waiting.
type gaps struct {
	now   func() time.Time
	begin time.Time
	mu    sync.Mutex
	all   []gap
	rate  []int // acks in each second since begin
}

type gap struct {
	End    time.Time     `json:"end"`
	Length time.Duration `json:"length_ns"`
}

// add counts an ack. length is the time since the partition's previous ack.
func (g *gaps) add(length time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := g.now()
	for second := int(now.Sub(g.begin) / time.Second); len(g.rate) <= second; {
		g.rate = append(g.rate, 0)
	}
	g.rate[len(g.rate)-1]++
	if length >= gapMin {
		g.all = append(g.all, gap{End: now, Length: length})
	}
}

// longest returns the length of the longest gap that overlaps the given interval.
func (g *gaps) longest(from, to time.Time) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	var out time.Duration
	for _, x := range g.all {
		if x.End.After(from) && x.End.Add(-x.Length).Before(to) {
			out = max(out, x.Length)
		}
	}
	return out
}

// result is the outcome of a run, as stored in result.json.
type result struct {
	Nodes  int             `json:"nodes"`
	Seed   uint64          `json:"seed"`
	Begin  time.Time       `json:"begin"`
	Took   time.Duration   `json:"took_ns"`
	Acked  int64           `json:"acked"`
	Polled int64           `json:"polled"`
	Counts map[anomaly]int `json:"anomalies"`
	Found  []anomalyEvent  `json:"found"`
	Events []event         `json:"events"`
	// Cannot holds the reason for each fault that the machine could not inject.
	Cannot map[string]string `json:"left_out"`
	Gaps   []gap             `json:"gaps"`
	Rate   []int             `json:"acks_per_second"`
	Told   map[string]int    `json:"client_errors"`
	// Said holds one summary sentence per workload.
	Said    []string `json:"said"`
	Repairs repairs  `json:"repairs"`
}

func (r *result) anomalies() int {
	n := 0
	for _, c := range r.Counts {
		n += c
	}
	return n
}

// kinds returns the anomalies that every run looks for, and the further ones that this run has.
func (r *result) kinds() []anomaly {
	further := slices.DeleteFunc(slices.Sorted(maps.Keys(r.Counts)), func(a anomaly) bool { return slices.Contains(anomalies, a) })
	return slices.Concat(anomalies, further)
}

// write writes result.json, report.md and report.html to dir.
func (r *result) write(dir string, g *gaps) error {
	raw, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return fmt.Errorf("encode result: %w", err)
	}
	if err := os.WriteFile(filepath.Join(dir, "result.json"), raw, 0o644); err != nil {
		return fmt.Errorf("write result: %w", err)
	}
	if err := os.WriteFile(filepath.Join(dir, "report.md"), []byte(r.page(g)), 0o644); err != nil {
		return fmt.Errorf("write report: %w", err)
	}
	page, err := r.html(g)
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, "report.html"), page, 0o644); err != nil {
		return fmt.Errorf("write report: %w", err)
	}
	return nil
}

// page returns the report as Markdown.
func (r *result) page(g *gaps) string {
	var b strings.Builder
	line := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	line("# %d brokers, %s of faults, seed %d\n", r.Nodes, r.Took.Round(time.Second), r.Seed)
	line("%d records acked, %d polled, %d faults, **%d anomalies**. %s\n", r.Acked, r.Polled, len(r.Events), r.anomalies(), strings.Join(r.Said, " "))
	line("%s\n", r.Repairs)
	line("| anomaly | seen |\n|---|---:|")
	for _, a := range anomalies {
		line("| %s | %d |", a, r.Counts[a])
	}
	line("\n| fault | times | longest time without an ack on a partition, in the fault and two seconds after |\n|---|---:|---:|")
	longest, times := map[string]time.Duration{}, map[string]int{}
	for _, e := range r.Events {
		times[e.Fault]++
		longest[e.Fault] = max(longest[e.Fault], g.longest(e.Begin, e.Heal.Add(gapAfter)))
	}
	for _, name := range slices.Sorted(maps.Keys(times)) {
		line("| %s | %d | %s |", name, times[name], orUnder(longest[name]))
	}
	for _, name := range slices.Sorted(maps.Keys(r.Cannot)) {
		line("| %s | left out | %s |", name, r.Cannot[name])
	}
	if len(r.Found) > 0 {
		line("\n## Anomalies\n")
		for _, f := range r.Found {
			line("- %s", f)
		}
	}
	line("\n## Faults\n")
	for _, e := range r.Events {
		line("- %s for %s: %s %s", e.Begin.Format("15:04:05.000"), e.Heal.Sub(e.Begin).Round(100*time.Millisecond), e.What, e.Error)
	}
	line("\n## Client errors\n")
	for _, text := range slices.Sorted(maps.Keys(r.Told)) {
		line("- %s: %d", text, r.Told[text])
	}
	return b.String()
}

func orUnder(d time.Duration) string {
	if d < gapMin {
		return "under " + gapMin.String()
	}
	return d.Round(10 * time.Millisecond).String()
}
