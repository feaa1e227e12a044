package forms

import (
	"slices"
	"strings"
	"testing"
)

func TestPairs(t *testing.T) {
	if got, err := Pairs("a=1\n\nb= x=y"); err != nil || !slices.Equal(got, [][2]string{{"a", "1"}, {"b", " x=y"}}) {
		t.Errorf("got %q, %v", got, err)
	}
	for field, want := range map[string]string{"a=1\nb": `"b" has no value`, strings.Repeat("a=\n", ItemsMax+1): "more than 1000 lines"} {
		if _, err := Pairs(field); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}
