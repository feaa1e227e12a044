package jsonschema

import (
	"maps"
	"slices"

	compiled "github.com/santhosh-tekuri/jsonschema/v6"
)

// merged returns a writer schema combined with the keywords of all schemas that it includes,
// because a guarantee may be spread over them: {"allOf": [{"type": "string"}, {"maxLength": 3}]} is
// a string of up to three characters. If two schemas have the same keyword, the first wins. The
// result may guarantee less than the original, but never more.
func (c *comparison) merged(s *compiled.Schema) *compiled.Schema {
	if len(c.included(s)) == 0 {
		return s
	}
	m, ok := c.merges[s]
	if ok {
		return m
	}
	all := *s
	c.merges[s] = s // for a schema that includes itself
	all.Properties, all.PatternProperties = maps.Clone(s.Properties), maps.Clone(s.PatternProperties)
	for _, part := range c.included(s) {
		c.merge(&all, c.merged(plain(part.schema)))
	}
	c.merges[s], c.merges[&all] = &all, &all
	return &all
}

func (c *comparison) merge(s, part *compiled.Schema) {
	// Maps are copied, which takes more memory than other work.
	if !c.spend(10 * (1 + len(part.Properties) + len(part.PatternProperties) + len(s.Required) + len(part.Required))) {
		return
	}
	types := c.typesOfBoth(s, part)
	s.Types = &types
	s.Required = slices.Concat(s.Required, part.Required)
	s.Properties = fillMap(s.Properties, part.Properties)
	s.PatternProperties = fillMap(s.PatternProperties, part.PatternProperties)
	if s.AdditionalProperties == nil {
		s.AdditionalProperties = part.AdditionalProperties
	}
	fill(&s.UnevaluatedProperties, part.UnevaluatedProperties)
	fill(&s.PropertyNames, part.PropertyNames)
	fill(&s.MaxProperties, part.MaxProperties)
	fill(&s.MinProperties, part.MinProperties)
	if s.Enum == nil && s.Const == nil {
		s.Enum, s.Const = part.Enum, part.Const
	}
	fill(&s.Maximum, part.Maximum)
	fill(&s.Minimum, part.Minimum)
	fill(&s.ExclusiveMaximum, part.ExclusiveMaximum)
	fill(&s.ExclusiveMinimum, part.ExclusiveMinimum)
	fill(&s.MultipleOf, part.MultipleOf)
	fill(&s.MaxLength, part.MaxLength)
	fill(&s.MinLength, part.MinLength)
	if s.Pattern == nil {
		s.Pattern = part.Pattern
	}
	fill(&s.MaxItems, part.MaxItems)
	fill(&s.MinItems, part.MinItems)
	s.UniqueItems = s.UniqueItems || part.UniqueItems
}

// typesOfBoth returns the types that both schemas allow. If there are none, no data is valid, and
// it returns the types of s.
func (c *comparison) typesOfBoth(s, part *compiled.Schema) compiled.Types {
	types := typesOf(s)
	if both := types & c.typesOf(part); !both.IsEmpty() {
		return both
	}
	return types
}

func fill[T any](to **T, from *T) {
	if *to == nil {
		*to = from
	}
}

func fillMap[K comparable, V any](to, from map[K]V) map[K]V {
	if to == nil {
		return maps.Clone(from)
	}
	for k, v := range from {
		if _, ok := to[k]; !ok {
			to[k] = v
		}
	}
	return to
}
