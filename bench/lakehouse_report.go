package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// The names of figures of `bench lakehouse`.
const (
	recordRate     = "records"
	cpuPerGB       = "CPU-s per GB"
	cpuPerMillion  = "CPU-s per million records"
	peakMemory     = "peak memory"
	toDisk         = "written to disk"
	toStore        = "sent to the store"
	ackToRow50     = "ack to row p50"
	ackToRow99     = "ack to row p99"
	othersUsed     = "others used"
	withheldByHost = "withheld by the host"
)

// The aims of the main job.
const (
	// p99FactorMax limits the p99 of a table's topic, relative to a topic without a table.
	p99FactorMax = 1.5
	// tieringCPUMax is the CPU-s per GB that tiering may add, keyValueCPUMax what a key_value table
	// may add to that.
	tieringCPUMax, keyValueCPUMax = 1, 2
	// kafkaCPUShareMax is the aim for Tidewater's CPU time, relative to Kafka's with the sink.
	kafkaCPUShareMax = 0.25
)

// lakeReport formats the results of `bench lakehouse`.
type lakeReport struct {
	rows []lakeRow
	runs map[string][]*result // by the name of the row
	// failed rows have no figures, even if some of their runs succeeded.
	failed map[string]bool
}

// values returns a figure of each run of a row, sorted.
func (p lakeReport) values(row, figure string) []float64 {
	if p.failed[row] {
		return nil
	}
	var all []float64
	for _, r := range p.runs[row] {
		for _, v := range r.Values {
			if v.Name == figure {
				all = append(all, v.Value)
			}
		}
	}
	slices.Sort(all)
	return all
}

func (p lakeReport) median(row, figure string) (float64, bool) {
	all := p.values(row, figure)
	if len(all) == 0 {
		return 0, false
	}
	return (all[(len(all)-1)/2] + all[len(all)/2]) / 2, true
}

// cell returns the medians of figures, separated by slashes.
func (p lakeReport) cell(row string, figures ...string) string {
	var parts []string
	for _, figure := range figures {
		v, ok := p.median(row, figure)
		if !ok {
			return "–"
		}
		parts = append(parts, number(v))
	}
	return strings.Join(parts, " / ")
}

// spread returns the lowest and the highest value of a figure, if the row ran more than once.
func (p lakeReport) spread(row, figure string) string {
	all := p.values(row, figure)
	if len(all) < 2 {
		return ""
	}
	return fmt.Sprintf(" (%s to %s)", number(all[0]), number(all[len(all)-1]))
}

// ratio divides a figure of one row by that of another.
func (p lakeReport) ratio(row, other, figure string) (float64, bool) {
	ours, ok := p.median(row, figure)
	theirs, _ := p.median(other, figure)
	if !ok || theirs == 0 {
		return 0, false
	}
	return ours / theirs, true
}

// ratioCells returns the names of two rows and their ratios, or nil if a row has no figures.
func (p lakeReport) ratioCells(row, other string, figures ...string) []string {
	if _, ok := p.ratio(row, other, cpuPerGB); !ok {
		return nil
	}
	cells := []string{row, other}
	for _, figure := range figures {
		cell := "–"
		if v, ok := p.ratio(row, other, figure); ok {
			cell = times(v) + "×"
		}
		cells = append(cells, cell)
	}
	return cells
}

func (p lakeReport) tables() string {
	return p.figures() + p.againstPlain() + p.againstTiered() + p.againstKafka()
}

func (p lakeReport) figures() string {
	var lines [][]string
	for _, r := range p.rows {
		row := r.name()
		runs := strconv.Itoa(len(p.runs[row]))
		if p.failed[row] {
			runs = "**failed**"
		}
		lines = append(lines, []string{row, runs, p.cell(row, rate), p.cell(row, recordRate),
			p.cell(row, "p50"), p.cell(row, "p99") + p.spread(row, "p99"), p.cell(row, "p99.9"),
			p.cell(row, cpuPerGB) + p.spread(row, cpuPerGB), p.cell(row, cpuPerMillion), p.cell(row, peakMemory),
			p.cell(row, toDisk), p.cell(row, toStore), p.cell(row, ackToRow50, ackToRow99), p.cell(row, othersUsed, withheldByHost)})
	}
	return markdownTable("Figures (medians; lowest and highest run in parentheses)", lines,
		"row", "runs", "MB/s", "records/s", "p50 ms", "p99 ms", "p99.9 ms", cpuPerGB, cpuPerMillion, "peak memory MB",
		"to disk per byte", "to store per byte", "ack to row p50 / p99 s", "cores: others used / host withheld")
}

func (p lakeReport) againstPlain() string {
	var lines [][]string
	for _, r := range p.rows {
		cells := p.ratioCells(r.name(), r.plainName(), "p50", "p99", "p99.9", cpuPerMillion, peakMemory)
		if cells == nil {
			continue
		}
		var aims []string
		if v, ok := p.ratio(r.name(), r.plainName(), "p99"); ok && r.job.mode != "" {
			aims = append(aims, verdict("p99 ratio", v, p99FactorMax))
		}
		switch r.job.name {
		case "tiered":
			aims = append(aims, p.addedCPU(r.name(), r.plainName(), tieringCPUMax)...)
		case "key_value":
			aims = append(aims, p.addedCPU(r.name(), r.nameFor("tiered"), keyValueCPUMax)...)
		}
		lines = append(lines, append(cells, strings.Join(aims, "; ")))
	}
	return markdownTable("Relative to a plain topic", lines, "row", "relative to", "p50", "p99", "p99.9", "CPU per record", peakMemory, "aims")
}

// againstTiered shows what a table alone adds.
func (p lakeReport) againstTiered() string {
	var lines [][]string
	for _, r := range p.rows {
		tiered := r.nameFor(strings.Replace(r.job.plain, "plain", "tiered", 1))
		if cells := p.ratioCells(r.name(), tiered, "p50", "p99", "p99.9", cpuPerMillion, peakMemory); cells != nil && r.job.mode != "" {
			factor, _ := p.ratio(r.name(), tiered, "p99")
			lines = append(lines, append(cells, verdict("p99 ratio", factor, p99FactorMax)))
		}
	}
	return markdownTable("Relative to a tiered topic", lines, "row", "relative to", "p50", "p99", "p99.9", "CPU per record", peakMemory, "aim")
}

func (p lakeReport) againstKafka() string {
	var lines [][]string
	for _, r := range p.rows {
		kafka := r.nameFor(kafkaJobPrefix + r.job.name)
		if cells := p.ratioCells(r.name(), kafka, "p50", "p99", "p99.9", cpuPerMillion, peakMemory, toDisk, toStore, ackToRow50, ackToRow99); cells != nil {
			share, _ := p.ratio(r.name(), kafka, cpuPerMillion)
			lines = append(lines, append(cells, verdict("CPU ratio", share, kafkaCPUShareMax)))
		}
	}
	return markdownTable("Relative to Kafka with the Iceberg sink", lines,
		"row", "relative to", "p50", "p99", "p99.9", "CPU per record", peakMemory, toDisk, toStore, ackToRow50, ackToRow99, "aim")
}

// addedCPU judges the CPU time that a row needs in addition to another. It returns nothing if the
// other row has no figures.
func (p lakeReport) addedCPU(row, other string, limit float64) []string {
	ours, _ := p.median(row, cpuPerGB)
	theirs, ok := p.median(other, cpuPerGB)
	if !ok {
		return nil
	}
	return []string{verdict(cpuPerGB+" above "+other, ours-theirs, limit)}
}

func verdict(what string, v, limit float64) string {
	word := "reached"
	if v > limit {
		word = "**missed**"
	}
	return fmt.Sprintf("%s is %s, at most %g: %s", what, number(v), limit, word)
}

// markdownTable returns a table below a heading, or nothing if there are no lines.
func markdownTable(heading string, lines [][]string, columns ...string) string {
	if len(lines) == 0 {
		return ""
	}
	var b strings.Builder
	fmt.Fprintf(&b, "### %s\n\n| %s |\n|%s\n", heading, strings.Join(columns, " | "), strings.Repeat("---|", len(columns)))
	for _, cells := range lines {
		fmt.Fprintf(&b, "| %s |\n", strings.Join(cells, " | "))
	}
	return b.String() + "\n"
}
