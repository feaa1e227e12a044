package jsonschema

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strconv"
	"strings"

	compiled "github.com/santhosh-tekuri/jsonschema/v6"
)

const (
	// partsMax bounds the objects and booleans in a text and its references. For each the
	// compiler looks through all schemas before it: that many take it half a second.
	partsMax = 10_000
	// placesMax bounds the parts times the places that have an address, which it looks
	// through as well. A place outside definitions costs it a copy of its index.
	placesMax, placeOutside = 20_000_000, 10
	// levelsMax and pathBytesMax bound the paths to the parts, which it copies many times.
	levelsMax    = 100
	pathBytesMax = 2 << 20
	// numberBytesMax and exponentMax bound numbers, which are calculated with exactly. A
	// double has exponents up to 308.
	numberBytesMax = 100
	exponentMax    = 400
)

// extent is how large texts are in what they cost.
type extent struct {
	parts     int
	pathBytes int
	places    int
	// Of the text at hand: what it calls its definitions, and the pointers that its $ref have
	// to other places.
	definitions []string
	outside     map[string]bool
}

// decode reads a text whose cost is bounded.
func decode(text string, size *extent) (any, error) {
	doc, err := compiled.UnmarshalJSON(strings.NewReader(text))
	if err != nil {
		return nil, syntaxFault(err)
	}
	size.outside, size.definitions = map[string]bool{}, []string{"definitions"}
	if object, ok := doc.(map[string]any); ok {
		if dialect, _ := object["$schema"].(string); strings.Contains(dialect, "/draft/20") {
			size.definitions = []string{"definitions", "$defs"}
		}
	}
	return doc, size.add(doc, 0, 0)
}

// add counts a value that lies so many levels deep, at a path of so many bytes.
func (e *extent) add(value any, levels, path int) error {
	switch value := value.(type) {
	case json.Number:
		return checkNumber(string(value))
	case bool:
		e.parts++
		e.pathBytes += path
	case []any:
		for _, v := range value {
			if err := e.add(v, levels+1, path+len("/0000")); err != nil {
				return err
			}
		}
	case map[string]any:
		e.parts++
		e.pathBytes += path
		e.addPlaces(value)
		for name, v := range value {
			if err := e.add(v, levels+1, path+len("/")+len(name)); err != nil {
				return err
			}
		}
	}
	return e.check(levels)
}

// addPlaces counts what gives the place an address, or leads to one.
func (e *extent) addPlaces(object map[string]any) {
	for _, keyword := range []string{"id", "$id", "$anchor", "$dynamicAnchor"} {
		if _, ok := object[keyword].(string); ok {
			e.places++
		}
	}
	ref, _ := object["$ref"].(string)
	_, pointer, _ := strings.Cut(ref, "#/")
	root, name, _ := strings.Cut(pointer, "/")
	inside := slices.Contains(e.definitions, root) && !strings.Contains(name, "/")
	if pointer != "" && !inside && !e.outside[pointer] {
		e.outside[pointer] = true
		e.places += placeOutside
	}
}

func (e *extent) check(levels int) error {
	switch {
	case e.parts > partsMax:
		return fmt.Errorf("has, with its references, more than %d objects: split it into smaller schemas", partsMax)
	case e.parts*e.places > placesMax:
		return errors.New("has too many $id and $anchor for its size, or $ref to places outside its definitions: move those schemas to definitions, or with a $schema from 2019 on to $defs")
	case levels > levelsMax || e.pathBytes > pathBytesMax:
		return fmt.Errorf("is nested too deeply for its size, or deeper than %d levels: move inner schemas to definitions", levelsMax)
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

// compact takes white space out of a text, and leaves the rest as it was written.
func compact(text string) (string, error) {
	var out bytes.Buffer
	if err := json.Compact(&out, []byte(text)); err != nil {
		return "", syntaxFault(err)
	}
	return out.String(), nil
}

// normalize writes a value with its keys in order and equal numbers alike.
func normalize(value any) string {
	var out bytes.Buffer
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(normalNumbers(value)); err != nil {
		panic(fmt.Sprintf("write what was read as JSON: %v", err))
	}
	return strings.TrimSuffix(out.String(), "\n")
}

// normalNumbers copies a value, with equal numbers alike.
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

// normalNumber writes 1, 1.0 and 10e-1 as 1. Only long numbers get an exponent; 512 bits tell
// any two apart that have numberBytesMax digits.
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
