package sql

import (
	"bytes"
	"math"
	"math/big"
	"regexp"
	"slices"
	"strings"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
)

// A search tests the decoded record, and the table has a row. The two can differ in small ways. So
// the condition for the row is the weaker one: where in doubt, it lets the record be read.

// SearchPredicate is a condition that every record which a search finds must meet. It is All of
// several tests, Any of several, or a comparison. The zero SearchPredicate is met by every record.
type SearchPredicate struct {
	All, Any []SearchPredicate
	// Path begins with "key", "partition", "offset", "timestamp" (milliseconds), or with "value" and
	// continues with the names of fields.
	Path []string
	// Operator is =, <, <=, > or >=. Operand is a float64 or, for = only, a string or a bool.
	Operator string
	Operand  any
}

// find returns the index of the column with exactly this path.
func (x *Index) find(names []string) (int, bool) {
	c, err := x.lookUp(names)
	if err != nil || c.whole != nil || c.name != strings.Join(names, ".") {
		return 0, false
	}
	return x.use(c), true
}

// bindTest returns a condition that holds for the row of every record that meets the test.
func (x *Index) bindTest(t SearchPredicate) condition {
	if t.Path != nil {
		return x.bindComparison(t)
	}
	j := &junction{all: t.Any == nil}
	for _, one := range slices.Concat(t.All, t.Any) {
		if part := x.bindTest(one); part != always {
			j.parts = append(j.parts, part)
		} else if !j.all {
			return always
		}
	}
	if len(j.parts) == 0 {
		return always
	}
	return j
}

var (
	recordColumns = map[string]string{"key": columns.ColumnKey, "partition": columns.ColumnPartition,
		"offset": columns.ColumnOffset, "timestamp": columns.ColumnTimestamp}
	timeOfDay = regexp.MustCompile(`^\d\d:\d\d`)
)

func (x *Index) bindComparison(t SearchPredicate) condition {
	names, ofValue := t.Path[1:], t.Path[0] == "value"
	if !ofValue && len(names) == 0 {
		names = []string{recordColumns[t.Path[0]]}
	} else if !ofValue || len(names) == 0 || !x.holdsField(names) {
		return always
	}
	i, ok := x.find(names)
	if !ok {
		return always
	}
	c, accepts := x.columns[i], operators[t.Operator]
	// NULL says nothing: the topic's schema may have lacked the field, or had another type for it.
	either := &junction{parts: []condition{&nullTest{column: i}}}
	add := func(parts ...condition) condition {
		either.parts = append(either.parts, &junction{all: true, parts: parts})
		return either
	}
	// A row with an overflow may have only the nearest value, or the first of two.
	if ofValue {
		if overflow, ok := x.find([]string{columns.ColumnOverflow}); ok {
			add(&nullTest{overflow, true})
		}
	}
	compared := func(accepts orderingSet, v value) condition { return &comparison{i, accepts, operand{value: v}} }
	text, isText := t.Operand.(string)
	truth, isTruth := t.Operand.(bool)
	number, isNumber := t.Operand.(float64)
	switch {
	case isTruth && c.kind == columns.Bool:
		return add(compared(equal, boolValue(truth)))
	case isText && t.Path[0] == "key":
		add(&encodedKeyTest{i})
		return add(compared(equal, bytesValue([]byte(text))))
	case isText && c.kind == columns.String && !timeOfDay.MatchString(text): // times are stored in UTC
		// A field without a type of its own can be stored as JSON, with quotes.
		add(compared(greater|equal, bytesValue([]byte(`"`))), compared(less, bytesValue([]byte(`#`))))
		return add(compared(equal, bytesValue([]byte(text))))
	case !isNumber || math.Abs(number) >= 1<<53: // from there on, a search rounds whole numbers
		return always
	case c.isFloat():
		// A search sees a float with its shortest digits, and the column may have it as a double.
		slack := math.Abs(number)/(1<<22) + 1e-44
		var parts []condition
		if accepts&less == 0 {
			parts = append(parts, compared(greater|equal, floatValue(number-slack)))
		}
		if accepts&greater == 0 {
			parts = append(parts, compared(less|equal, floatValue(number+slack)))
		}
		return add(parts...)
	case c.kind == columns.Int || c.kind == columns.Long:
		o, _ := exactOperand(new(big.Rat).SetFloat64(number), 0) // it has at most 16 digits
		return add(&comparison{i, accepts, o})
	case t.Path[0] == "timestamp" && c.kind == columns.Timestamp:
		o, _ := exactOperand(new(big.Rat).SetFloat64(number), 3) // the column has microseconds
		return add(&comparison{i, accepts, o})
	}
	return always
}

// holdsField reports whether a column with this path has held the values' field of that name, in
// every schema that had such a column.
func (x *Index) holdsField(names []string) bool {
	if x.history == nil { // each of these calls returns a deep copy
		x.history = mapped(x.source.meta.Schemas(), (*ice.Schema).Fields)
	}
	for _, fields := range x.history {
		for _, name := range names {
			i := slices.IndexFunc(fields, func(f ice.NestedField) bool { return f.Name == name })
			if i < 0 {
				break
			}
			if !columns.NamedLikeField(&fields[i]) {
				return false
			}
			inner, ok := fields[i].Type.(*ice.StructType)
			if !ok {
				break
			}
			// A union of Avro is a struct with a field for each type, and a search sees the value itself.
			// So in a record A with a field A, the same path means two things.
			if fields = inner.FieldList; slices.ContainsFunc(fields, func(f ice.NestedField) bool { return f.Name == name }) {
				return false
			}
		}
	}
	return true
}

// encodedKeyTest is true for keys that a search may decode to another text than their bytes: JSON
// strings, keys with a schema, and bytes that it shows as hex.
type encodedKeyTest struct{ column int }

func (*encodedKeyTest) possible([]statistics) bool { return true }

func (e *encodedKeyTest) holds(r *row) bool {
	const plainBytesMax = 1 << 20 // a search sees only the start of a huge key
	key := r.values[e.column].bytes
	return len(key) > plainBytesMax || bytes.ContainsFunc(key, func(c rune) bool { return c < ' ' || c > '~' || c == '"' })
}
