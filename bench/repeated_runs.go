package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// The builds that take turns.
const thisBuild, earlierBuild = "now", "before"

// repeatedRuns repeats another command of bench and reports medians. A shared machine changes from
// minute to minute, so one run of each contender cannot tell them apart.
type repeatedRuns struct {
	command []string // arguments of bench, without -binary and -out
	order   []metricKey
	runs    map[metricKey]map[string][]float64 // by build
}

// metricKey names one number of a result.
type metricKey struct{ figure, of, broker, name, unit string }

// turnsCommand implements `bench turns [flags] -- COMMAND`.
func turnsCommand(ctx context.Context, args []string) error {
	f := flag.NewFlagSet("bench turns", flag.ContinueOnError)
	binary := f.String("binary", "bin/tidewater", "the tidewater binary")
	before := f.String("before", "", "an earlier tidewater binary that takes turns with it; empty runs only the first")
	runs := f.Int("runs", 3, "runs of each binary")
	out := f.String("out", filepath.Join("bench", "results", time.Now().UTC().Format("2006-01-02")+"-turns"), "directory for the results")
	if err := f.Parse(args); err != nil {
		return err
	}
	if f.NArg() == 0 || *runs < 1 {
		return errors.New("want at least one run, and the command to repeat: bench turns -- kafka -only produce-16-128")
	}
	t := &repeatedRuns{command: f.Args(), runs: map[metricKey]map[string][]float64{}}
	builds := [][2]string{{thisBuild, *binary}}
	if *before != "" {
		builds = append(builds, [2]string{earlierBuild, *before})
	}
	for run := 1; run <= *runs; run++ {
		for _, b := range builds {
			if err := t.run(ctx, b[0], b[1], filepath.Join(*out, fmt.Sprintf("%s-%d", b[0], run))); err != nil {
				return fmt.Errorf("run %d of %s: %w", run, b[1], err)
			}
		}
		slices.Reverse(builds) // neither build always comes first
	}
	table := fmt.Sprintf("Medians of %d runs of: go run ./bench %s\n\n%s", *runs, strings.Join(t.command, " "), t.table())
	fmt.Print("\n" + table)
	return os.WriteFile(filepath.Join(*out, "table.md"), []byte(table), 0o644)
}

// run runs the command once, and adds its results.
func (t *repeatedRuns) run(ctx context.Context, build, binary, out string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, self, slices.Concat(t.command, []string{"-binary", binary, "-out", out})...)
	cmd.Stdout, cmd.Stderr = os.Stderr, os.Stderr                         // progress; only the medians go to standard output
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // it then stops its brokers
	if err := cmd.Run(); err != nil {
		return err
	}
	lines, err := os.ReadFile(filepath.Join(out, "results.jsonl"))
	if err != nil {
		return err
	}
	for line := range strings.Lines(string(lines)) {
		var r result
		if err := json.Unmarshal([]byte(line), &r); err != nil {
			return err
		}
		t.add(build, &r)
	}
	return nil
}

func (t *repeatedRuns) add(build string, r *result) {
	for _, v := range r.Values {
		m := metricKey{r.Figure, r.Case, r.Broker, v.Name, v.Unit}
		if t.runs[m] == nil {
			t.order, t.runs[m] = append(t.order, m), map[string][]float64{}
		}
		t.runs[m][build] = append(t.runs[m][build], v.Value)
	}
}

// table returns a Markdown table with the median and all runs of each number. A time is worse if
// its median is above all runs of the earlier build.
func (t *repeatedRuns) table() string {
	var b strings.Builder
	b.WriteString("| figure | case | value | median (runs) | before | |\n|---|---|---|---|---|---|\n")
	for _, m := range t.order {
		now, before := t.runs[m][thisBuild], t.runs[m][earlierBuild]
		verdict := ""
		if isTime := m.unit == "ms" || m.unit == "s"; isTime && len(now) > 0 && len(before) > 0 && !slices.Contains(notCompared(), m.name) {
			if verdict = "not worse"; middle(now) > slices.Max(before) {
				verdict = "**worse**"
			}
		}
		fmt.Fprintf(&b, "| %s | %s | %s | %s | %s | %s |\n", m.figure, strings.TrimSuffix(m.of+", "+m.broker, ", "),
			strings.TrimSpace(m.name+" "+m.unit), describeRuns(now), describeRuns(before), verdict)
	}
	return b.String()
}

// middle returns the median of at least one run.
func middle(runs []float64) float64 {
	sorted := slices.Sorted(slices.Values(runs))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

func describeRuns(runs []float64) string {
	if len(runs) == 0 {
		return "–"
	}
	each := make([]string, len(runs))
	for i, v := range runs {
		each[i] = number(v)
	}
	return fmt.Sprintf("%s (%s)", number(middle(runs)), strings.Join(each, ", "))
}
