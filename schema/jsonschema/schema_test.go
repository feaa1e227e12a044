package jsonschema

import (
	"strings"
	"testing"

	"tidewater/schema/language"
)

func parse(t testing.TB, text string, references ...language.Source) language.Schema {
	t.Helper()
	s, err := Parse(text, references)
	if err != nil {
		t.Fatalf("parse %.200s: %v", text, err)
	}
	return s
}

// TestEqualTexts shows which texts count as registered already: by Canonical those that differ
// in white space, by Normal also those with another order of keys or equal numbers.
func TestEqualTexts(t *testing.T) {
	const text = `{"type": "object", "properties": {"a": {"maximum": 10, "pattern": "<\u0041>"}}}`
	for _, c := range []struct {
		name, other       string
		canonical, normal bool
	}{
		{"white space", "{\n\t\"type\":\"object\",\"properties\":{\"a\":{\"maximum\":10,\"pattern\":\"<\\u0041>\"}}}", true, true},
		{"order of keys", `{"properties": {"a": {"pattern": "<A>", "maximum": 10}}, "type": "object"}`, false, true},
		{"numbers", `{"type": "object", "properties": {"a": {"maximum": 1.0e1, "pattern": "<\u0041>"}}}`, false, true},
		{"another number", `{"type": "object", "properties": {"a": {"maximum": 10.5, "pattern": "<\u0041>"}}}`, false, false},
		{"another type", `{"type": "array", "properties": {"a": {"maximum": 10, "pattern": "<\u0041>"}}}`, false, false},
	} {
		a, b := parse(t, text), parse(t, c.other)
		if got := a.Canonical() == b.Canonical(); got != c.canonical {
			t.Errorf("%s: canonical equal is %v: %s", c.name, got, b.Canonical())
		}
		if got := a.Normal() == b.Normal(); got != c.normal {
			t.Errorf("%s: normal equal is %v: %s", c.name, got, b.Normal())
		}
	}
}

// TestNormalNumbers shows that numbers stay exact and short.
func TestNormalNumbers(t *testing.T) {
	for _, c := range []struct{ in, want string }{
		{"1.50", "1.5"},
		{"1000000", "1000000"},
		{"-0.0", "0"},
		{"9007199254740993", "9007199254740993"},
		{"9007199254740993.0", "9007199254740993"},
		{"1.7976931348623157E+308", "1.7976931348623157e+308"},
		{"17976931348623157e292", "1.7976931348623157e+308"},
		{"1e-100", "1e-100"},
	} {
		if got := parse(t, `{"const": `+c.in+`}`).Normal(); got != `{"const":`+c.want+`}` {
			t.Errorf("%s became %s, want %s", c.in, got, c.want)
		}
	}
}

// TestDrafts shows that a text is held against the draft that it names, else draft 7.
func TestDrafts(t *testing.T) {
	for _, c := range []struct {
		draft string
		text  string
		valid bool
	}{
		{"http://json-schema.org/draft-04/schema#", `"exclusiveMaximum": true, "maximum": 3`, true},
		{"http://json-schema.org/draft-06/schema#", `"exclusiveMaximum": true, "maximum": 3`, false},
		{"http://json-schema.org/draft-07/schema#", `"if": 3`, false},
		{"", `"if": 3`, false},
		{"", `"prefixItems": 3`, true},
		{"https://json-schema.org/draft/2019-09/schema", `"dependentRequired": 3`, false},
		{"https://json-schema.org/draft/2020-12/schema", `"prefixItems": 3`, false},
		{"https://json-schema.org/draft/2020-12/schema", `"prefixItems": [{"type": "string"}]`, true},
	} {
		text := "{" + c.text + "}"
		if c.draft != "" {
			text = `{"$schema": "` + c.draft + `", ` + c.text + `}`
		}
		if _, err := Parse(text, nil); (err == nil) != c.valid {
			t.Errorf("%s: %v, want valid %v", text, err, c.valid)
		}
	}
}

// TestErrors shows that the client is told what is wrong and where.
func TestErrors(t *testing.T) {
	for _, c := range []struct{ text, want string }{
		{`{"type": "object",}`, "is not JSON at byte 19"},
		{`{} {}`, "is not JSON"},
		{``, "is not JSON"},
		{`"string"`, "is not valid: at '': got string, want boolean or object"},
		{`{"properties": {"b": {"type": "strin"}, "a": {"maxLength": -1}}}`, "is not valid: at '/properties/a/maxLength'"},
		{`{"properties": {"b": {"type": "strin"}}}`, "'string'"},
		{`{"properties": {"b": {"$ref": "#/definitions/gone"}}}`, `refers to "#/definitions/gone", which does not exist`},
		{`{"properties": {"b": {"$ref": "address.json"}}}`, `refers to "address.json", which is not among its references: register`},
		{`{"$ref": "http://127.0.0.1:1/address.json"}`, `refers to "http://127.0.0.1:1/address.json", which is not among`},
		{`{"$ref": "file:///etc/hostname"}`, `refers to "file:///etc/hostname", which is not among`},
		{`{"$schema": "http://json-schema.org/draft-03/schema#"}`, `has the $schema "http://json-schema.org/draft-03/schema#", which is not supported: use `},
		{`{"pattern": "a("}`, "missing closing )"},
		{`{"patternProperties": {"[a": {}}}`, "missing closing ]"},
		{`{"maximum": 1e1000000}`, "has the number 1e1000000"},
	} {
		_, err := Parse(c.text, nil)
		if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), rootURL) {
			t.Errorf("%s: %v, want %q", c.text, err, c.want)
		}
	}
}

// TestPatternsOfOtherEngines shows that expressions are taken that ECMAScript has beyond Go's.
func TestPatternsOfOtherEngines(t *testing.T) {
	parse(t, `{"pattern": "^(?!x)\\u00e9{1,2000}$"}`)
}

// TestReferences shows that documents are found by their names, however $ref resolves against
// the $id of the text it stands in, and that theirs are found too.
// The trial in a child process must compile the same documents as the broker.
func TestSimilarReferencesHaveOneMeaning(t *testing.T) {
	references := []language.Source{{Name: "./ab", Text: `{}`}, {Name: "./x/ab", Text: `{}`}, {Name: "x/ab", Text: `{"x": true}`}}
	for range 50 {
		parse(t, `{"$ref": "http://h/x/ab#/x"}`, references...)
		parse(t, `{"$ref": "http://h/x/ab#/x"}`, references[0], references[2])
	}
}

func TestReferences(t *testing.T) {
	for _, c := range []struct{ text, address, ref, street string }{
		{`{"$ref": "address.json"}`, "address.json", "street.json", "street.json"},
		{`{"$id": "http://example.com/schemas/person.json", "allOf": [{"$ref": "address.json"}]}`, "address.json", "street.json", "street.json"},
		{`{"$ref": "http://example.com/a/address.json#"}`, "http://example.com/a/address.json", "street.json", "http://example.com/a/street.json"},
		{`{"$ref": "the%20address"}`, "the address", "street.json", "street.json"},
		{`{"$ref": "./common/address.json"}`, "./common/address.json", "street.json", "common/street.json"},
		{`{"$ref": "schema"}`, "schema", "street", "street"},
		{`{"$ref": "urn:example:address"}`, "urn:example:address", "urn:example:street", "urn:example:street"},
	} {
		s, err := Parse(c.text, []language.Source{
			{Name: c.street, Text: `{"type": "string", "maxLength": 10}`},
			{Name: c.address, Text: `{"properties": {"street": {"$ref": "` + c.ref + `"}}}`},
		})
		if err != nil {
			t.Errorf("%s: %v", c.text, err)
			continue
		}
		reader := parse(t, `{"properties": {"street": {"type": "string", "maxLength": 9}}}`)
		if got := kinds(reader.CanRead(s)); got != "MAX_LENGTH_DECREASED /properties/street/maxLength" {
			t.Errorf("%s: %s", c.text, got)
		}
	}
}

func kinds(reasons []language.Reason) string {
	var words []string
	for _, r := range reasons {
		words = append(words, r.Kind+" "+r.Path)
	}
	return strings.Join(words, ", ")
}
