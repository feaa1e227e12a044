package jsonschema

import (
	"slices"
	"strconv"

	compiled "github.com/santhosh-tekuri/jsonschema/v6"
)

// hopsMax limits the length of a chain of schemas that only refer to another. A longer chain is
// treated as a cycle.
const hopsMax = 100

// includedSchema is a schema that another includes. Both apply to the same data.
type includedSchema struct {
	path   string
	schema *compiled.Schema
}

// alternatives is the branches of anyOf or oneOf.
type alternatives struct {
	keyword  string
	branches []*compiled.Schema
}

func isBool(s *compiled.Schema, value bool) bool {
	return s.Bool != nil && *s.Bool == value
}

// references returns the targets of $ref, $recursiveRef and $dynamicRef. Dynamic references are
// resolved statically, within their own document.
func references(s *compiled.Schema) []*compiled.Schema {
	var refs []*compiled.Schema
	if s.Ref != nil {
		refs = append(refs, s.Ref)
	}
	if s.RecursiveRef != nil {
		refs = append(refs, s.RecursiveRef)
	}
	if s.DynamicRef != nil {
		refs = append(refs, s.DynamicRef.Ref)
	}
	return refs
}

// included returns the schemas that always apply in addition to the keywords of s.
func (c *comparison) included(s *compiled.Schema) []includedSchema {
	return c.parts.get(s, func() []includedSchema {
		var parts []includedSchema
		for _, ref := range references(s) {
			parts = append(parts, includedSchema{"", ref})
		}
		for i, member := range s.AllOf {
			parts = append(parts, includedSchema{"allOf/" + strconv.Itoa(i), member})
		}
		return parts
	})
}

func choicesOf(s *compiled.Schema) []alternatives {
	var choices []alternatives
	if len(s.AnyOf) > 0 {
		choices = append(choices, alternatives{"anyOf", s.AnyOf})
	}
	if len(s.OneOf) > 0 {
		choices = append(choices, alternatives{"oneOf", s.OneOf})
	}
	return choices
}

// plain follows schemas that only refer to one other schema.
func plain(s *compiled.Schema) *compiled.Schema {
	for range hopsMax {
		if !silent(s) {
			return s
		}
		refs := references(s)
		if len(refs)+len(s.AllOf)+len(s.AnyOf)+len(s.OneOf) != 1 {
			return s
		}
		s = slices.Concat(refs, s.AllOf, s.AnyOf, s.OneOf)[0]
	}
	return s
}

// onlyChoice returns the branches of a schema that consists of one choice.
func onlyChoice(s *compiled.Schema) []*compiled.Schema {
	if choices := choicesOf(s); len(choices) == 1 && len(references(s))+len(s.AllOf) == 0 && silent(s) {
		return choices[0].branches
	}
	return nil
}

// silent reports whether a schema has no constraints except references, allOf, anyOf and oneOf.
func silent(s *compiled.Schema) bool {
	return s.Bool == nil && s.Types == nil && s.Enum == nil && s.Const == nil && s.Not == nil && s.If == nil && spokenTypes(s) == 0
}

// spokenTypes returns the types that the keywords of a schema apply to.
func spokenTypes(s *compiled.Schema) compiled.Types {
	var types compiled.Types
	if s.Maximum != nil || s.Minimum != nil || s.ExclusiveMaximum != nil || s.ExclusiveMinimum != nil || s.MultipleOf != nil {
		types.Add("number")
	}
	if s.MaxLength != nil || s.MinLength != nil || s.Pattern != nil {
		types.Add("string")
	}
	if s.Items != nil || s.AdditionalItems != nil || s.PrefixItems != nil || s.Items2020 != nil || s.UnevaluatedItems != nil ||
		s.MaxItems != nil || s.MinItems != nil || s.UniqueItems || s.Contains != nil {
		types.Add("array")
	}
	if s.Properties != nil || s.PatternProperties != nil || s.AdditionalProperties != nil || s.UnevaluatedProperties != nil ||
		s.Required != nil || s.PropertyNames != nil || s.MaxProperties != nil || s.MinProperties != nil ||
		s.Dependencies != nil || s.DependentRequired != nil || s.DependentSchemas != nil {
		types.Add("object")
	}
	return types
}
