package columns

import (
	"errors"

	ice "github.com/apache/iceberg-go"
)

// A table's metadata have all its schemas, and the catalog refuses them from a weight of 48 MiB on
// (tablefile.Measure). So values must stop adding columns well before that.
const (
	// growthWeightMax limits the new columns of one type of values, so that they leave room for others.
	growthWeightMax = 4 << 20
	schemaWeightMax = 8 << 20
	// HistoryWeightMax is the Weight of all schemas from which a table gets no columns for values.
	HistoryWeightMax = 24 << 20
)

var errTooHeavy = errors.New("the full names of its columns are too long for the table's metadata: use shorter names, or fewer levels of nesting")

// Weight returns an upper bound of what a schema counts towards the limits of tablefile.Measure.
// Each round needs it for all schemas, so it does not encode them.
func Weight(sc *ice.Schema) int64 { return weigh(&ice.StructType{FieldList: sc.Fields()}, 0, 0) }

// weigh returns the weight of a type below depth others, whose names have so many bytes.
func weigh(t ice.Type, names, depth int64) int64 {
	// The longest key or type of a field, and the weight of its syntax.
	const keyBytes, syntax = 24, 80
	nested, ok := t.(ice.NestedType)
	if !ok {
		return 0
	}
	weight := syntax + names
	for _, f := range nested.Fields() {
		text := quotedBytes(f.Name) + quotedBytes(f.Doc)
		// The library also reads a field's text again at each level, which has a limit of its own.
		weight += syntax + names + keyBytes + (text+syntax)*(depth+2)/3 + weigh(f.Type, names+text+2*keyBytes, depth+1)
	}
	return weight
}

// quotedBytes returns an upper bound of the size of a text in JSON.
func quotedBytes(text string) int64 {
	n := len(text)
	for _, r := range text {
		if r < ' ' || r == '"' || r == '\\' || r == '<' || r == '>' || r == '&' || r == '\u2028' || r == '\u2029' || r == '\ufffd' {
			n += len("u0000")
		}
	}
	return int64(n)
}

// checkWeight returns an error if a table must not go from one schema to the next.
func checkWeight(current, next *ice.Schema) error {
	before, after := Weight(current), Weight(next)
	if after > before && (after > schemaWeightMax || after-before > growthWeightMax) {
		return errTooHeavy
	}
	return nil
}

// CountFields returns how many fields a value of the type has at all depths, including itself.
func CountFields(t ice.Type) int {
	n := 1
	if nested, ok := t.(ice.NestedType); ok {
		for _, f := range nested.Fields() {
			n += CountFields(f.Type)
		}
	}
	return n
}

// LongestName returns the bytes of the longest name of a field, at any depth.
func LongestName(fields []ice.NestedField) (bytes int) {
	for _, f := range fields {
		bytes = max(bytes, len(f.Name))
		if nested, ok := f.Type.(ice.NestedType); ok {
			bytes = max(bytes, LongestName(nested.Fields()))
		}
	}
	return bytes
}
