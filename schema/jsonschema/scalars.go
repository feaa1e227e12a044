package jsonschema

import (
	"encoding/json"
	"math/big"
	"slices"
	"strconv"

	compiled "github.com/santhosh-tekuri/jsonschema/v6"
)

// typesOf returns the types that a schema's own keywords allow. number includes integer.
func (c *comparison) typesOf(s *compiled.Schema) compiled.Types {
	return c.types.get(s, func() compiled.Types { return typesOf(s) })
}

func typesOf(s *compiled.Schema) compiled.Types {
	var types compiled.Types
	switch {
	case s.Types != nil:
		types = *s.Types
	case s.Enum != nil || s.Const != nil:
		for _, v := range valuesOf(s) {
			types.Add(typeName(v))
		}
	default:
		types = spokenTypes(s)
	}
	if types.IsEmpty() {
		for _, name := range []string{"null", "boolean", "string", "array", "object", "number"} {
			types.Add(name)
		}
	}
	if admits(types, "number") {
		types.Add("integer")
	}
	return types
}

func admits(types compiled.Types, name string) bool {
	var one compiled.Types
	one.Add(name)
	return types&one != 0
}

func typeName(value any) string {
	switch value := value.(type) {
	case nil:
		return "null"
	case bool:
		return "boolean"
	case string:
		return "string"
	case []any:
		return "array"
	case map[string]any:
		return "object"
	case json.Number:
		if n, ok := new(big.Rat).SetString(string(value)); ok && n.IsInt() {
			return "integer"
		}
	}
	return "number"
}

func (c *comparison) compareTypes(w, r *compiled.Schema) []reason {
	written, read := c.typesOf(w), c.typesOf(r)
	missing := written &^ read
	switch {
	case missing.IsEmpty():
		return nil
	case written&read == read:
		return one("TYPE_NARROWED", "the writer schema allows %s, but the reader schema does not", wordTypes(missing))
	}
	return one("TYPE_CHANGED", "the writer schema has type %s, but the reader schema has type %s", wordTypes(written), wordTypes(read))
}

func wordTypes(types compiled.Types) string {
	words := ""
	for _, name := range types.ToStrings() {
		if name == "integer" && admits(types, "number") {
			continue
		}
		if words != "" {
			words += " or "
		}
		words += name
	}
	return words
}

// valuesOf lists the values of enum and const.
func valuesOf(s *compiled.Schema) []any {
	switch {
	case s.Const != nil:
		return []any{*s.Const}
	case s.Enum != nil:
		return s.Enum.Values
	}
	return nil
}

// valueSet returns the values of enum and const in normal form, or nil without these keywords.
func (c *comparison) valueSet(s *compiled.Schema) map[string]bool {
	if s.Enum == nil && s.Const == nil {
		return nil
	}
	return c.values.get(s, func() map[string]bool {
		set := map[string]bool{}
		for _, v := range valuesOf(s) {
			set[valueText(v)] = true
		}
		return set
	})
}

// valueText is equal for equal values.
func valueText(value any) string {
	switch value := value.(type) {
	case string:
		return strconv.Quote(value)
	case json.Number:
		return string(normalNumber(value))
	}
	return normalize(value)
}

func (c *comparison) compareValues(w, r *compiled.Schema) []reason {
	written, read := c.valueSet(w), c.valueSet(r)
	if read == nil || !c.spend(len(written)+len(read)) {
		return nil
	}
	keyword := "enum"
	if r.Const != nil {
		keyword = "const"
	}
	if written == nil {
		return under(keyword, one("ENUM_ARRAY_NARROWED", "the reader schema allows only the listed values, but the writer schema has no such list"))
	}
	missing, example := 0, ""
	for value := range written {
		if !read[value] {
			missing++
			if example == "" || value < example {
				example = value
			}
		}
	}
	switch {
	case missing == 0:
		return nil
	case missing+len(read) == len(written):
		return under(keyword, one("ENUM_ARRAY_NARROWED", "the writer schema allows the value %.100s, but the reader schema does not", example))
	}
	return under(keyword, one("ENUM_ARRAY_CHANGED", "the writer schema allows the value %.100s, but the reader schema does not", example))
}

func (c *comparison) compareNumbers(w, r *compiled.Schema) []reason {
	if !admits(c.typesOf(w), "integer") {
		return nil
	}
	return slices.Concat(
		numericBound{"maximum", "MAXIMUM", 1, w.Maximum, w.ExclusiveMaximum}.compare(r.Maximum, false),
		numericBound{"minimum", "MINIMUM", -1, w.Minimum, w.ExclusiveMinimum}.compare(r.Minimum, false),
		numericBound{"exclusiveMaximum", "EXCLUSIVE_MAXIMUM", 1, w.ExclusiveMaximum, w.Maximum}.compare(r.ExclusiveMaximum, true),
		numericBound{"exclusiveMinimum", "EXCLUSIVE_MINIMUM", -1, w.ExclusiveMinimum, w.Minimum}.compare(r.ExclusiveMinimum, true),
		c.compareMultiples(w, r),
	)
}

// numericBound is a bound of the writer schema. same is the value of keyword, and other is the
// value of its inclusive or exclusive counterpart. sign is 1 for upper bounds and -1 for lower
// bounds.
type numericBound struct {
	keyword, kind string
	sign          int
	same, other   *big.Rat
}

// compare checks the bound against the reader's value for the same keyword.
func (l numericBound) compare(read *big.Rat, exclusive bool) []reason {
	if read == nil || l.same != nil && l.same.Cmp(read)*l.sign <= 0 {
		return nil
	}
	if l.other != nil {
		if side := l.other.Cmp(read) * l.sign; side < 0 || side == 0 && !exclusive {
			return nil
		}
	}
	if l.same == nil {
		return under(l.keyword, one(l.kind+"_ADDED", "the reader schema sets this limit to %s, but the writer schema does not set it", number(read)))
	}
	change := "_DECREASED"
	if l.sign < 0 {
		change = "_INCREASED"
	}
	return under(l.keyword, one(l.kind+change, "the limit is %s in the writer schema, but %s in the reader schema", number(l.same), number(read)))
}

func number(n *big.Rat) string {
	near, _ := n.Float64()
	return strconv.FormatFloat(near, 'g', -1, 64)
}

func (c *comparison) compareMultiples(w, r *compiled.Schema) []reason {
	if r.MultipleOf == nil || r.MultipleOf.Sign() == 0 {
		return nil
	}
	written := w.MultipleOf
	if written == nil && !admits(c.typesOf(w), "number") {
		written = big.NewRat(1, 1)
	}
	switch {
	case written == nil:
		return under("multipleOf", one("MULTIPLE_OF_ADDED", "the writer schema allows any number, but the reader schema requires a multiple of %s",
			number(r.MultipleOf)))
	case new(big.Rat).Quo(written, r.MultipleOf).IsInt():
		return nil
	}
	kind := "MULTIPLE_OF_CHANGED"
	if written.Sign() != 0 && new(big.Rat).Quo(r.MultipleOf, written).IsInt() {
		kind = "MULTIPLE_OF_EXPANDED"
	}
	return under("multipleOf", one(kind, "the writer schema allows multiples of %s, but the reader schema requires multiples of %s",
		number(written), number(r.MultipleOf)))
}

func (c *comparison) compareStrings(w, r *compiled.Schema) []reason {
	if !admits(c.typesOf(w), "string") {
		return nil
	}
	found := slices.Concat(
		atMost("maxLength", "MAX_LENGTH", w.MaxLength, r.MaxLength),
		atLeast("minLength", "MIN_LENGTH", w.MinLength, r.MinLength),
	)
	switch {
	case r.Pattern == nil || w.Pattern != nil && w.Pattern.String() == r.Pattern.String():
		return found
	case w.Pattern == nil:
		return append(found, under("pattern", one("PATTERN_ADDED", "the writer schema has no pattern, but the reader schema requires %.100q", r.Pattern))...)
	}
	return append(found, under("pattern", one("PATTERN_CHANGED",
		"the pattern is %.100q in the writer schema, but %.100q in the reader schema: use the same pattern in both", w.Pattern, r.Pattern))...)
}

// atMost compares upper bounds of a size.
func atMost(keyword, kind string, w, r *int) []reason {
	switch {
	case r == nil || w != nil && *w <= *r:
		return nil
	case w == nil:
		return under(keyword, one(kind+"_ADDED", "the reader schema sets this limit to %d, but the writer schema does not set it", *r))
	}
	return under(keyword, one(kind+"_DECREASED", "the writer schema allows up to %d, but the reader schema allows at most %d", *w, *r))
}

// atLeast compares lower bounds of a size.
func atLeast(keyword, kind string, w, r *int) []reason {
	switch {
	case r == nil || *r == 0 || w != nil && *w >= *r:
		return nil
	case w == nil:
		return under(keyword, one(kind+"_ADDED", "the reader schema sets this limit to %d, but the writer schema does not set it", *r))
	}
	return under(keyword, one(kind+"_INCREASED", "the writer schema requires at least %d, but the reader schema requires at least %d", *w, *r))
}
