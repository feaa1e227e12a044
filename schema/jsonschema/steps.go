package jsonschema

import (
	"encoding/json"
	"math/big"
	"slices"
	"strings"

	compiled "github.com/santhosh-tekuri/jsonschema/v6"
)

// formatBytesMax limits a string with a format. The library splits it, which can take 16 times its
// size.
const formatBytesMax = 64 << 10

// limitsLength reports whether formatBytesMax applies. A URI can hold a file, and is not split.
func limitsLength(f *compiled.Format) bool {
	return f != nil && !slices.Contains([]string{"uri", "iri", "uri-reference", "iri-reference"}, f.Name)
}

// count makes a part of the schema count its steps. The check of the format is the only callback
// that comes before the parts below. Boolean schemas, type, const and enum come earlier, and each
// failure leaves an error in memory, so they move into the callback. So does uniqueItems, for which
// the library can take quadratic time.
func (v *validation) count(part *compiled.Schema) {
	// At a cycle of $ref, the library joins the locations of all parts on the way, in quadratic time.
	part.Location = ""
	v.lists = v.lists || part.UnevaluatedProperties != nil || part.UnevaluatedItems != nil
	if part.PropertyNames != nil {
		// The library starts a new validation for each name, which is not below v.opposite.
		part.PropertyNames = v.negate(v.negate(part.PropertyNames))
	}
	var moved *compiled.Schema
	if part.Const != nil || part.Enum != nil || part.Format != nil {
		moved = &compiled.Schema{Const: part.Const, Enum: part.Enum, Format: part.Format}
	}
	var types []string
	if part.Types != nil {
		types = part.Types.ToStrings()
	}
	never, unique := part.Bool != nil && !*part.Bool, part.UniqueItems
	part.Bool, part.Types, part.Const, part.Enum, part.UniqueItems = nil, nil, nil, nil, false
	part.Format = &compiled.Format{Validate: func(value any) error {
		v.step(value)
		if never || len(types) > 0 && !hasType(value, types) || unique && v.hasDuplicates(value) {
			return ErrMisfit
		}
		if v.countDependencies(part, value); moved == nil {
			return nil
		}
		if text, _ := value.(string); len(text) > formatBytesMax && limitsLength(moved.Format) {
			panic(validationAbort{ErrWork})
		}
		return moved.Validate(value)
	}}
}

// negate returns "not" of a part. It copies a compiled schema, because $dynamicRef reads private
// fields of all schemas around it.
func (v *validation) negate(part *compiled.Schema) *compiled.Schema {
	not := *v.opposite
	not.Not, not.Format, not.Location = part, nil, ""
	return &not
}

// countDependencies counts a step for each dependency that applies, because each can leave an
// error.
func (v *validation) countDependencies(part *compiled.Schema, value any) {
	if len(part.Dependencies)+len(part.DependentRequired) == 0 {
		return
	}
	object, _ := value.(map[string]any)
	for name := range object {
		if part.Dependencies[name] != nil || part.DependentRequired[name] != nil {
			v.spend(1)
		}
	}
}

// hasType reports whether a value has one of the types.
func hasType(value any, types []string) bool {
	name := "null"
	switch value := value.(type) {
	case bool:
		name = "boolean"
	case string:
		name = "string"
	case []any:
		name = "array"
	case map[string]any:
		name = "object"
	case json.Number:
		return slices.Contains(types, "number") || slices.Contains(types, "integer") && isInteger(value)
	}
	return slices.Contains(types, name)
}

func isInteger(n json.Number) bool {
	if !strings.ContainsAny(string(n), ".eE") {
		return true
	}
	exact, ok := new(big.Rat).SetString(string(n))
	return ok && exact.IsInt()
}

// hasDuplicates reports whether a value is an array with two equal items.
func (v *validation) hasDuplicates(value any) bool {
	const bytesPerStep = 256
	items, _ := value.([]any)
	if len(items) < 2 {
		return false
	}
	v.spend(len(items) / membersPerStep)
	seen := make(map[string]bool, len(items))
	for _, item := range items {
		text := normalize(item)
		if v.spend(len(text) / bytesPerStep); seen[text] {
			return true
		}
		seen[text] = true
	}
	return false
}
