package jsonschema

import (
	"fmt"
	"strings"
	"testing"

	"tidewater/internal/testalloc"
	"tidewater/schema/language"
)

// list writes a JSON object or array of n members.
func list(n int, member string) string {
	var out []string
	for i := range n {
		out = append(out, strings.ReplaceAll(strings.ReplaceAll(member, "NEXT", fmt.Sprint(i+1)), "N", fmt.Sprint(i)))
	}
	return strings.Join(out, ", ")
}

// TestParseBounds shows that a text is refused, before it is compiled, when that would take
// time or memory out of proportion to its size.
func TestParseBounds(t *testing.T) {
	for _, c := range []struct{ name, text, want string }{
		{"parts", `{"properties": {` + list(partsMax, `"pN": {}`) + `}}`, "more than 10000 objects"},
		{"levels", strings.Repeat(`{"not": `, levelsMax+1) + "{}" + strings.Repeat("}", levelsMax+1), "deeper than 100 levels"},
		{"paths", `{"properties": {"` + strings.Repeat("a", 1000) + `": {"properties": {` + list(pathBytesMax/1000, `"pN": {}`) + `}}}}`,
			"nested too deeply for its size"},
		{"addresses", `{"properties": {` + list(5000, `"pN": {"$id": "N"}`) + `}}`, "too many $id"},
		{"places outside definitions", `{"x": {` + list(1000, `"pN": {}`) + `}, "properties": {` + list(1000, `"pN": {"$ref": "#/x/pN"}`) + `}}`,
			"places outside its definitions"},
		{"scalars below a long name", `{"properties": {"` + strings.Repeat("a", 50_000) + `": {"allOf": [` + list(1000, "0") + `]}}}`, "too many values"},
		{"deep scalars", strings.Repeat(`{"not": `, 95) + `{"required": [` + list(20_000, "0") + `]}` + strings.Repeat("}", 95), "too many values"},
		{"long $id", `{"$id": "` + strings.Repeat("a", 50_000) + `/", "allOf": [` + list(1000, `{"$id": "N"}`) + `]}`, "too many values"},
		{"arrays in an enum", `{"enum": [` + list(1100, "[N]") + `]}`, "too many arrays or objects"},
		{"arrays as names", `{"dependencies": {"a": [` + list(1100, "[N]") + `]}}`, "too many arrays or objects"},
		{"scalars as schemas", `{"allOf": [` + list(partsMax, "0") + `]}`, "more than 10000 objects"},
		{"padded index", `{"allOf": [{}, {"$ref": "#/allOf/00"}]}`, "leading zero"},
		{"escaped index", `{"allOf": [{}, {"$dynamicRef": "#%2FallOf%2F+0"}]}`, "leading zero"},
		{"long patterns", `{"allOf": [` + list(5, `{"pattern": "N`+strings.Repeat("a", patternBytesMax/2)+`"}`) + `]}`, "use shorter patterns"},
		{"numbers", `{"enum": [1` + strings.Repeat("0", numberBytesMax) + `]}`, "outside the supported range"},
		{"classes", `{"pattern": "` + strings.Repeat(`\\pL`, classesMax+1) + `"}`, `more than 5000 classes`},
	} {
		if _, err := Parse(c.text, nil); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.name, err, c.want)
		}
	}
}

func TestReferenceCountsForEachAddress(t *testing.T) {
	references := []language.Source{{Name: "a.json", Text: `{"examples": [` + list(1000, "{}") + `]}`}}
	for text, want := range map[string]string{
		`{"allOf": [` + list(20, `{"$ref": "N/a.json"}`) + `]}`:           "more than 10000 objects",
		`{"$ref": "` + strings.Repeat("a", addressBytesMax) + `/a.json"}`: "an address of more than",
	} {
		if _, err := Parse(text, references); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

func TestReasonsDoNotCopyNames(t *testing.T) {
	w := parse(t, `{"properties": {`+list(200, `"pN": {"type": "object"}`)+`}}`)
	r := parse(t, `{"definitions": {"d": {"required": ["`+strings.Repeat("a", 500_000)+`"]}}, "properties": {`+
		list(200, `"pN": {"$ref": "#/definitions/d"}`)+`}}`)
	testalloc.Bounded(func(t *testing.T) {
		if got := r.CanRead(w); len(got) != reasonsMax {
			t.Errorf("%d reasons", len(got))
		}
	})(t)
}

// TestSharedSchemas shows that schemas which many others refer to are compared once for each
// pair: every schema refers to the next one twice, so that there are 2^60 paths.
func TestSharedSchemas(t *testing.T) {
	for _, branches := range []string{
		`"properties": {"a": {"$ref": "#/definitions/dNEXT"}, "b": {"$ref": "#/definitions/dNEXT"}}`,
		`"allOf": [{"$ref": "#/definitions/dNEXT"}, {"$ref": "#/definitions/dNEXT"}]`,
		`"anyOf": [{"$ref": "#/definitions/dNEXT"}, {"items": {"$ref": "#/definitions/dNEXT"}}]`,
	} {
		text := `{"$ref": "#/definitions/d0", "definitions": {` + list(60, `"dN": {`+branches+`}`) + `, "d60": {"type": "string", "maxLength": 3}}}`
		w, r := parse(t, text).(*schema), parse(t, strings.Replace(text, `"maxLength": 3`, `"maxLength": 2`, 1)).(*schema)
		for _, read := range []struct {
			root *schema
			fits bool
		}{{parse(t, text).(*schema), true}, {r, false}} {
			c := newComparison()
			got := c.reasons(w.root, read.root.root)
			if (len(got) == 0) != read.fits || len(got) > reasonsMax || c.work < workMax/2 {
				t.Errorf("%s: %d reasons, %d of %d work left", branches, len(got), c.work, workMax)
			}
		}
	}
}

// TestRecursion shows schemas that refer to themselves. In the last two, b fits as long as a is
// assumed to; that a does not is found while a branch of "first" is tried, which another
// replaces, and must not be forgotten for "second".
func TestRecursion(t *testing.T) {
	const tree = `{"type": "object", "properties": {"value": {"type": "integer"}, "children": {"type": "array", "items": {"$ref": "#"}}}}`
	const expression = `{"definitions": {"e": {"oneOf": [
		{"type": "object", "properties": {"not": {"$ref": "#/definitions/e"}, "kind": {"const": "not"}}, "additionalProperties": false},
		{"type": "object", "properties": {"is": {"$ref": "#/definitions/e"}, "kind": {"const": "is"}}, "additionalProperties": false},
		{"type": "string", "maxLength": 3}]}}, "$ref": "#/definitions/e"}`
	const mutual = `{"definitions": {
		"a": {"type": "object", "properties": {"x": {"$ref": "#/definitions/b"}, "z": {"type": "string"}}},
		"b": {"type": "object", "properties": {"y": {"$ref": "#/definitions/a"}}}},
		"type": "object", "properties": {"first": {"anyOf": [{"$ref": "#/definitions/a"}, {"type": "object"}]}, "second": {"$ref": "#/definitions/b"}}}`
	for _, c := range []struct{ written, read, want string }{
		{tree, tree, ""},
		{tree, strings.Replace(tree, "integer", "number", 1), ""},
		{tree, strings.Replace(tree, "integer", "string", 1), "TYPE_CHANGED /properties/value"},
		{expression, expression, ""},
		{expression, strings.Replace(expression, "3", "4", 1), ""},
		{expression, strings.Replace(expression, "3", "2", 1), "COMBINED_TYPE_SUBSCHEMAS_CHANGED /"},
		{`{"$ref": "#"}`, `{"type": "string"}`, ""}, // no data is valid for the first
		{`{"anyOf": [{"type": "string"}, {"$ref": "#"}]}`, `{"type": "string"}`, ""},
		{`{"anyOf": [{"type": "string"}, {"$ref": "#"}]}`, `{"anyOf": [{"type": "string"}, {"$ref": "#"}]}`, ""},
		{`{"type": "string"}`, `{"$ref": "#"}`, "TYPE_CHANGED /"},
		{`{"type": "string"}`, `{"allOf": [{"type": "string"}, {"$ref": "#"}]}`, "TYPE_CHANGED /allOf/1"},
		{mutual, mutual, ""},
		{mutual, strings.Replace(mutual, "string", "number", 1), "TYPE_CHANGED /properties/second/properties/y/properties/z"},
	} {
		if got := kinds(parse(t, c.read).CanRead(parse(t, c.written))); got != c.want {
			t.Errorf("%s reads %s: %q, want %q", c.read, c.written, got, c.want)
		}
	}
}

// TestTooMuchWork shows that a comparison which has used up its work says so, and does not take
// the schemas to fit.
func TestTooMuchWork(t *testing.T) {
	s := parse(t, `{"oneOf": [`+list(30, `{"type": "object", "properties": {"kind": {"const": N}}}`)+`]}`).(*schema)
	other := parse(t, s.canonical).(*schema)
	for _, work := range []int{1, 100, 1000} {
		c := newComparison()
		c.work = work
		if got := kinds(c.reasons(s.root, other.root)); got != "COMPARISON_TOO_LARGE /" {
			t.Errorf("with work for %d: %q", work, got)
		}
	}
	if got := other.CanRead(s); len(got) > 0 {
		t.Errorf("with all work: %v", got)
	}
}

// FuzzParse shows that no text makes Parse panic, and that a schema that was read is read alike
// from its canonical and its normal text, and reads its own data if there can be any.
func FuzzParse(f *testing.F) {
	for _, p := range pairs {
		f.Add(p.written)
		f.Add(p.read)
	}
	f.Add(`{"$ref": ""}`)
	f.Add(`{"$schema": "https://json-schema.org/draft/2020-12/schema", "$id": "a", "$dynamicAnchor": "b", "$defs": ` +
		`{"c": {"$id": "d", "$dynamicRef": "#b"}}, "unevaluatedItems": {"$ref": "d"}}`)
	f.Fuzz(testalloc.Bounded(func(t *testing.T, text string) {
		s, err := Parse(text, nil)
		if err != nil {
			return
		}
		again, normal := parse(t, s.Canonical()), parse(t, s.Normal())
		if again.Canonical() != s.Canonical() || normal.Normal() != s.Normal() {
			t.Errorf("%q changes when it is read again", text)
		}
		got := normal.CanRead(s)
		if len(got) > 0 && got[0].Kind != "COMPARISON_TOO_LARGE" && !strings.Contains(got[0].Text, "refers to itself in an endless loop") {
			t.Errorf("%q cannot read its own data: %v", text, got)
		}
	}))
}
