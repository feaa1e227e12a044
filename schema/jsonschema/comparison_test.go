package jsonschema

import (
	"strings"
	"testing"
)

// pairs are schemas, those that data was written with and those that it is read with, and why
// it cannot be: nothing when it can.
var pairs = []struct{ name, written, read, want string }{
	{"annotations", `{"title": "a", "type": "string", "format": "date"}`, `{"$id": "b", "description": "b", "type": "string"}`, ""},
	{"anything", `{"type": "string"}`, `{}`, ""},
	{"nothing", `false`, `{"type": "string"}`, ""},
	{"no longer anything", `{}`, `{"type": "string"}`, "TYPE_NARROWED /"},
	{"never valid", `{"type": "string"}`, `false`, "TYPE_CHANGED /"},

	{"another type", `{"type": "string"}`, `{"type": "integer", "minimum": 1}`, "TYPE_CHANGED /"},
	{"integer becomes number", `{"type": "integer"}`, `{"type": "number"}`, ""},
	{"number becomes integer", `{"type": "number"}`, `{"type": "integer"}`, "TYPE_NARROWED /"},
	{"nullable", `{"type": "string"}`, `{"type": ["null", "string"]}`, ""},
	{"no longer nullable", `{"type": ["null", "string"]}`, `{"type": "string"}`, "TYPE_NARROWED /"},
	{"type by keywords", `{"properties": {"a": {}}}`, `{"type": "object", "properties": {"a": {}}}`, ""},

	{"enum grows", `{"enum": ["a", 1]}`, `{"enum": [1.0, "b", "a"]}`, ""},
	{"enum shrinks", `{"enum": ["a", "b"]}`, `{"enum": ["a"]}`, "ENUM_ARRAY_NARROWED /enum"},
	{"enum changes", `{"enum": ["a", "b"]}`, `{"enum": ["a", "c"]}`, "ENUM_ARRAY_CHANGED /enum"},
	{"enum added", `{"type": "string"}`, `{"type": "string", "enum": ["a"]}`, "ENUM_ARRAY_NARROWED /enum"},
	{"enum removed", `{"enum": ["a"]}`, `{"type": "string"}`, ""},
	{"const becomes enum", `{"const": {"a": 1, "b": 2}}`, `{"enum": [{"b": 2, "a": 1}, 3]}`, ""},
	{"const changes", `{"const": "a"}`, `{"const": "b"}`, "ENUM_ARRAY_CHANGED /const"},

	{"wider strings", `{"type": "string", "minLength": 2, "maxLength": 4, "pattern": "a"}`, `{"type": "string", "minLength": 1, "maxLength": 5}`, ""},
	{"narrower strings", `{"type": "string", "minLength": 2, "maxLength": 4}`, `{"type": "string", "minLength": 3, "maxLength": 3, "pattern": "a"}`,
		"MAX_LENGTH_DECREASED /maxLength, MIN_LENGTH_INCREASED /minLength, PATTERN_ADDED /pattern"},
	{"bounds of strings added", `{"type": "string"}`, `{"type": "string", "minLength": 3, "maxLength": 3}`,
		"MAX_LENGTH_ADDED /maxLength, MIN_LENGTH_ADDED /minLength"},
	{"bound without effect", `{"type": "string"}`, `{"type": "string", "minLength": 0}`, ""},
	{"another pattern", `{"type": "string", "pattern": "a"}`, `{"type": "string", "pattern": "b"}`, "PATTERN_CHANGED /pattern"},

	{"wider numbers", `{"type": "number", "minimum": 2, "maximum": 4, "multipleOf": 0.5}`,
		`{"type": "number", "minimum": 2.0, "maximum": 5, "multipleOf": 0.25}`, ""},
	{"narrower numbers", `{"type": "number", "minimum": 2, "maximum": 4, "multipleOf": 2}`, `{"type": "number", "minimum": 3, "maximum": 3, "multipleOf": 4}`,
		"MAXIMUM_DECREASED /maximum, MINIMUM_INCREASED /minimum, MULTIPLE_OF_EXPANDED /multipleOf"},
	{"exclusive bounds", `{"type": "number", "minimum": 2, "maximum": 4}`, `{"type": "number", "exclusiveMinimum": 1, "exclusiveMaximum": 4}`,
		"EXCLUSIVE_MAXIMUM_ADDED /exclusiveMaximum"},
	{"exclusive becomes inclusive", `{"type": "number", "exclusiveMaximum": 4}`, `{"type": "number", "maximum": 4}`, ""},
	{"integers are multiples of 1", `{"type": "integer"}`, `{"type": "number", "multipleOf": 0.1}`, ""},
	{"other multiples", `{"type": "integer", "multipleOf": 10}`, `{"type": "integer", "multipleOf": 11}`, "MULTIPLE_OF_CHANGED /multipleOf"},

	{"property added to an open model", `{"type": "object", "properties": {"a": {"type": "string"}}}`,
		`{"type": "object", "properties": {"a": {"type": "string"}, "b": {"type": "string"}}}`,
		"PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL /properties/b"},
	{"free property added to an open model", `{"type": "object"}`, `{"type": "object", "properties": {"b": {"description": "b"}}}`, ""},
	{"property removed from an open model", `{"type": "object", "properties": {"a": {"type": "string"}}}`, `{"type": "object"}`, ""},
	{"property added to a closed model", `{"type": "object", "additionalProperties": false}`,
		`{"type": "object", "properties": {"b": {"type": "string"}}, "additionalProperties": false}`, ""},
	{"property removed from a closed model", `{"type": "object", "properties": {"a": {}, "b": false}, "additionalProperties": false}`,
		`{"type": "object", "additionalProperties": false}`,
		"PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL /properties/a"},
	{"property added that is covered", `{"type": "object", "additionalProperties": {"type": "integer"}}`,
		`{"type": "object", "properties": {"b": {"type": "number"}}, "additionalProperties": {"type": "integer"}}`, ""},
	{"property added that is not covered", `{"type": "object", "additionalProperties": {"type": "integer"}}`,
		`{"type": "object", "properties": {"b": {"type": "string"}}, "additionalProperties": {"type": "integer"}}`,
		"PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL /properties/b, TYPE_CHANGED /properties/b"},
	{"property removed that a pattern covers", `{"type": "object", "properties": {"x_a": {"type": "integer"}}, "additionalProperties": false}`,
		`{"type": "object", "patternProperties": {"^x_": {"type": "number"}}, "additionalProperties": false}`, ""},
	{"property removed that a pattern does not cover", `{"type": "object", "properties": {"x_a": {"type": "integer"}}, "additionalProperties": false}`,
		`{"type": "object", "patternProperties": {"^x_": {"type": "string"}}, "additionalProperties": false}`,
		"PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL /properties/x_a, TYPE_CHANGED /properties/x_a, " +
			"PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL /patternProperties/^x_"},
	{"pattern that cannot be judged", `{"type": "object", "properties": {"a": {}}, "additionalProperties": false}`,
		`{"type": "object", "patternProperties": {"^(?!b)": {}}, "additionalProperties": false}`, "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL /properties/a"},
	{"pattern removed", `{"type": "object", "patternProperties": {"^x": {"type": "string"}}, "additionalProperties": false}`,
		`{"type": "object", "additionalProperties": false}`,
		"PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL /patternProperties/^x"},
	{"model closed", `{"type": "object"}`, `{"type": "object", "additionalProperties": false}`, "ADDITIONAL_PROPERTIES_REMOVED /additionalProperties"},
	{"model opened", `{"type": "object", "additionalProperties": false}`, `{"type": "object"}`, ""},
	{"model narrowed", `{"type": "object"}`, `{"type": "object", "additionalProperties": {"type": "string"}}`,
		"ADDITIONAL_PROPERTIES_NARROWED /additionalProperties"},
	{"schema of the model changed", `{"type": "object", "additionalProperties": {"type": "integer"}}`,
		`{"type": "object", "additionalProperties": {"type": "string"}}`, "TYPE_CHANGED /additionalProperties"},

	{"required added", `{"type": "object", "properties": {"a": {}}}`, `{"type": "object", "properties": {"a": {}}, "required": ["a"]}`,
		"REQUIRED_ATTRIBUTE_ADDED /required/a"},
	{"required added with a default", `{"type": "object", "properties": {"a": {}}}`,
		`{"type": "object", "properties": {"a": {"default": 1}}, "required": ["a"]}`, ""},
	{"required removed", `{"type": "object", "required": ["a"]}`, `{"type": "object"}`, ""},
	{"required property added to a closed model", `{"type": "object", "additionalProperties": false}`,
		`{"type": "object", "properties": {"a": {}}, "required": ["a"]}`,
		"REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL /properties/a"},
	{"numbers of properties", `{"type": "object", "minProperties": 2, "maxProperties": 4}`, `{"type": "object", "minProperties": 3, "maxProperties": 3}`,
		"MAX_PROPERTIES_DECREASED /maxProperties, MIN_PROPERTIES_INCREASED /minProperties"},
	{"names of properties", `{"type": "object", "propertyNames": {"type": "string", "maxLength": 3}}`,
		`{"type": "object", "propertyNames": {"type": "string", "maxLength": 2}}`,
		"MAX_LENGTH_DECREASED /propertyNames/maxLength"},

	{"dependency added", `{"type": "object"}`, `{"type": "object", "dependencies": {"a": ["b"], "b": {"required": ["c"]}}}`,
		"DEPENDENCY_ARRAY_ADDED /dependencies/a, DEPENDENCY_SCHEMA_ADDED /dependencies/b"},
	{"dependency grows", `{"type": "object", "dependencies": {"a": ["b"]}}`, `{"type": "object", "dependencies": {"a": ["b", "c"]}}`,
		"DEPENDENCY_ARRAY_EXTENDED /dependencies/a"},
	{"dependency changes", `{"type": "object", "dependencies": {"a": ["b"]}}`, `{"type": "object", "dependencies": {"a": ["c"]}}`,
		"DEPENDENCY_ARRAY_CHANGED /dependencies/a"},
	{"dependency shrinks", `{"type": "object", "dependencies": {"a": ["b", "c"], "d": {"required": ["e"]}}}`,
		`{"type": "object", "dependencies": {"a": ["b"]}}`, ""},
	{"dependency on what is required", `{"type": "object", "required": ["b"]}`, `{"type": "object", "dependencies": {"a": ["b"]}}`, ""},

	{"schema of items added", `{"type": "array"}`, `{"type": "array", "items": {"type": "string"}}`, "SCHEMA_ADDED /items"},
	{"schema of items removed", `{"type": "array", "items": {"type": "string"}}`, `{"type": "array"}`, ""},
	{"schema of items changed", `{"type": "array", "items": {"type": "string"}}`, `{"type": "array", "items": {"type": "number"}}`, "TYPE_CHANGED /items"},
	{"item added to an open model", `{"type": "array", "items": [{}]}`, `{"type": "array", "items": [{}, {"type": "string"}]}`,
		"ITEM_ADDED_TO_OPEN_CONTENT_MODEL /items/1"},
	{"item added to a closed model", `{"type": "array", "items": [{}], "additionalItems": false}`,
		`{"type": "array", "items": [{}, {"type": "string"}], "additionalItems": false}`, ""},
	{"item added that is not covered", `{"type": "array", "items": [{}], "additionalItems": {"type": "number"}}`,
		`{"type": "array", "items": [{}, {"type": "string"}]}`,
		"ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL /items/1, TYPE_CHANGED /items/1"},
	{"item removed from an open model", `{"type": "array", "items": [{}, {}]}`, `{"type": "array", "items": [{}]}`, ""},
	{"item removed from a closed model", `{"type": "array", "items": [{}, {}], "additionalItems": false}`,
		`{"type": "array", "items": [{}], "additionalItems": false}`, "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL /items/1"},
	{"item removed that is not covered", `{"type": "array", "items": [{}, {"type": "string"}], "additionalItems": false}`,
		`{"type": "array", "items": [{}], "additionalItems": {"type": "number"}}`,
		"ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL /items/1, TYPE_CHANGED /items/1"},
	{"model of items closed", `{"type": "array", "items": [{}]}`, `{"type": "array", "items": [{}], "additionalItems": false}`,
		"ADDITIONAL_ITEMS_REMOVED /additionalItems"},
	{"numbers of items", `{"type": "array", "minItems": 2, "maxItems": 4}`, `{"type": "array", "minItems": 3, "maxItems": 3, "uniqueItems": true}`,
		"MAX_ITEMS_DECREASED /maxItems, MIN_ITEMS_INCREASED /minItems, UNIQUE_ITEMS_ADDED /uniqueItems"},
	{"contained items", `{"type": "array", "contains": {"type": "integer"}}`, `{"type": "array", "contains": {"type": "number"}}`, ""},
	{"contained items added", `{"type": "array"}`, `{"type": "array", "contains": {"type": "number"}}`, "SCHEMA_ADDED /contains"},

	{"choice instead of one", `{"type": "string", "maxLength": 3}`, `{"oneOf": [{"type": "number"}, {"type": "string"}]}`, ""},
	{"choice of others", `{"type": "string"}`, `{"oneOf": [{"type": "number"}, {"type": "null"}]}`, "TYPE_CHANGED /"},
	{"choice grows", `{"oneOf": [{"type": "string"}, {"type": "null"}]}`, `{"oneOf": [{"type": "null"}, {"type": "number"}, {"type": "string"}]}`, ""},
	{"choice shrinks", `{"oneOf": [{"type": "string"}, {"type": "null"}]}`, `{"oneOf": [{"type": "null"}]}`, "SUM_TYPE_NARROWED /"},
	{"choice shrinks to several", `{"anyOf": [{"type": "string"}, {"type": "null"}, {"type": "array"}]}`,
		`{"anyOf": [{"type": "null"}, {"type": "string"}]}`, "SUM_TYPE_NARROWED /"},
	{"branch changes", `{"oneOf": [{"type": "string"}, {"type": "null"}]}`,
		`{"oneOf": [{"type": "number"}, {"type": "null"}]}`, "COMBINED_TYPE_SUBSCHEMAS_CHANGED /"},
	{"branches move", `{"oneOf": [{"type": "string", "maxLength": 1}, {"type": "string", "maxLength": 3}]}`,
		`{"oneOf": [{"type": "string", "maxLength": 3}, {"type": "string", "maxLength": 2}]}`, ""},
	{"two branches become one", `{"oneOf": [{"const": "a"}, {"const": "b"}]}`, `{"oneOf": [{"type": "string"}, {"type": "null"}]}`, ""},
	{"any becomes exactly one", `{"anyOf": [{"type": "object", "required": ["a"]}, {"type": "object", "required": ["b"]}]}`,
		`{"oneOf": [{"required": ["a"]}, {"required": ["b"]}]}`, "COMBINED_TYPE_CHANGED /"},
	{"any of several types becomes exactly one", `{"anyOf": [{"type": "string"}, {"type": "null"}]}`, `{"oneOf": [{"type": "null"}, {"type": "string"}]}`, ""},
	{"types become a choice", `{"type": ["string", "null"]}`, `{"oneOf": [{"type": "null"}, {"type": "string"}]}`, ""},
	{"choice becomes what all fit", `{"oneOf": [{"type": "string"}, {"type": "null"}]}`, `{"type": ["string", "null", "number"]}`, ""},
	{"choice beside properties", `{"type": "object", "properties": {"a": {"type": "string"}}, "oneOf": [{"required": ["a"]}, {"required": ["b"]}]}`,
		`{"type": "object", "properties": {"a": {"type": "number"}}, "oneOf": [{"required": ["a"]}, {"required": ["b"]}, {"required": ["c"]}]}`,
		"TYPE_CHANGED /properties/a"},

	{"conjunction shrinks", `{"allOf": [{"type": "string"}, {"enum": ["a"]}]}`, `{"allOf": [{"enum": ["a", "b"]}]}`, ""},
	{"conjunction in another order", `{"allOf": [{"type": "string"}, {"maxLength": 3}]}`, `{"allOf": [{"maxLength": 3}, {"type": "string"}]}`, ""},
	{"conjunction changes", `{"allOf": [{"type": "string"}, {"enum": ["a"]}]}`,
		`{"allOf": [{"type": "string"}, {"enum": ["b"]}]}`, "ENUM_ARRAY_CHANGED /allOf/1/enum"},
	{"conjunction made flat", `{"allOf": [{"type": "string"}, {"maxLength": 3}]}`, `{"type": "string", "maxLength": 3}`, ""},
	{"conjunction of properties made flat",
		`{"allOf": [{"properties": {"a": {"type": "string"}}, "required": ["a"]}, {"properties": {"b": {"type": "null"}}, "required": ["b"]}]}`,
		`{"type": "object", "properties": {"a": {"type": "string"}, "b": {"type": "null"}}, "required": ["b", "a"]}`, ""},
	{"conjunction of choices", `{"allOf": [{"anyOf": [{"type": "string"}, {"type": "null"}]}, {"anyOf": [{"maxLength": 3}, {"type": ["null", "array"]}]}]}`,
		`{"anyOf": [{"type": "array"}, {"maxLength": 4}, {"type": "null"}]}`, ""},

	{"exclusion shrinks", `{"not": {"type": "number"}}`, `{"not": {"type": "integer"}}`, ""},
	{"exclusion grows", `{"not": {"type": "integer"}}`, `{"not": {"type": "number"}}`, "NOT_TYPE_EXTENDED /not"},
	{"exclusion of another type", `{"type": "string"}`, `{"not": {"type": "number"}}`, ""},
	{"condition stays", `{"type": "object", "if": {"required": ["a"]}, "then": {"required": ["b", "c"]}}`,
		`{"type": "object", "if": {"required": ["a"]}, "then": {"required": ["b"]}}`, ""},
	{"condition added", `{"type": "object"}`, `{"type": "object", "if": {"required": ["a"]}, "then": {"required": ["b"]}}`, "COMBINED_TYPE_CHANGED /if"},

	{"reference instead", `{"type": "string"}`, `{"$ref": "#/definitions/s", "definitions": {"s": {"type": "string"}}}`, ""},
	{"schema behind a reference", `{"items": {"$ref": "#/definitions/s"}, "definitions": {"s": {"type": "string"}}}`,
		`{"items": {"$ref": "#/definitions/s"}, "definitions": {"s": {"type": "number"}}}`, "TYPE_CHANGED /items"},
}

// TestCanRead shows for each pair of schemas whether data fits, and why not.
func TestCanRead(t *testing.T) {
	for _, c := range pairs {
		if got := kinds(parse(t, c.read).CanRead(parse(t, c.written))); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

// TestSameSchema shows that data fits the schema it was written with.
func TestSameSchema(t *testing.T) {
	for _, c := range pairs {
		for _, text := range []string{c.written, c.read} {
			if got := parse(t, text).CanRead(parse(t, text)); len(got) > 0 {
				t.Errorf("%s cannot read its own data: %v", text, got)
			}
		}
	}
}

// TestCanReadDraft2020 shows the keywords that newer drafts have.
func TestCanReadDraft2020(t *testing.T) {
	const base = `"$defs": {"base": {"type": "object", "properties": {"a": {"type": "string"}}}}, "$ref": "#/$defs/base", "unevaluatedProperties": false`
	for _, c := range []struct{ name, written, read, want string }{
		{"tuples", `"prefixItems": [{"type": "string"}], "items": false`, `"prefixItems": [{"type": "string"}, {"type": "number"}], "items": false`, ""},
		{"tuple changes", `"prefixItems": [{"type": "string"}]`, `"prefixItems": [{"type": "number"}]`, "TYPE_CHANGED /items/0"},
		{"tuple closed", `"prefixItems": [{"type": "string"}]`, `"prefixItems": [{"type": "string"}], "items": false`, "ADDITIONAL_ITEMS_REMOVED /items"},
		{"dependencies", `"dependentRequired": {"a": ["b"]}`, `"dependentRequired": {"a": ["b", "c"]}, "dependentSchemas": {"a": {"required": ["b"]}}`,
			"DEPENDENCY_ARRAY_EXTENDED /dependencies/a, DEPENDENCY_SCHEMA_ADDED /dependencies/a"},
		{"number of contained items", `"contains": {"type": "string"}, "minContains": 2`, `"contains": {"type": "string"}, "minContains": 3, "maxContains": 4`,
			"MIN_CONTAINS_INCREASED /minContains, MAX_CONTAINS_ADDED /maxContains"},
		{"reference beside keywords", `"$defs": {"s": {"type": "string"}}, "$ref": "#/$defs/s", "maxLength": 3`, `"type": "string", "maxLength": 3`, ""},
		{"property of the base removed", base, strings.Replace(base, `"a"`, `"b"`, 1), "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL /properties/a"},
		{"unevaluated properties closed", strings.Replace(base, "false", "true", 1), base, "UNEVALUATED_PROPERTIES_REMOVED /unevaluatedProperties"},
		{"unevaluated properties stay", base, base, ""},
	} {
		const draft = `{"$schema": "https://json-schema.org/draft/2020-12/schema", `
		if got := kinds(parse(t, draft+c.read+"}").CanRead(parse(t, draft+c.written+"}"))); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}
