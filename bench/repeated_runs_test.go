package main

import (
	"strings"
	"testing"
)

// A time is worse only if its median is above every run of the earlier build.
func TestWorseMeansAboveAllEarlierRuns(t *testing.T) {
	for want, now := range map[string][]float64{"| not worse |": {1, 5, 90}, "| **worse** |": {1, 6, 7}} {
		turns := &repeatedRuns{runs: map[metricKey]map[string][]float64{}}
		for i, before := range []float64{2, 5, 3} {
			turns.add(thisBuild, newResult("latency", "case").add("p99", "ms", now[i]))
			turns.add(earlierBuild, newResult("latency", "case").add("p99", "ms", before))
		}
		if got := turns.table(); !strings.Contains(got, "| 3 (2, 5, 3) "+want) {
			t.Errorf("runs %v: want %s in\n%s", now, want, got)
		}
	}
}
