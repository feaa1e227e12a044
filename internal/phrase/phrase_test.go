package phrase

import (
	"strings"
	"testing"
)

func TestShortenKeepsWholeCharacters(t *testing.T) {
	for text, want := range map[string]string{"abc": "abc", "abcd": "abc…", "abä": "ab…"} {
		if got := Shorten(text, 3); got != want {
			t.Errorf("Shorten(%q, 3) = %q, want %q", text, got, want)
		}
	}
}

func TestMessageKeepsBothEnds(t *testing.T) {
	half := strings.Repeat("ä", 1023)
	if got := Message("a" + strings.Repeat("ä", 10_000) + "z"); got != "a"+half+"…"+half+"z" {
		t.Errorf("got %d bytes: %.20q", len(got), got)
	}
}
