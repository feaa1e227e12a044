package jsonschema

import (
	"maps"
	"slices"
	"strings"

	compiled "github.com/santhosh-tekuri/jsonschema/v6"
)

// additionalSchema is the schema of all undeclared properties or items, and the keyword that sets
// it. Without such a keyword, the content model is open. With false, it is closed.
type additionalSchema struct {
	schema        *compiled.Schema
	keyword, kind string
}

// restOf reads additionalProperties or additionalItems, which is a schema or a boolean. It falls
// back to the unevaluated… keyword, which means the same for a schema that includes no others.
func (c *comparison) restOf(additional any, unevaluated *compiled.Schema, of string) additionalSchema {
	kind := map[string]string{"Properties": "PROPERTIES", "Items": "ITEMS"}[of]
	switch value := additional.(type) {
	case bool:
		if value {
			return additionalSchema{c.any, "additional" + of, "ADDITIONAL_" + kind}
		}
		return additionalSchema{c.none, "additional" + of, "ADDITIONAL_" + kind}
	case *compiled.Schema:
		return additionalSchema{plain(value), "additional" + of, "ADDITIONAL_" + kind}
	}
	if unevaluated != nil {
		return additionalSchema{plain(unevaluated), "unevaluated" + of, "UNEVALUATED_" + kind}
	}
	return additionalSchema{c.any, "additional" + of, "ADDITIONAL_" + kind}
}

func (c *comparison) restOfProperties(s *compiled.Schema) additionalSchema {
	return c.restOf(s.AdditionalProperties, s.UnevaluatedProperties, "Properties")
}

// compareRest compares the schemas for undeclared properties or items.
func (c *comparison) compareRest(w, r additionalSchema) []reason {
	found := c.compareInside(w.schema, r.schema)
	switch {
	case len(found) == 0:
		return nil
	case isBool(r.schema, false):
		found = one(r.kind+"_REMOVED",
			"the writer schema allows undeclared properties or items, but the reader schema rejects them: allow them in both schemas")
	case isBool(w.schema, true):
		found = one(r.kind+"_NARROWED", "the writer schema allows any value for undeclared properties or items, but the reader schema restricts them")
	}
	return under(r.keyword, found)
}

// declared returns the properties of a schema. unevaluatedProperties also exempts the properties of
// included schemas. Those are compared in their own schemas, so they allow any value here.
func (c *comparison) declared(s *compiled.Schema) map[string]*compiled.Schema {
	if s.UnevaluatedProperties == nil || s.AdditionalProperties != nil {
		return s.Properties
	}
	return c.evaluated.get(s, func() map[string]*compiled.Schema {
		all := map[string]*compiled.Schema{}
		c.collectProperties(s, all, map[*compiled.Schema]bool{})
		maps.Copy(all, s.Properties)
		return all
	})
}

func (c *comparison) collectProperties(s *compiled.Schema, all map[string]*compiled.Schema, seen map[*compiled.Schema]bool) {
	if s == nil || seen[s] || !c.spend(1+len(s.Properties)) {
		return
	}
	seen[s] = true
	for name := range s.Properties {
		all[name] = c.any
	}
	for _, part := range c.included(s) {
		c.collectProperties(part.schema, all, seen)
	}
	for _, choice := range choicesOf(s) {
		for _, branch := range choice.branches {
			c.collectProperties(branch, all, seen)
		}
	}
	for _, dependent := range s.DependentSchemas {
		c.collectProperties(dependent, all, seen)
	}
	for _, conditional := range []*compiled.Schema{s.If, s.Then, s.Else} {
		c.collectProperties(conditional, all, seen)
	}
}

func (c *comparison) compareProperties(w, r *compiled.Schema) []reason {
	written, read := c.declared(w), c.declared(r)
	if !admits(c.typesOf(w), "object") || !c.spend(len(written)+len(read)) {
		return nil
	}
	var found []reason
	for _, name := range slices.Sorted(maps.Keys(read)) {
		if s, ok := written[name]; ok {
			found = appendReasons(found, underName("properties", name, c.compareInside(s, read[name])))
		} else {
			found = appendReasons(found, underName("properties", name, c.compareAdded(w, name, read[name])))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(written)) {
		if _, ok := read[name]; !ok {
			found = appendReasons(found, underName("properties", name, c.compareRemoved(written[name], r, name)))
		}
	}
	return found
}

// compareAdded compares a property that only the reader schema declares with the writer's schemas
// for undeclared names.
func (c *comparison) compareAdded(w *compiled.Schema, name string, read *compiled.Schema) []reason {
	sure, _ := c.undeclared(w, name)
	if len(sure) == 0 {
		sure = []*compiled.Schema{c.any}
	}
	var found []reason
	for _, s := range sure {
		if found = c.compareInside(s, read); len(found) == 0 {
			return nil
		}
	}
	if c.isOpen(w) {
		return one("PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", "the writer schema does not declare this property, so it allows any value: "+
			"declare it without a type, or close the content model with additionalProperties")
	}
	return append(one("PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
		"the writer schema allows this property through patternProperties or additionalProperties, with values that the reader schema rejects"), found...)
}

// compareRemoved compares a property that only the writer schema declares with the reader's schemas
// for undeclared names.
func (c *comparison) compareRemoved(written, r *compiled.Schema, name string) []reason {
	_, possible := c.undeclared(r, name)
	for _, s := range possible {
		found := c.compareInside(written, s)
		switch {
		case len(found) == 0:
		case isBool(s, false):
			return one("PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
				"the writer schema declares this property, but the reader schema rejects it as undeclared: declare it in both schemas")
		default:
			return append(one("PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
				"the writer schema declares this property, but it does not match patternProperties or additionalProperties of the reader schema"), found...)
		}
	}
	return nil
}

func (c *comparison) isOpen(s *compiled.Schema) bool {
	return len(s.PatternProperties) == 0 && isBool(c.restOfProperties(s).schema, true)
}

// undeclared returns the schemas that certainly apply, and those that may apply, to a name that s
// does not declare. The lists differ if a pattern cannot be evaluated.
func (c *comparison) undeclared(s *compiled.Schema, name string) (sure, possible []*compiled.Schema) {
	if !c.spend(1 + len(s.PatternProperties)) {
		return nil, nil
	}
	for _, p := range c.patternsOf(s) {
		match, known := c.matches(p, name)
		if match {
			sure = append(sure, s.PatternProperties[p])
		}
		if match || !known {
			possible = append(possible, s.PatternProperties[p])
		}
	}
	if len(sure) == 0 {
		possible = append(possible, c.restOfProperties(s).schema)
	}
	if len(possible) == 1 {
		sure = possible
	}
	return sure, possible
}

// patternsOf lists the keys of patternProperties in order.
func (c *comparison) patternsOf(s *compiled.Schema) []compiled.Regexp {
	if len(s.PatternProperties) == 0 {
		return nil
	}
	return c.patterns.get(s, func() []compiled.Regexp {
		return slices.SortedFunc(maps.Keys(s.PatternProperties), func(a, b compiled.Regexp) int {
			return strings.Compare(a.String(), b.String())
		})
	})
}
