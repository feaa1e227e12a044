package main

import (
	"strings"
	"testing"
)

func TestRepeatedRowsTakeTurns(t *testing.T) {
	chosen, err := chooseLakeRows("plain-10,key_value-10-disk,json-10-memory")
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, r := range inTurns(chosen, 3) {
		names = append(names, r.name())
	}
	const turn = "plain-10 key_value-10-disk"
	if got, want := strings.Join(names, " "), turn+" "+turn+" json-10-memory "+turn; got != want {
		t.Errorf("order is %s, want %s", got, want)
	}
}

func TestReportComparesMediansAndHidesFailedRows(t *testing.T) {
	chosen, err := chooseLakeRows("plain-10,key_value-10")
	if err != nil {
		t.Fatal(err)
	}
	p := lakeReport{rows: chosen, runs: map[string][]*result{}, failed: map[string]bool{"key_value-10-memory": true}}
	for row, p99s := range map[string][]float64{"plain-10": {10, 900, 8}, "key_value-10-disk": {20, 1, 30}, "key_value-10-memory": {777}} {
		for _, v := range p99s {
			p.runs[row] = append(p.runs[row], newResult(row, "run").add("p99", "ms", v).add(cpuPerGB, "", 1))
		}
	}
	got := p.tables()
	if !strings.Contains(got, "10 (8 to 900)") || !strings.Contains(got, "p99 ratio is 2, at most 1.5: **missed**") {
		t.Errorf("the report lacks the median or the ratio:\n%s", got)
	}
	if strings.Contains(got, "777") || !strings.Contains(got, "| key_value-10-memory | **failed** |") {
		t.Errorf("the report does not hide the figures of the failed row:\n%s", got)
	}
}
