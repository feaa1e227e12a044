package main

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"tidewater/test/e2e/docs/docpage"
)

func TestEveryCommandIsRunOrMarked(t *testing.T) {
	if _, err := readPlans(os.DirFS("../../..")); err != nil {
		t.Error(err)
	}
}

// Shows that pages and marks name only targets that the Makefile has.
func TestDocumentedMakeTargetsExist(t *testing.T) {
	plans, _ := readPlans(os.DirFS("../../..")) // TestEveryCommandIsRunOrMarked reports the error
	makefile, err := readMakefiles(os.DirFS("../../.."))
	if err != nil {
		t.Fatal(err)
	}
	target := regexp.MustCompile(`^[a-z][a-z0-9-]*$`)
	check := func(p *plan, line int, word string) {
		if target.MatchString(word) && !strings.Contains(string(makefile), "\n"+word+":") {
			t.Errorf("%s:%d: the Makefile has no target %s", p.page.Path, line, word)
		}
	}
	for _, p := range plans {
		for _, call := range p.page.Calls("make") {
			for _, word := range call.Arguments {
				check(p, call.Line, word)
			}
		}
		for _, left := range p.left {
			check(p, left.line, left.mark.Target)
		}
	}
}

func TestBreaksOfTheRulesAreFound(t *testing.T) {
	for _, c := range []struct{ page, scenario, want string }{
		{"~\nls\n~", "", "needs commands and the language"},
		{"~console\nls\n~", "", "needs commands and the language"},
		{"~text\n$ ls\n~", "", "has commands"},
		{"~python\nprint(1)\n~", "", "no test runs this program"},
		{"~python\nprint(1)\n~\n\n<!-- Not run by the tests:  -->", "", "no test runs this program"},
		{"~sh\nls\n~", "block 'import'", "has no block"},
		{"~sh\nls a\nls b\n~", "#: before ls", "2 fit"},
		{"~sh\nls\n~", "#: after cat", "0 fit"},
		{"~sh\nls\n~", "#: skip ls", "unknown directive"},
	} {
		page, err := docpage.Parse("p.md", strings.ReplaceAll(c.page, "~", "```"))
		if err == nil {
			_, err = newPlan(page, c.scenario, &sources{})
		}
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("page %q with scenario %q: got %v, want %q", c.page, c.scenario, err, c.want)
		}
	}
}

func TestShownLinesMatchOnlyWhatTheyStandFor(t *testing.T) {
	for _, c := range []struct {
		shown, printed string
		varies, want   bool
	}{
		{"2 records acked", "2   records acked", false, true},
		{"2 records acked", "3 records acked", false, false},
		{"2 records acked", "3 records acked", true, true},
		{"2 records acked", "3 records lost", true, false},
		{"ready", "not ready", true, false},
		{"moved 52 KiB in 1.1 s", "moved 3 MiB in 900 ms", true, true},
		{"orders 9cOkFRVAQ4uE1jmzctkR2A", "orders -7-fvRx5Q3-Br8KBjsVQjA", false, true},
		{"tidewater_problems_xyz", "tidewater_problems_abc", true, false},
		{"at 2026-12-24T11:03:54.33Z", "at 2027-01-01T00:00:00Z", false, true},
		{"failed: ... refused", "failed: dial: connection refused", false, true},
		{"failed: ... refused", "failed: dial: timeout", false, false},
	} {
		s := &step{Command: docpage.Command{Output: []string{c.shown}}, varies: c.varies}
		if got := len(missingLines(s, nil, "first\n"+c.printed+"\n")) == 0; got != c.want {
			t.Errorf("%q matches %q: %v, want %v", c.shown, c.printed, got, c.want)
		}
	}
}
