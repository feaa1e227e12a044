package jsonschema

import (
	"encoding/json"
	"errors"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// comparedMax limits the values that the compiler may compare to find duplicates in lists. Its hash
// ignores signs and nesting, so all arrays and objects of a list can collide. An enum of 700
// objects with three fields fits.
const comparedMax = 2_000_000

// addKeyword counts the cost that only some keywords have.
func (e *compileCost) addKeyword(name string, value any) {
	array, _ := value.([]any)
	object, _ := value.(map[string]any)
	switch name {
	case "enum", "required", "type":
		e.addUniqueList(array)
	case "dependencies", "dependentRequired":
		for _, member := range object {
			if names, ok := member.([]any); ok {
				e.addUniqueList(names)
			} else {
				e.addSubschema(member)
			}
		}
	case "allOf", "anyOf", "oneOf", "items", "prefixItems":
		for _, member := range array {
			e.addSubschema(member)
		}
	case "properties", "patternProperties", "dependentSchemas":
		for _, member := range object {
			e.addSubschema(member)
		}
	}
}

// addSubschema counts a value in the place of a schema. The compiler does not validate a document
// with an address at json-schema.org, and there makes a part of any value.
func (e *compileCost) addSubschema(value any) {
	switch value.(type) {
	case bool, map[string]any: // add counts these
	default:
		e.parts++
	}
}

// addUniqueList counts a list for which the meta-schema has uniqueItems.
func (e *compileCost) addUniqueList(items []any) {
	n, cost := 0, 0
	for _, item := range items {
		switch item.(type) {
		case []any, map[string]any:
			n, cost = n+1, cost+equalityCost(item)
		}
	}
	e.compared += n * cost
}

// equalityCost returns the work to compare a value with another. A short scalar counts for one.
func equalityCost(value any) int {
	const digitsPerValue, bytesPerValue, exponentCost = 8, 1024, 16
	var members iter.Seq[any]
	switch value := value.(type) {
	case json.Number:
		if strings.ContainsAny(string(value), "eE") {
			return exponentCost
		}
		return 1 + len(value)/digitsPerValue
	case string:
		return 1 + len(value)/bytesPerValue
	case []any:
		members = slices.Values(value)
	case map[string]any:
		members = maps.Values(value)
	default:
		return 1
	}
	cost := 1
	for member := range members {
		cost += equalityCost(member)
	}
	return cost
}

// indexCheck finds pointers with an array index such as 00 or +0, which RFC 6901 forbids. The
// compiler accepts them, and compiles the target again for each spelling. A property may have such
// a name, so the token counts as an index only after a name that holds an array somewhere.
type indexCheck struct {
	uses map[string]int // by name: the bits holdsArray and precedesPadded
	err  error
}

const (
	holdsArray, precedesPadded = 1, 2
	// anyIndex is the name of a whole document, of an item, and of a field whose name is a number.
	anyIndex = "0"
)

func (c *indexCheck) addValue(name string, value any) {
	if _, ok := value.([]any); ok {
		c.addUse(name, holdsArray)
	}
}

func (c *indexCheck) addPointer(pointer string) {
	parent := anyIndex
	for token := range strings.SplitSeq(pointer, "/") {
		if n, err := strconv.Atoi(token); err == nil && n >= 0 && strconv.Itoa(n) != token {
			c.addUse(strings.ReplaceAll(strings.ReplaceAll(parent, "~1", "/"), "~0", "~"), precedesPadded)
		}
		parent = token
	}
}

func (c *indexCheck) addUse(name string, use int) {
	if _, err := strconv.Atoi(name); err == nil {
		name = anyIndex
	}
	if c.uses == nil {
		c.uses = map[string]int{}
	}
	if c.uses[name] |= use; c.uses[name] == holdsArray|precedesPadded {
		c.err = errors.New("has a $ref whose array index has a sign or a leading zero: write the index as a plain number")
	}
}
