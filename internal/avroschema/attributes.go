package avroschema

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

const (
	// The library converts each number with an exponent to an exact fraction. numberBytesMax bounds
	// one number, and exponentsMax the sum of all exponents. It skips those above exponentMax.
	numberBytesMax, exponentsMax, exponentMax = 2000, 2_000_000, 1 << 16
	// strayWeightMax bounds the values in stray attributes. Each counts for its depth squared.
	strayWeightMax = 50_000
)

var (
	errNumbers = fmt.Errorf("a number has more than %d characters, or all exponents add up to more than %d: use shorter numbers", numberBytesMax, exponentsMax)
	errStray   = errors.New(`a type that does not use the attribute "fields", "items" or "values" has a default or very many values in it: ` +
		"remove or rename the attribute")
)

// numbersFit counts the numbers in a JSON value, and reports whether they are within the limits.
func (r *reader) numbersFit(v any) bool {
	switch v := v.(type) {
	case json.Number:
		if i := strings.IndexAny(string(v), "eE"); i >= 0 {
			exponent, _ := strconv.ParseInt(string(v[i+1:]), 10, 32) // out of range, it is the nearest value
			r.exponents += int(min(max(exponent, -exponent), exponentMax))
		}
		return len(v) <= numberBytesMax && r.exponents <= exponentsMax
	case []any:
		for _, one := range v {
			if !r.numbersFit(one) {
				return false
			}
		}
	case map[string]any:
		for _, one := range v {
			if !r.numbersFit(one) {
				return false
			}
		}
	}
	return true
}

// checkStray limits the attributes of a type that belong to another kind of type, such as "items"
// of an int. The library reads them as schemas, and resolves their defaults in exponential time.
func (r *reader) checkStray(v map[string]any, space string) error {
	kind, _ := v["type"].(string)
	for _, key := range []string{"fields", "items", "values"} {
		if inner := v[key]; inner != nil && key != definingKeys[kind] && !r.strayFits(inner, 1) {
			return errStray
		}
	}
	if v["name"] != nil && !named(v) {
		name, _ := fullName(v, space)
		return r.countName("", name)
	}
	return nil
}

// strayFits counts a value of a stray attribute, and reports whether it is allowed.
func (r *reader) strayFits(v any, depth int) bool {
	r.strayWeight += depth * depth
	switch v := v.(type) {
	case []any:
		for _, one := range v {
			if !r.strayFits(one, depth+1) {
				return false
			}
		}
	case map[string]any:
		for key, one := range v {
			if key == "default" && depth > 1 || !r.strayFits(one, depth+1) { // a field is in an array
				return false
			}
		}
	}
	return r.strayWeight <= strayWeightMax
}
