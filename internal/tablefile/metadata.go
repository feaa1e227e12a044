package tablefile

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"unicode/utf8"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	iceview "github.com/apache/iceberg-go/view"

	"tidewater/internal/guard"
)

// Size says what Iceberg's library needs to decode a JSON text.
type Size struct {
	// Depth is how many arrays and objects are open at once.
	Depth int
	// Weight stands for the memory of the values and of the full names of all fields. For ordinary
	// metadata it is about the length of the text, and the decoded form takes several times as much.
	Weight int64
	// Names is the part of Weight for the full names in the heaviest schema.
	Names int64
	// Work adds up the lengths of all arrays and objects. The library reads the inside of a nested
	// column again at each level, and gets through about 64 MiB a second.
	Work int64
	// Deep is the part of Work below usualDepth. The library encodes it several times.
	Deep int64
	// Copies is the part of Work that can be in memory at once: the largest sum for arrays and objects
	// that are inside each other, below usualDepth.
	Copies int64
	// Pairs counts the pairs of fields in each partition spec and sort order. The library compares
	// each field of a spec with all others.
	Pairs int64
	// Values is about the number of values. InDefaults of them are inside the defaults of columns.
	Values, InDefaults int64
}

// Limits of a metadata file that is read. A writer keeps to half of them (CheckWritten), so that
// what it wrote can always be read, and made smaller.
const (
	weightMax = 96 << 20
	workMax   = 1 << 30
	// PairsMax allows a request or a written file one spec of 2,000 fields, or many short ones.
	PairsMax = 1 << 21
	// jsonDepthMax is the limit of encoding/json.
	jsonDepthMax = 10_000

	// The weights of an array or object, of another value, and of what a level adds to a full name.
	containerWeight, valueWeight, levelWeight = 32, 8, 2
	// The values inside a column's default weigh defaultFactor times as much. Each object becomes a
	// map of over 300 bytes, and each copy of the schema has its own.
	defaultFactor = 16
	// An object with more than structKeys keys is a map. Each further key weighs entryWeight more. An
	// object of properties is always a map, and even a short one takes mapWeight.
	structKeys, entryWeight, mapWeight = 8, 48, 256
	// usualDepth is the depth of a table whose columns are in one struct.
	usualDepth = 8
)

// Measure returns the size of a JSON text, without decoding it. For other texts the result has no
// meaning: the decoder refuses them before it looks inside.
//
// The library builds the full name of each field, such as a.b.c. So the name of a struct counts
// once for each field inside it. Keys can be spelled in many ways, so Measure takes the longest
// string of an object for its name, and each object inside it for a field.
func Measure(text []byte) (size Size) {
	type open struct {
		at               int
		longest, objects int64
		keys             int64
		names            int64 // the weight of the full names inside
		hasTransform     bool  // an object that may be a field of a spec
		specFields       int64 // such objects directly inside
		copies           int64 // Size.Copies of what is inside
		factor, next     int64 // for the weights of this container, and of its current value
	}
	stack := []open{{factor: 1, next: 1}} // the first one stands for the whole text
	var last []byte                       // the newest string
	for i := 0; i < len(text) && size.Depth <= jsonDepthMax; i++ {
		top := &stack[len(stack)-1]
		switch c := text[i]; {
		case c == '"':
			start := i
			for i++; i < len(text) && text[i] != '"'; i++ {
				if text[i] == '\\' {
					i++ // whatever follows does not end the string
				}
			}
			last = text[start+1 : min(i, len(text))]
			top.longest = max(top.longest, decodedBytes(last)+1)
		case c == ':':
			top.hasTransform = top.hasTransform || mayBeKey(last, "transform")
			top.next = max(top.factor, factorOf(last))
			top.keys++
			size.Weight += keyWeight(last, top.keys)
			last = nil
		case c == ',':
			size.addValue(valueWeight*top.factor, top.factor > 1)
		case c == '{' || c == '[':
			size.addValue(containerWeight*top.next, top.factor > 1)
			size.Depth = max(size.Depth, len(stack))
			stack = append(stack, open{at: i, factor: top.next, next: top.next})
		case (c == '}' || c == ']') && len(stack) > 1:
			size.Work += int64(i - top.at)
			if c == '}' {
				// The strings of the outermost object, such as a location, are no names of fields.
				if len(stack) > 2 {
					names := (top.longest + levelWeight) * top.objects
					size.Weight += names
					top.names += names
					size.Names = max(size.Names, top.names)
				}
				top.objects++
			}
			outer := &stack[len(stack)-2]
			if len(stack)-1 > usualDepth {
				size.Deep += int64(i - top.at)
				outer.copies = max(outer.copies, top.copies+int64(i-top.at))
				size.Copies = max(size.Copies, outer.copies)
			}
			outer.names += top.names
			if outer.objects += top.objects; top.hasTransform {
				size.Pairs += outer.specFields
				outer.specFields++
			}
			stack = stack[:len(stack)-1]
		}
	}
	return size
}

// decodedBytes returns the most bytes that a string has when decoded. The decoder replaces each
// invalid byte with a character of three bytes.
func decodedBytes(text []byte) int64 {
	if utf8.Valid(text) {
		return int64(len(text))
	}
	return 3 * int64(len(text))
}

func (s *Size) addValue(weight int64, inDefault bool) {
	s.Weight += weight
	if s.Values++; inDefault {
		s.InDefaults++
	}
}

// keyWeight returns what maps add to the weight for a key. Positions in an object count from 1.
func keyWeight(key []byte, position int64) int64 {
	switch {
	case mayBeKey(key, "properties"):
		return mapWeight
	case position > structKeys:
		return entryWeight
	}
	return 0
}

// mayBeKey reports whether the decoder may take a key for name. One with an escape may be any key.
func mayBeKey(key []byte, name string) bool {
	return bytes.EqualFold(key, []byte(name)) || bytes.IndexByte(key, '\\') >= 0
}

// factorOf returns the factor for the weights inside the value of a key.
func factorOf(key []byte) int64 {
	if mayBeKey(key, "initial-default") || mayBeKey(key, "write-default") {
		return defaultFactor
	}
	return 1
}

// Counted returns what a text of this size and length counts towards limits of memory. Work on a
// table builds several indexes of the full names in a schema, so these count three times if they
// are unusually long. Copies count a quarter, because a counted byte stands for several in memory.
func (s Size) Counted(length int) int64 {
	const usualNamesBytes, usualCopiesBytes = 64 << 10, 1 << 20
	return max(int64(length), s.Weight) + 2*max(s.Names-usualNamesBytes, 0) + max(s.Copies-usualCopiesBytes, 0)/4
}

// CheckWritten returns an error if a metadata file of this size must not be written.
func (s Size) CheckWritten() error { return s.check(weightMax/2, workMax/2, PairsMax) }

// CheckRead returns an error if Metadata refuses a file of this size.
func (s Size) CheckRead() error { return s.check(weightMax, workMax, 2*PairsMax) }

func (s Size) check(weight, work, pairs int64) error {
	const remedy = "use fewer or shorter names, fewer levels of nested columns, and remove old schemas and snapshots"
	switch {
	case s.Weight > weight:
		return refused(fmt.Errorf("its values and the full names of its columns count as %d bytes, and %d are the limit: %s", s.Weight, weight, remedy))
	case s.Pairs > pairs:
		return refused(errors.New("its partition specs or sort orders have too many fields: use fewer"))
	case s.Work > work:
		return refused(fmt.Errorf("it is too large for its %d levels of nesting: %s", s.Depth, remedy))
	}
	return nil
}

// Metadata decodes a table's metadata file. The error wraps ErrRefused.
func Metadata(text []byte) (table.Metadata, error) { return parse(text, table.ParseMetadataBytes) }

// View decodes a view's metadata file. The error wraps ErrRefused.
func View(text []byte) (iceview.Metadata, error) { return parse(text, iceview.ParseMetadataBytes) }

func parse[M any](text []byte, library func([]byte) (M, error)) (none M, err error) {
	if err := Measure(text).CheckRead(); err != nil {
		return none, err
	}
	var m M
	err = guard.Call(func() error {
		m, err = library(text)
		return err
	})
	if err != nil {
		return none, refused(err)
	}
	return m, nil
}

// BriefError replaces the library's error for a schema that does not fit its format version, and
// returns other errors. That error has the full name of each column up to three times, so call
// BriefError before anything formats or wraps it.
func BriefError(err error) error {
	e, ok := errors.AsType[table.ErrIncompatibleSchema](err)
	if !ok {
		return err
	}
	// The library does not export the list, which is never empty.
	name := reflect.ValueOf(e).FieldByName("fields").Index(0).FieldByName("ColName").String()
	return fmt.Errorf("%w: the table's format version does not support the type or the default of the column %.200q: "+
		"use format version 3, and no defaults for geospatial columns", iceberg.ErrInvalidSchema, name)
}
