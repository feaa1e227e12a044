package main

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"tidewater/bench/generator"
	"tidewater/bench/plot"
)

// Names of the values that goals and notCompared refer to.
const (
	rate      = "rate"
	brokerCPU = "broker"
	gap       = "longest gap in acks"
	ofDisk    = "of the disk's own rate"
	// How long the disk takes to make 16 KiB durable, measured just before the row.
	diskAlone99  = "disk alone p99"
	diskAlone999 = "disk alone p99.9"
)

// notCompared returns the values for which the table shows no ratio. Most describe the conditions
// of a run.
func notCompared() []string {
	return []string{"generator", othersUsed, withheldByHost, "read from disk", afterwards, diskAlone99, diskAlone999, "lost", "doubled"}
}

// outcomes holds the results of a comparison run.
type outcomes struct {
	all   []*result
	plots []plotLine
	disk  float64 // MB/s in direct writes
}

// plotLine is one line of a plot.
type plotLine struct {
	row     row
	broker  string
	latency *generator.Histogram
}

// goal is a target for one of Tidewater's values in the rows whose names start with row. The bound
// is absolute, or a factor of another contender's value, or a factor of Tidewater's value in
// another row.
type goal struct {
	row, figure string
	of, ofRow   string // the baseline: a contender, or another row of Tidewater
	least       bool   // the bound is a minimum; otherwise a maximum
	factor      float64
	upToDisk    bool    // cap the bound at diskShare of the disk's throughput
	absolute    float64 // instead of a factor
}

// diskShare is the part of the disk's own rate that produce should reach.
const diskShare = 0.8

func goals() []goal {
	return []goal{
		{row: "produce-1-128", figure: rate, of: kafkaShipped, least: true, factor: 1, upToDisk: true},
		{row: "produce-16-128", figure: rate, of: kafkaShipped, least: true, factor: 1, upToDisk: true},
		{row: "produce-1000-128", figure: rate, of: kafkaShipped, least: true, factor: 1, upToDisk: true},
		{row: "produce-1-128", figure: rate, of: kafkaDurable, least: true, factor: 3, upToDisk: true},
		{row: "produce-16-128", figure: rate, of: kafkaDurable, least: true, factor: 3, upToDisk: true},
		{row: "produce-1000-128", figure: rate, of: kafkaDurable, least: true, factor: 3, upToDisk: true},
		{row: "produce-16-128", figure: ofDisk, least: true, absolute: 100 * diskShare},
		{row: "produce-16-128", figure: toDisk, absolute: 1.15},
		{row: "produce-1-16", figure: rate, of: kafkaShipped, least: true, factor: 1},
		{row: "produce-16-16", figure: rate, of: kafkaShipped, least: true, factor: 1},
		{row: "produce-1000-16", figure: rate, of: kafkaShipped, least: true, factor: 1},
		{row: "produce-1-16", figure: rate, of: kafkaDurable, least: true, factor: 5},
		{row: "produce-16-16", figure: rate, of: kafkaDurable, least: true, factor: 5},
		{row: "produce-1000-16", figure: rate, of: kafkaDurable, least: true, factor: 5},
		{row: "produce-1-128", figure: brokerCPU, of: kafkaShipped, factor: 1. / 3},
		{row: "produce-16-128", figure: brokerCPU, of: kafkaShipped, factor: 1. / 2},
		{row: "produce-16-128", figure: brokerCPU, of: kafkaShipped, factor: 1. / 3},
		{row: "produce-1-16", figure: brokerCPU, of: kafkaDurable, factor: 1. / 3},
		{row: "produce-16-16", figure: brokerCPU, of: kafkaDurable, factor: 1. / 3},
		{row: "produce-1000-128", figure: brokerCPU, ofRow: "produce-16-128", factor: 1.3},
		{row: "produce-1000-16", figure: brokerCPU, ofRow: "produce-16-16", factor: 1.3},
		{row: "latency", figure: "p99", of: kafkaShipped, factor: 1},
		{row: "latency", figure: "p99.9", of: kafkaShipped, factor: 1},
		{row: "reader-50-5", figure: "p99", ofRow: "latency-50-5", factor: 2},
		{row: "fetch", figure: rate, of: kafkaShipped, least: true, factor: 1},
		{row: "fetch", figure: brokerCPU, of: kafkaShipped, factor: 1},
		{row: "three-latency", figure: "p99", of: kafkaShipped, factor: 0.2},
		{row: "three-latency", figure: brokerCPU, of: kafkaShipped, factor: 0.2},
		{row: "three-failover", figure: gap, absolute: 1000},
	}
}

// value returns a contender's value in a row, and whether it was measured.
func (o *outcomes) value(row, broker, figure string) (float64, bool) {
	for _, r := range o.all {
		if r.Figure != row || r.Broker != broker {
			continue
		}
		for _, v := range r.Values {
			if v.Name == figure {
				return v.Value, true
			}
		}
	}
	return 0, false
}

// judge describes each goal for a value in a row: its bound, and whether Tidewater met it.
func (o *outcomes) judge(row, figure string) string {
	ours, ok := o.value(row, tidewater, figure)
	if !ok {
		return ""
	}
	var said []string
	for _, g := range goals() {
		if !strings.HasPrefix(row, g.row) || g.figure != figure {
			continue
		}
		bound, than := g.absolute, ""
		if g.factor > 0 {
			ofRow, of := row, g.of
			if g.ofRow != "" {
				ofRow, of = g.ofRow, tidewater
			}
			theirs, ok := o.value(ofRow, of, figure)
			if !ok {
				continue
			}
			bound, than = g.factor*theirs, fmt.Sprintf(" (%.2g of %s)", g.factor, strings.TrimSpace(g.of+g.ofRow))
			if g.upToDisk && diskShare*o.disk < bound {
				bound, than = diskShare*o.disk, fmt.Sprintf(" (%.2g of the disk)", diskShare)
			}
		}
		sign, reached := "at most", ours <= bound
		if g.least {
			sign, reached = "at least", ours >= bound
		}
		word := "**missed**"
		if reached {
			word = "reached"
		}
		said = append(said, fmt.Sprintf("%s %s%s: %s", sign, number(bound), than, word))
	}
	return strings.Join(said, "; ")
}

// close writes the table, the plots and the raw files.
func (v *kafkaComparison) close() error {
	failed := []error{v.results.close(v.found.table()), v.runs.Close()}
	for _, r := range rows() {
		var lines []plot.Line
		for _, p := range v.found.plots {
			if p.row.name != r.name {
				continue
			}
			line := plot.Line{Name: p.broker}
			for _, at := range plot.Percentiles() {
				line.Ms = append(line.Ms, float64(p.latency.Percentile(at))/1000)
			}
			lines = append(lines, line)
		}
		if len(lines) > 0 {
			failed = append(failed, v.results.keep(r.name+".svg", plot.Latency(r.title, lines)))
		}
	}
	return errors.Join(failed...)
}

// table returns a Markdown table with a line for each value of each row. The columns show each
// contender, Tidewater's ratio to the others, and the goals.
func (o *outcomes) table() string {
	var b strings.Builder
	b.WriteString("| row | figure | tidewater | kafka | kafka durable | of kafka | of kafka durable | aim |\n|---|---|---|---|---|---|---|---|\n")
	for _, r := range rows() {
		for i, v := range o.figures(r.name) {
			title := ""
			if i == 0 {
				title = r.title
			}
			fmt.Fprintf(&b, "| %s | %s |", title, strings.TrimSpace(strings.TrimPrefix(v.Name, rate)+" "+v.Unit))
			for _, c := range contenderNames() {
				fmt.Fprintf(&b, " %s |", o.cell(r.name, c, v.Name))
			}
			for _, c := range []string{kafkaShipped, kafkaDurable} {
				fmt.Fprintf(&b, " %s |", o.ratio(r.name, c, v.Name))
			}
			fmt.Fprintf(&b, " %s |\n", o.judge(r.name, v.Name))
		}
	}
	return b.String()
}

// figures returns the names and units of the values that any contender has in a row.
func (o *outcomes) figures(row string) []value {
	var all []value
	for _, r := range o.all {
		if r.Figure != row {
			continue
		}
		for _, v := range r.Values {
			if !slices.ContainsFunc(all, func(have value) bool { return have.Name == v.Name }) {
				all = append(all, v)
			}
		}
	}
	return all
}

func (o *outcomes) cell(row, broker, figure string) string {
	if v, ok := o.value(row, broker, figure); ok {
		return number(v)
	}
	return "–"
}

func (o *outcomes) ratio(row, broker, figure string) string {
	ours, ok := o.value(row, tidewater, figure)
	theirs, there := o.value(row, broker, figure)
	if !ok || !there || theirs == 0 || slices.Contains(notCompared(), figure) {
		return ""
	}
	return times(ours/theirs) + "×"
}

// times formats a ratio with two significant digits.
func times(v float64) string {
	decimals := 0
	for below := 10.0; v < below && decimals < 3; below /= 10 {
		decimals++
	}
	return strconv.FormatFloat(v, 'f', decimals, 64)
}
