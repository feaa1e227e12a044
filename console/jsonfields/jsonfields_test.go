package jsonfields

import (
	"strings"
	"testing"
)

func TestFieldsArePickedExactly(t *testing.T) {
	paths, err := ParsePaths("id, a.b,, absent")
	for value, want := range map[string]string{
		`{"a": {"id": 1, "b": "x"}, "id": 1234567890123456789}`: `1234567890123456789|"x"|`,
		`{"a.b": null, "a": 5}`:                                 "|null|",
		`[{"id": 1}]`:                                           "||",
		`{"id": "cut`:                                           "||",
		"text":                                                  "||",
	} {
		if got := strings.Join(Pick(value, paths), "|"); got != want || err != nil {
			t.Errorf("%s: got %s, %v; want %s", value, got, err, want)
		}
	}
	for _, text := range []string{strings.Repeat("a,", pathsMax+1), strings.Repeat("a.", depthMax) + "a"} {
		if _, err := ParsePaths(text); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}
