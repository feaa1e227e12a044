package phrase

import "testing"

func TestShortenKeepsWholeCharacters(t *testing.T) {
	for text, want := range map[string]string{"abc": "abc", "abcd": "abc…", "abä": "ab…"} {
		if got := Shorten(text, 3); got != want {
			t.Errorf("Shorten(%q, 3) = %q, want %q", text, got, want)
		}
	}
}
