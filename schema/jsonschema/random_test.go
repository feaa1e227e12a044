package jsonschema

import (
	"encoding/json"
	"flag"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	compiled "github.com/santhosh-tekuri/jsonschema/v6"
)

var randomPairs = flag.Int("random-pairs", 400, "how many pairs of schemas TestRandomPairs compares")

// TestRandomPairs shows that a schema which is said to read data of another does: documents
// that are valid for the one are held against the other by a validator. The pairs differ in a
// few places. Schemas have types, no defaults, and branches of oneOf that exclude each other:
// there CanRead is as lenient as Confluent's registry.
func TestRandomPairs(t *testing.T) {
	g := generator{rand.New(rand.NewPCG(1, 2))}
	readable, valid := 0, 0
	for range *randomPairs {
		a, b, main := g.typed("object", 2), g.typed("array", 2), g.schema(3)
		w := parse(t, g.text(t, withDefinitions(a, b, main))).(*schema)
		r := parse(t, g.text(t, withDefinitions(g.changed(a, 2), g.changed(b, 2), g.changed(main, 3)))).(*schema)
		if len(r.CanRead(w)) > 0 {
			continue
		}
		readable++
		for range 20 {
			text := g.text(t, g.document(3))
			doc, err := compiled.UnmarshalJSON(strings.NewReader(text))
			if err != nil {
				t.Fatal(err)
			}
			if w.root.Validate(doc) != nil {
				continue
			}
			valid++
			if err := r.root.Validate(doc); err != nil {
				t.Fatalf("%s\nis valid for\n%s\nwhich %s\nis said to read: %v", text, w.Canonical(), r.Canonical(), err)
			}
		}
	}
	if readable < *randomPairs/10 || valid < *randomPairs/5 {
		t.Errorf("only %d pairs are readable, with %d valid documents: the test shows little", readable, valid)
	}
}

// withDefinitions makes a text with two schemas that may refer to each other and themselves.
func withDefinitions(a, b, main any) any {
	return map[string]any{"definitions": map[string]any{"a": a, "b": b}, "allOf": []any{main}}
}

type generator struct{ *rand.Rand }

func (g generator) text(t *testing.T, value any) string {
	text, err := json.Marshal(value)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func (g generator) document(depth int) any {
	switch n := g.IntN(8); {
	case n < 3 && depth > 0:
		object := map[string]any{}
		for range g.IntN(4) {
			object[g.name()] = g.document(depth - 1)
		}
		return object
	case n < 5 && depth > 0:
		list := []any{}
		for range g.IntN(4) {
			list = append(list, g.document(depth-1))
		}
		return list
	case n == 5:
		return nil
	case n == 6:
		return float64(g.IntN(9)) / 2
	}
	return strings.Repeat("a", g.IntN(4))
}

func (g generator) name() string { return string(rune('a' + g.IntN(4))) }

func (g generator) schema(depth int) any {
	kind := g.IntN(14)
	switch {
	case kind > 11:
		return map[string]any{"$ref": "#/definitions/" + string(rune('a'+kind-12))}
	case kind == 0:
		return g.IntN(4) > 0
	case depth == 0 || kind < 3:
		return g.typed([]string{"string", "number", "integer", "null"}[g.IntN(4)], depth)
	case kind < 7:
		return g.typed("object", depth)
	case kind < 9:
		return g.typed("array", depth)
	case kind == 9:
		return map[string]any{"oneOf": []any{g.typed("object", depth-1), g.typed("string", depth-1), g.typed("number", depth-1)}[:1+g.IntN(3)]}
	}
	return map[string]any{[]string{"anyOf", "allOf"}[g.IntN(2)]: []any{g.schema(depth - 1), g.schema(depth - 1)}}
}

// typed makes a schema of one type with some of its keywords.
func (g generator) typed(name string, depth int) any {
	s := map[string]any{"type": name}
	for range g.IntN(4) {
		g.add(s, name, depth)
	}
	return s
}

func (g generator) add(s map[string]any, name string, depth int) {
	n := g.IntN(4)
	keyword := map[string][]string{
		"string":  {"minLength", "maxLength", "enum", "not"},
		"number":  {"minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"},
		"integer": {"minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "const"},
		"array":   {"minItems", "maxItems", "uniqueItems", "items", "items", "additionalItems", "contains"},
		"object": {"properties", "properties", "properties", "required", "additionalProperties", "additionalProperties", "patternProperties",
			"minProperties", "maxProperties", "propertyNames", "dependencies", "if", "allOf"},
		"null": {"title"},
	}[name]
	switch k := keyword[g.IntN(len(keyword))]; k {
	case "title":
		s[k] = "a"
	case "enum":
		s[k] = []any{strings.Repeat("a", n), "b"}
	case "multipleOf":
		s[k] = float64(1+n) / 2
	case "uniqueItems":
		s[k] = n > 1
	case "items":
		s[k] = g.schema(depth - min(depth, 1))
		if n > 1 {
			s[k] = []any{g.schema(depth - min(depth, 1)), g.schema(depth - min(depth, 1))}[:n-1]
		}
	case "additionalItems", "additionalProperties", "contains":
		s[k] = g.schema(depth - min(depth, 1))
		if n > 1 && k != "contains" {
			s[k] = false
		}
	case "not", "propertyNames":
		s[k] = g.typed("string", 0)
	case "properties", "patternProperties":
		properties, _ := s[k].(map[string]any)
		if properties == nil {
			properties = map[string]any{}
		}
		name := g.name()
		if k == "patternProperties" {
			name = "[" + name + "d]"
		}
		properties[name] = g.schema(depth - min(depth, 1))
		s[k] = properties
	case "required":
		s[k] = []any{g.name()}
	case "dependencies":
		s[k] = map[string]any{g.name(): []any{g.name()}, g.name(): g.typed("object", 0)}
	case "allOf":
		s[k] = []any{g.typed("object", depth-min(depth, 1)), g.typed("object", depth-min(depth, 1))}
	case "if":
		s[k], s["then"] = g.typed("object", 0), g.typed("object", 0)
	default:
		s[k] = n
	}
}

// changed copies a schema with a few keywords added, removed or replaced.
func (g generator) changed(s any, depth int) any {
	object, ok := s.(map[string]any)
	if !ok || g.IntN(12) == 0 {
		if g.IntN(3) == 0 {
			return g.schema(depth)
		}
		return s
	}
	out := map[string]any{}
	for _, k := range slices.Sorted(maps.Keys(object)) {
		switch v := object[k].(type) {
		case map[string]any:
			out[k] = g.changed(v, depth)
			if k == "properties" || k == "patternProperties" || k == "dependencies" {
				out[k] = g.changedMap(v, depth)
			}
		default:
			out[k] = g.changedValue(k, v)
		}
		if k != "type" && k != "oneOf" && g.IntN(10) == 0 {
			delete(out, k)
		}
	}
	if name, ok := out["type"].(string); ok && g.IntN(4) == 0 {
		g.add(out, name, max(depth-1, 0))
	}
	return out
}

func (g generator) changedMap(schemas map[string]any, depth int) any {
	out := map[string]any{}
	for _, name := range slices.Sorted(maps.Keys(schemas)) {
		if g.IntN(8) > 0 {
			out[name] = schemas[name]
			if _, list := schemas[name].([]any); !list {
				out[name] = g.changed(schemas[name], depth-min(depth, 1))
			}
		}
	}
	return out
}

func (g generator) changedValue(keyword string, v any) any {
	switch v := v.(type) {
	case int:
		return max(v+g.IntN(5)/2-1, 0)
	case string:
		if v == "integer" && g.IntN(4) == 0 {
			return "number"
		}
	case []any:
		if keyword != "anyOf" && keyword != "allOf" {
			return v
		}
		out := []any{}
		for _, member := range v {
			out = append(out, g.changed(member, 1))
		}
		g.Shuffle(len(out), func(i, j int) { out[i], out[j] = out[j], out[i] })
		return out
	}
	return v
}
