package main

import (
	"reflect"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// Values that YAML could take for something else come back unchanged.
func TestYAMLKeepsValues(t *testing.T) {
	want := map[string]any{
		"offset": 1<<62 + 1, "none": nil, "empty": []any{}, "<<": map[string]any{"ratio": 0.5, "up": true},
		"texts": []any{"", "no", "1", "12:30", "null", "a: b", "a\n---\nb", "\x00\x7f\u0085 😀", " a ", "orders"},
	}
	var out strings.Builder
	for range 2 {
		if err := newEncoder(&out, "yaml").Encode(want); err != nil {
			t.Fatal(err)
		}
	}
	d := yaml.NewDecoder(strings.NewReader(out.String()))
	for range 2 {
		var got map[string]any
		if err := d.Decode(&got); err != nil || !reflect.DeepEqual(got, want) || !strings.Contains(out.String(), `"no"`) {
			t.Fatalf("%v, %v from\n%s", got, err, &out)
		}
	}
	if got := must(t, "", "version", "--format", "yaml"); !strings.HasPrefix(got, "---\ngo: ") {
		t.Errorf("version prints %q", got)
	}
}
