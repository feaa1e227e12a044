package textdiff

import (
	"strings"
	"testing"
)

func TestDiffMarksOnlyWhatChanged(t *testing.T) {
	for _, c := range [][3]string{
		{"a b c", "a b c", "a b c"},
		{"a b c d e", "a x c e f", "a -b +x c -d e +f"},
		{"", "a", "+a"},
		{"a a", "a", "a -a"},
	} {
		var got []string
		for _, line := range Compare(strings.Fields(c[0]), strings.Fields(c[1])) {
			got = append(got, line.Change+line.Text)
		}
		if strings.Join(got, " ") != c[2] {
			t.Errorf("from %q to %q: %q, want %q", c[0], c[1], got, c[2])
		}
	}
}

func TestSplitIsBoundedAndLosesNothing(t *testing.T) {
	text := strings.Repeat("a\n", 3*LinesMax) + "a"
	if lines := Split(text); len(lines) != LinesMax+1 || strings.Join(lines, "\n") != text {
		t.Errorf("%d lines, or another text", len(lines))
	}
}

func TestIndentationDoesNotMultiplyAText(t *testing.T) {
	nested := func(depth int) string {
		return strings.Repeat("[", depth) + strings.Repeat("0,", 30_000) + "0" + strings.Repeat("]", depth)
	}
	for text, want := range map[string]int{nested(50): 1, `[1e999,"\"",` + nested(290) + "]": 1, `["` + nested(50) + `"]`: 3} {
		if got := len(Split(text)); got != want {
			t.Errorf("%.20s: %d lines, want %d", text, got, want)
		}
	}
}
