package deviation

import (
	"slices"
	"strings"
	"testing"
)

func TestNamesInATextStaySmall(t *testing.T) {
	if got := withNames(withNames("", []string{"a", "b\n"}), []string{"c", "d"}); got != `["a" "b\n"], ["c" "d"]` {
		t.Errorf("got %s", got)
	}
	text, long := "", slices.Repeat([]string{strings.Repeat("\x7f", 8000)}, 100)
	for range 100 {
		text = withNames(text, long)
	}
	if len(text) <= namesBytesMax || len(text) > 6*namesBytesMax {
		t.Errorf("the text has %d bytes", len(text))
	}
}
