package jsonschema

import (
	"errors"
	"math/rand/v2"
	"strings"
	"testing"

	compiled "github.com/santhosh-tekuri/jsonschema/v6"
)

// A Validator changes the compiled schema to count its steps. That changes no result.
func TestValidatorAgreesWithTheLibrary(t *testing.T) {
	g := generator{rand.New(rand.NewPCG(3, 4))}
	results := map[bool]int{}
	for range 200 {
		text := g.text(t, withDefinitions(g.typed("object", 2), g.typed("array", 2), g.schema(3)))
		plain := parse(t, text).(*schema).root
		bounded, err := NewValidator(text, nil)
		if err != nil {
			t.Fatal(err)
		}
		for range 20 {
			value := g.text(t, g.document(3))
			doc, err := compiled.UnmarshalJSON(strings.NewReader(value))
			if err != nil {
				t.Fatal(err)
			}
			fits := plain.Validate(doc) == nil
			if err := bounded.Validate(t.Context(), []byte(value)); fits != (err == nil) {
				t.Fatalf("%s\nagainst %s\nfits: %v, but got %v", value, text, fits, err)
			}
			results[fits]++
		}
	}
	if results[true] < 100 || results[false] < 100 {
		t.Errorf("the test shows little: %v", results)
	}
}

// Each keyword that can leave an error counts a step, and keeps its meaning.
func TestEveryFailureCountsAStep(t *testing.T) {
	const newest = `{"$schema": "https://json-schema.org/draft/2020-12/schema", `
	object := "{" + list(500, `"N": 0`) + "}"
	for i, c := range []struct {
		text, value string
		want        error
	}{
		{`{"propertyNames": {"anyOf": [` + list(500, "false") + `]}}`, object, ErrWork},
		{`{"items": {"anyOf": [` + list(500, `{"type": "null"}`) + `]}}`, "[" + list(200, "0") + "]", ErrWork},
		{`{"definitions": {"d": {"dependencies": {` + list(500, `"N": ["x"]`) + `}}}, "anyOf": [` + list(500, `{"$ref": "#/definitions/d"}`) + `]}`,
			object, ErrWork},
		{newest + `"$dynamicAnchor": "a", "maxLength": 1, "propertyNames": {"$dynamicRef": "#a"}}`, `{"ab": 1}`, ErrMisfit},
		{`{"format": "json-pointer"}`, `"` + strings.Repeat("/", formatBytesMax+1) + `"`, ErrWork},
		{`{"format": "uri"}`, `"data:,` + strings.Repeat("a", formatBytesMax) + `"`, nil},
		{`{"propertyNames": {"maxLength": 1}}`, `{"a": 1}`, nil},
		{`{"uniqueItems": true}`, `[[1], [-1], ["1"], [[1], 2], [[1, 2]]]`, nil},
		{`{"uniqueItems": true}`, `[{"a": 1, "b": 0}, {"b": -0, "a": 1.0}]`, ErrMisfit},
		{`{"definitions": {"01": {"type": "integer"}}, "$ref": "#/definitions/01"}`, "1.0", nil},
	} {
		v, err := NewValidator(c.text, nil)
		if err == nil {
			err = v.Validate(t.Context(), []byte(c.value))
		}
		if !errors.Is(err, c.want) {
			t.Errorf("case %d: got %v, want %v", i, err, c.want)
		}
	}
}
