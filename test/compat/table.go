package main

import (
	"fmt"
	"io"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"text/tabwriter"
)

// results are the tests of a suite by name, subtests too, with PASS, FAIL or
// SKIP; nil if the suite was not run.
type results map[string]string

var resultLine = regexp.MustCompile(`(?m)^\s*--- (PASS|FAIL|SKIP): (\S+)`)

func readResults(log string) (results, error) {
	text, err := os.ReadFile(log)
	if err != nil {
		return nil, err
	}
	out := results{}
	for _, m := range resultLine.FindAllSubmatch(text, -1) {
		out[string(m[2])] = string(m[1])
	}
	if len(out) == 0 {
		return nil, fmt.Errorf("the suite ran no test; its log is %s", log)
	}
	return out, nil
}

func (r results) counts() string {
	if r == nil {
		return "-"
	}
	n := map[string]int{}
	for _, word := range r {
		n[word]++
	}
	return fmt.Sprintf("%d passed, %d failed, %d skipped", n["PASS"], n["FAIL"], n["SKIP"])
}

type row struct {
	suite   string
	known   []string  // see suite.known
	results []results // of each contender
}

// failed returns the tests that have failed on any broker, sorted, without their subtests.
func (r *row) failed() []string {
	tests := map[string]bool{}
	for _, one := range r.results {
		for name, word := range one {
			if test, _, _ := strings.Cut(name, "/"); word == "FAIL" {
				tests[test] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(tests))
}

type table struct {
	kinds []clusterKind
	rows  []row
}

func (t *table) print(w io.Writer) {
	out := tabwriter.NewWriter(w, 0, 8, 2, ' ', 0)
	fmt.Fprint(out, "suite")
	for _, k := range t.kinds {
		fmt.Fprint(out, "\t", k.name)
	}
	for _, r := range t.rows {
		fmt.Fprint(out, "\n", r.suite)
		for _, one := range r.results {
			fmt.Fprint(out, "\t", one.counts())
		}
	}
	fmt.Fprintln(out)
	out.Flush()
}

// differences names each test that the reference passes and another broker that
// ran the suite does not, and counts them.
func (t *table) differences(w io.Writer) int {
	ref := slices.IndexFunc(t.kinds, func(k clusterKind) bool { return k.name == reference })
	if ref < 0 {
		return 0
	}
	n := 0
	for _, r := range t.rows {
		for _, test := range slices.Sorted(maps.Keys(r.results[ref])) {
			for i, k := range t.kinds {
				if r.results[ref][test] != "PASS" || r.results[i] == nil || r.results[i][test] == "PASS" || slices.Contains(r.known, test) {
					continue
				}
				word := r.results[i][test]
				if word == "" {
					word = "not run"
				}
				fmt.Fprintf(w, "%s: %s on %s: %s\n", r.suite, test, k.name, word)
				n++
			}
		}
	}
	return n
}
