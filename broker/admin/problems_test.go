package admin

import (
	"slices"
	"strings"
	"testing"

	"tidewater/internal/observe/problem"
)

// Shows that a broker with very many or very long problems sends an answer of bounded size.
func TestProblemsAreBounded(t *testing.T) {
	many := slices.Repeat([]problem.Problem{{Cause: strings.Repeat("ä", problemTextMax), Remedy: "none"}}, 1000)
	got := (&Problems{Node: 7}).bounded(ProblemTable, many)
	if len(got) != problemsMax+1 || !strings.Contains(got[problemsMax].Cause, "980 more") {
		t.Fatalf("%d problems", len(got))
	}
	if p := got[0]; p.Broker != 7 || p.Kind != ProblemTable || len(p.Cause) > problemTextMax+4 || !strings.HasSuffix(p.Cause, "ä…") {
		t.Errorf("%+v", p)
	}
}
