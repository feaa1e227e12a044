package avro

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"unicode/utf8"
)

const (
	// defaultBytesMax limits the total size of a schema's defaults in Avro's binary format. Client
	// libraries encode them when they parse the schema, and a record's default contains the defaults of
	// its fields.
	defaultBytesMax = 1 << 20
	// defaultStepsMax bounds the work of checking them. A default is compared with each branch of a
	// union, so unions inside unions multiply it.
	defaultStepsMax = 2_000_000
	// floatSteps is the cost of parsing a number, which is slow near the ends of its range.
	floatSteps = 32
	// defaultDepthMax is the limit of the Avro library.
	defaultDepthMax = 1000
)

// errDefaults ends the check. After all other errors a union's next branch is tried.
var errDefaults = errors.New("the defaults of the schema are refused")

// defaultsChecker checks the defaults of a schema, and computes their size without encoding them.
type defaultsChecker struct {
	// sizes are those of the fields' defaults; -1 stands for one whose size is being computed.
	sizes        map[*Field]int
	steps, depth int
}

// checkDefaults returns an error if a default does not match the type of its field, or if all
// defaults together are larger than clients can be asked to encode.
func checkDefaults(records []*Type) error {
	d := defaultsChecker{sizes: map[*Field]int{}}
	total := 0
	for _, r := range records {
		for _, f := range r.Fields {
			if !f.hasDefault {
				continue
			}
			size, err := d.of(f)
			if err != nil {
				return fmt.Errorf("field %.200q of record %.200q: invalid default: %w", f.Name, r.Name, err)
			}
			if total += size; total > defaultBytesMax {
				return tooManyDefaults()
			}
		}
	}
	return nil
}

func tooManyDefaults() error {
	return fmt.Errorf("%w: they have more than %d bytes, since the default of a record contains the defaults of its fields; "+
		"remove defaults such as {} from fields that are records", errDefaults, defaultBytesMax)
}

// of returns the size of a field's default. It is computed once, however often the field's record
// is used.
func (d *defaultsChecker) of(f *Field) (int, error) {
	size, known := d.sizes[f]
	if size < 0 {
		return 0, fmt.Errorf("%w: the default of field %.200q contains itself", errDefaults, f.Name)
	}
	if known {
		return size, nil
	}
	d.sizes[f] = -1
	size, err := d.size(f.fallback, f.Type)
	if err != nil {
		delete(d.sizes, f)
		return 0, err
	}
	d.sizes[f] = size
	return size, nil
}

// size returns how many bytes a default of type n has. Each result is at most defaultBytesMax, so
// that sums of a few cannot overflow.
func (d *defaultsChecker) size(v any, n *Type) (size int, err error) {
	d.depth++
	defer func() { d.depth-- }()
	if text, ok := v.(string); ok {
		d.steps += len(text) / 64
	}
	if d.steps++; d.steps > defaultStepsMax || d.depth > defaultDepthMax {
		return 0, fmt.Errorf("%w: they are nested too deeply, or unions inside unions have too many ways to read them", errDefaults)
	}
	switch n.Kind {
	case "record":
		size, err = d.record(v, n)
	case "array":
		size, err = d.array(v, n)
	case "map":
		size, err = d.entries(v, n)
	case "union":
		size, err = d.union(v, n)
	case "float", "double":
		// Old generators write these defaults as text, except in unions.
		if text, ok := v.(string); ok {
			d.steps += floatSteps
			if _, err := strconv.ParseFloat(text, 64); err == nil || errors.Is(err, strconv.ErrRange) {
				return 8, nil
			}
		}
		return scalar(v, n)
	default:
		d.steps += len(n.Symbols)
		return scalar(v, n)
	}
	if err == nil && size > defaultBytesMax {
		return 0, tooManyDefaults()
	}
	return size, err
}

func (d *defaultsChecker) record(v any, n *Type) (size int, err error) {
	values, ok := v.(map[string]any)
	if !ok {
		return 0, mismatch(v, "an object")
	}
	d.steps += len(n.Fields)
	for _, f := range n.Fields {
		d.steps += len(f.Name) / nameBytesPerStep
		one, given := values[f.Name]
		var of int
		switch {
		case given:
			of, err = d.size(one, f.Type)
		case f.hasDefault:
			of, err = d.of(f)
		default:
			err = fmt.Errorf("it lacks field %.200q, which has no default", f.Name)
		}
		if err != nil {
			return 0, err // without a path: a union may discard it, for each of many ways to read a default
		}
		if size += of; size > defaultBytesMax {
			return 0, tooManyDefaults()
		}
	}
	return size, nil
}

func (d *defaultsChecker) array(v any, n *Type) (int, error) {
	values, ok := v.([]any)
	if !ok {
		return 0, mismatch(v, "an array")
	}
	size := blockBytes
	for _, one := range values {
		of, err := d.size(one, n.Element)
		if err != nil {
			return 0, err
		}
		if size += of; size > defaultBytesMax {
			return 0, tooManyDefaults()
		}
	}
	return size, nil
}

func (d *defaultsChecker) entries(v any, n *Type) (int, error) {
	values, ok := v.(map[string]any)
	if !ok {
		return 0, mismatch(v, "an object")
	}
	size := blockBytes
	for key, one := range values {
		of, err := d.size(one, n.Element)
		if err != nil {
			return 0, err
		}
		if size += lengthBytes + len(key) + of; size > defaultBytesMax {
			return 0, tooManyDefaults()
		}
	}
	return size, nil
}

// union returns the largest size among the matching branches, because libraries differ in which one
// they choose.
func (d *defaultsChecker) union(v any, n *Type) (int, error) {
	size := -1
	for _, b := range n.Branches {
		of, err := 0, error(nil)
		if b.Kind == "float" || b.Kind == "double" {
			of, err = scalar(v, b)
		} else {
			of, err = d.size(v, b)
		}
		if errors.Is(err, errDefaults) {
			return 0, err
		}
		if err == nil {
			size = max(size, of)
		}
	}
	if size < 0 {
		return 0, mismatch(v, "a value of one of the union's types")
	}
	return lengthBytes + size, nil
}

const (
	// lengthBytes is the maximum size of a length in the binary format. blockBytes is the size of an
	// array or map without its elements.
	lengthBytes = 5
	blockBytes  = 6
)

// scalar returns the size of a default whose type has no parts.
func scalar(v any, n *Type) (int, error) {
	switch n.Kind {
	case "null":
		if v == nil {
			return 0, nil
		}
		return 0, mismatch(v, "null")
	case "boolean":
		if _, ok := v.(bool); ok {
			return 1, nil
		}
		return 0, mismatch(v, "true or false")
	case "int", "long":
		i, ok := v.(int64)
		if f, isFloat := v.(float64); isFloat && f == 0 {
			i, ok = 0, true // "-0.0"
		}
		if ok && (n.Kind == "long" || i >= math.MinInt32 && i <= math.MaxInt32) {
			return 10, nil
		}
		return 0, mismatch(v, "a whole number of type "+n.Kind)
	case "float", "double":
		switch v.(type) {
		case int64, float64, json.Number:
			return 8, nil
		}
		return 0, mismatch(v, "a number")
	}
	text, ok := v.(string)
	switch {
	case !ok:
		return 0, mismatch(v, "a string")
	case n.Kind == "enum" && !slices.Contains(n.Symbols, text):
		return 0, mismatch(v, "a symbol of the enum")
	case n.Kind == "fixed" && utf8.RuneCountInString(text) != n.Size:
		return 0, mismatch(v, fmt.Sprintf("a string of %d characters", n.Size))
	case n.Kind == "bytes" || n.Kind == "fixed":
		for _, r := range text {
			if r > math.MaxUint8 {
				return 0, mismatch(v, "a string of characters up to U+00FF, which stand for bytes")
			}
		}
	}
	return lengthBytes + len(text), nil
}

func mismatch(v any, want string) error {
	switch v := v.(type) {
	case []any:
		return fmt.Errorf("an array is not %s", want)
	case map[string]any:
		return fmt.Errorf("an object is not %s", want)
	case string:
		return fmt.Errorf("%.50q is not %s", v, want)
	default:
		return fmt.Errorf("%.50s is not %s", fmt.Sprint(v), want)
	}
}
