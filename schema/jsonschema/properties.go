package jsonschema

import (
	"maps"
	"slices"

	compiled "github.com/santhosh-tekuri/jsonschema/v6"
)

func (c *comparison) compareRequired(w, r *compiled.Schema) []reason {
	if len(r.Required) == 0 || !admits(c.typesOf(w), "object") || !c.spend(len(w.Required)+len(r.Required)) {
		return nil
	}
	promised := setOf(w.Required)
	var found []reason
	for _, name := range r.Required {
		if s := r.Properties[name]; promised[name] || s != nil && s.Default != nil {
			continue
		}
		if _, declared := w.Properties[name]; declared || c.isOpen(w) {
			found = appendReasons(found, underName("required", name, one("REQUIRED_ATTRIBUTE_ADDED",
				"the reader schema requires this property, but the writer schema does not: give it a default, or make it optional")))
		} else {
			found = appendReasons(found, underName("properties", name, one("REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL",
				"the reader schema requires this property, but the writer schema does not declare it: give it a default, or make it optional")))
		}
	}
	return found
}

func setOf(names []string) map[string]bool {
	set := make(map[string]bool, len(names))
	for _, name := range names {
		set[name] = true
	}
	return set
}

// comparePatternProperties compares each pattern of the reader with the same pattern of the writer.
// If the writer lacks the pattern, every writer schema that may apply to a matching name must be
// compatible.
func (c *comparison) comparePatternProperties(w, r *compiled.Schema) []reason {
	if len(r.PatternProperties) == 0 || !admits(c.typesOf(w), "object") {
		return nil
	}
	var found []reason
	names := slices.Sorted(maps.Keys(w.Properties))
	for _, p := range c.patternsOf(r) {
		if !c.spend(1 + len(names)) {
			return nil
		}
		read := r.PatternProperties[p]
		if written, ok := w.PatternProperties[p]; ok {
			found = appendReasons(found, underName("patternProperties", p.String(), c.compareInside(written, read)))
			continue
		}
		misfit := c.compareInside(c.restOfProperties(w).schema, read)
		for _, other := range c.patternsOf(w) {
			if len(misfit) > 0 {
				break
			}
			misfit = c.compareInside(w.PatternProperties[other], read)
		}
		for _, name := range names {
			if len(misfit) > 0 {
				break
			}
			if match, known := c.matches(p, name); match || !known {
				misfit = c.compareInside(w.Properties[name], read)
			}
		}
		switch {
		case len(misfit) == 0:
		case c.isOpen(w):
			found = appendReasons(found, underName("patternProperties", p.String(), one("PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
				"the writer schema allows any value for properties that match this pattern%s", closestMismatch(misfit))))
		default:
			found = appendReasons(found, underName("patternProperties", p.String(), one("PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
				"the writer schema may allow properties that match this pattern, with values that the reader schema rejects%s", closestMismatch(misfit))))
		}
	}
	return found
}

// compareAdditionalProperties compares the properties that match none of the reader's declared
// names and patterns.
func (c *comparison) compareAdditionalProperties(w, r *compiled.Schema) []reason {
	read := c.restOfProperties(r)
	if isBool(read.schema, true) || !admits(c.typesOf(w), "object") {
		return nil
	}
	found := c.compareRest(c.restOfProperties(w), read)
	for _, p := range c.patternsOf(w) {
		if _, ok := r.PatternProperties[p]; ok {
			continue
		}
		if misfit := c.compareInside(w.PatternProperties[p], read.schema); len(misfit) > 0 {
			found = appendReasons(found, underName("patternProperties", p.String(),
				one("PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
					"the writer schema allows properties that match this pattern, but the reader schema lacks the pattern%s", closestMismatch(misfit))))
		}
	}
	return found
}

func (c *comparison) comparePropertySizes(w, r *compiled.Schema) []reason {
	if !admits(c.typesOf(w), "object") {
		return nil
	}
	return slices.Concat(
		atMost("maxProperties", "MAX_PROPERTIES", w.MaxProperties, r.MaxProperties),
		atLeast("minProperties", "MIN_PROPERTIES", w.MinProperties, r.MinProperties),
		under("propertyNames", c.compareInside(c.orAny(w.PropertyNames), c.orAny(r.PropertyNames))),
	)
}

// dependencies holds the constraints that apply when a property is present, from the keywords of
// all drafts.
type dependencies struct {
	names   map[string][]string
	schemas map[string]*compiled.Schema
}

func dependenciesOf(s *compiled.Schema) dependencies {
	d := dependencies{maps.Clone(s.DependentRequired), maps.Clone(s.DependentSchemas)}
	if s.Dependencies == nil {
		return d
	}
	if d.names == nil {
		d.names = map[string][]string{}
	}
	if d.schemas == nil {
		d.schemas = map[string]*compiled.Schema{}
	}
	for name, value := range s.Dependencies {
		switch value := value.(type) {
		case []string:
			d.names[name] = append(slices.Clip(d.names[name]), value...)
		case *compiled.Schema:
			d.schemas[name] = value
		}
	}
	return d
}

func (c *comparison) compareDependencies(w, r *compiled.Schema) []reason {
	size := len(r.Dependencies) + len(r.DependentRequired) + len(r.DependentSchemas)
	if size == 0 || !admits(c.typesOf(w), "object") || !c.spend(size+len(w.Dependencies)+len(w.DependentRequired)+len(w.DependentSchemas)) {
		return nil
	}
	written, read := dependenciesOf(w), dependenciesOf(r)
	var found []reason
	for _, name := range slices.Sorted(maps.Keys(read.names)) {
		found = appendReasons(found, underName("dependencies", name, c.compareDependentNames(written.names[name], read.names[name], w.Required)))
	}
	for _, name := range slices.Sorted(maps.Keys(read.schemas)) {
		misfit := c.compare(w, read.schemas[name])
		if s := written.schemas[name]; s != nil && len(misfit) > 0 {
			misfit = c.compare(s, read.schemas[name])
		} else if len(misfit) > 0 {
			misfit = one("DEPENDENCY_SCHEMA_ADDED", "the reader schema adds a dependent schema for this property%s", closestMismatch(misfit))
		}
		found = appendReasons(found, underName("dependencies", name, misfit))
	}
	return found
}

func (c *comparison) compareDependentNames(written, read, required []string) []reason {
	if !c.spend(len(written) + len(read) + len(required)) {
		return nil
	}
	promised, demanded := setOf(slices.Concat(written, required)), setOf(read)
	missing := slices.DeleteFunc(slices.Clone(read), func(name string) bool { return promised[name] })
	switch {
	case len(missing) == 0:
		return nil
	case written == nil:
		return one("DEPENDENCY_ARRAY_ADDED", "the reader schema requires %.100q together with this property, but the writer schema does not", missing[0])
	case !slices.ContainsFunc(written, func(name string) bool { return !demanded[name] }):
		return one("DEPENDENCY_ARRAY_EXTENDED", "the reader schema requires %.100q together with this property, but the writer schema does not", missing[0])
	}
	return one("DEPENDENCY_ARRAY_CHANGED", "the reader schema requires %.100q together with this property, but the writer schema does not", missing[0])
}
