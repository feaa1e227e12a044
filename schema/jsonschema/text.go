package jsonschema

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"net/url"
	"slices"
	"strconv"
	"strings"

	compiled "github.com/santhosh-tekuri/jsonschema/v6"
)

const (
	// partsMax limits the objects and booleans in a schema and its references. For each, the compiler
	// scans all earlier schemas, which takes half a second at this limit.
	partsMax = 10_000
	// placesMax limits the number of parts times the number of addressable locations, which the
	// compiler also scans. A location outside definitions makes it copy its index.
	placesMax, placeOutside = 20_000_000, 10
	// levelsMax and pathBytesMax limit the paths to the parts, which the compiler copies many times.
	levelsMax    = 100
	pathBytesMax = 2 << 20
	// weightMax limits the memory of all values, also scalars. For each, the compiler may build
	// a pointer, an address, and an error with a list of its levels. About 90,000 values fit.
	weightMax, valueWeight, levelWeight = 32 << 20, 256, 16
	// addressBytesMax limits the address of a referenced schema, which each of its parts copies.
	addressBytesMax = 1024
	// numberBytesMax and exponentMax limit numbers, because arithmetic on them is exact. A double has
	// exponents up to 308.
	numberBytesMax = 100
	exponentMax    = 400
)

// compileCost measures the properties of schemas that determine the cost of compiling them.
type compileCost struct {
	parts     int
	pathBytes int
	places    int
	weight    int
	compared  int // see comparedMax
	indexes   indexCheck
	// For the current document: the keywords that hold definitions, and the $ref pointers to other
	// locations.
	definitions []string
	outside     map[string]bool
}

// decode parses JSON and checks that the cost of compiling it is within the limits.
func decode(text string, size *compileCost) (any, error) {
	doc, err := compiled.UnmarshalJSON(strings.NewReader(text))
	if err != nil {
		return nil, syntaxFault(err)
	}
	return doc, size.addDocument(doc)
}

// addDocument counts a whole schema.
func (e *compileCost) addDocument(doc any) error {
	e.outside, e.definitions = map[string]bool{}, []string{"definitions"}
	if object, ok := doc.(map[string]any); ok {
		if dialect, _ := object["$schema"].(string); strings.Contains(dialect, "/draft/20") {
			e.definitions = []string{"definitions", "$defs"}
		}
	}
	e.indexes.addValue(anyIndex, doc)
	if err := e.add(doc, 0, 0, 0); err != nil {
		return err
	}
	return e.indexes.err
}

// add counts a value at the given nesting level and path length in bytes. base is the length of the
// ids around the value, against which the compiler resolves each $id and $ref.
func (e *compileCost) add(value any, levels, path, base int) error {
	if levels > levelsMax { // before the descent, because addKeyword can read all values below
		return e.check(levels)
	}
	e.weight += valueWeight + levels*levelWeight + path
	switch value := value.(type) {
	case json.Number:
		return checkNumber(string(value))
	case bool:
		e.parts++
		e.pathBytes += path
	case []any:
		for _, v := range value {
			e.indexes.addValue(anyIndex, v)
			if err := e.add(v, levels+1, path+len("/0000"), base); err != nil {
				return err
			}
		}
	case map[string]any:
		e.parts++
		e.pathBytes += path
		e.addPlaces(value)
		for _, keyword := range []string{"id", "$id"} {
			id, _ := value[keyword].(string)
			base += len(id)
		}
		e.weight += base
		for name, v := range value {
			e.indexes.addValue(name, v)
			e.addKeyword(name, v)
			if err := e.add(v, levels+1, path+len("/")+pointerBytes(name), base); err != nil {
				return err
			}
		}
	}
	return e.check(levels)
}

// pointerBytes returns the length of a name in a JSON pointer, which escapes two characters.
func pointerBytes(name string) int {
	return len(name) + strings.Count(name, "/") + strings.Count(name, "~")
}

// addPlaces counts the ids and anchors of an object, and a $ref that points outside the
// definitions.
func (e *compileCost) addPlaces(object map[string]any) {
	for _, keyword := range []string{"id", "$id", "$anchor", "$dynamicAnchor"} {
		if _, ok := object[keyword].(string); ok {
			e.places++
		}
	}
	for _, keyword := range []string{"$ref", "$recursiveRef", "$dynamicRef"} {
		ref, _ := object[keyword].(string)
		_, fragment, _ := strings.Cut(ref, "#")
		fragment, _ = url.PathUnescape(fragment) // the compiler refuses an invalid one
		if pointer, ok := strings.CutPrefix(fragment, "/"); ok {
			e.addPointer(pointer)
		}
	}
}

// addPointer counts a JSON pointer, which comes without its first slash.
func (e *compileCost) addPointer(pointer string) {
	e.indexes.addPointer(pointer)
	root, name, _ := strings.Cut(pointer, "/")
	inside := slices.Contains(e.definitions, root) && !strings.Contains(name, "/")
	if pointer != "" && !inside && !e.outside[pointer] {
		e.outside[pointer] = true
		e.places += placeOutside
	}
}

func (e *compileCost) check(levels int) error {
	switch {
	case e.parts > partsMax:
		return fmt.Errorf("has, with its references, more than %d objects: split it into smaller schemas", partsMax)
	case e.parts*e.places > placesMax:
		return errors.New("has too many $id and $anchor for its size, or $ref to places outside its definitions: " +
			"move those schemas to definitions, or with a $schema from 2019 on to $defs")
	case levels > levelsMax || e.pathBytes > pathBytesMax:
		return fmt.Errorf("is nested too deeply for its size, or deeper than %d levels: move inner schemas to definitions", levelsMax)
	case e.compared > comparedMax:
		return errors.New("has too many arrays or objects in an enum or a list of names: use a shorter list, or anyOf with const")
	case e.weight > weightMax:
		return errors.New("has, with its references, too many values for the length of their paths: use shorter lists, property names and $id")
	}
	return nil
}

func checkNumber(text string) error {
	_, exponent, _ := strings.Cut(strings.ToLower(text), "e")
	if n, err := strconv.Atoi(exponent); len(text) > numberBytesMax || exponent != "" && (err != nil || max(n, -n) > exponentMax) {
		return fmt.Errorf("has the number %.20s…, which is outside the supported range: use at most %d digits and exponents up to %d",
			text, numberBytesMax, exponentMax)
	}
	return nil
}

// compact removes white space from JSON and changes nothing else.
func compact(text string) (string, error) {
	var out bytes.Buffer
	if err := json.Compact(&out, []byte(text)); err != nil {
		return "", syntaxFault(err)
	}
	return out.String(), nil
}

// normalize returns a value as JSON with sorted keys and normalized numbers.
func normalize(value any) string {
	var out bytes.Buffer
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(normalNumbers(value)); err != nil {
		panic(fmt.Sprintf("write what was read as JSON: %v", err))
	}
	return strings.TrimSuffix(out.String(), "\n")
}

// normalNumbers returns a copy of a value with normalized numbers.
func normalNumbers(value any) any {
	switch value := value.(type) {
	case json.Number:
		return normalNumber(value)
	case []any:
		list := make([]any, len(value))
		for i, v := range value {
			list[i] = normalNumbers(v)
		}
		return list
	case map[string]any:
		object := make(map[string]any, len(value))
		for name, v := range value {
			object[name] = normalNumbers(v)
		}
		return object
	}
	return value
}

// normalNumber formats 1, 1.0 and 10e-1 as 1. Only long numbers get an exponent. 512 bits
// distinguish any two numbers of numberBytesMax digits.
func normalNumber(n json.Number) json.Number {
	exact, ok := new(big.Rat).SetString(string(n))
	if !ok {
		return n
	}
	if places, _ := exact.FloatPrec(); places <= 30 {
		if text := exact.FloatString(places); len(text) <= 40 {
			return json.Number(text)
		}
	}
	return json.Number(new(big.Float).SetPrec(512).SetRat(exact).Text('e', -1))
}
