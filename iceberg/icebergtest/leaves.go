package icebergtest

import (
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	ice "github.com/apache/iceberg-go"
)

// Leaves returns the strings, numbers and booleans of a JSON text, each with its path, sorted. A
// number is written as an exact fraction, so 10 equals 10.0.
func Leaves(text string) ([]string, error) {
	var v any
	d := json.NewDecoder(strings.NewReader(text))
	if d.UseNumber(); d.Decode(&v) != nil {
		return nil, fmt.Errorf("%q is not JSON", text)
	}
	return slices.Sorted(slices.Values(jsonLeaves(nil, "", v))), nil
}

func jsonLeaves(out []string, path string, v any) []string {
	switch v := v.(type) {
	case nil:
	case map[string]any:
		for name, member := range v {
			out = jsonLeaves(out, fmt.Sprintf("%s.%q", path, name), member)
		}
	case []any:
		for i, element := range v {
			out = jsonLeaves(out, fmt.Sprintf("%s[%d]", path, i), element)
		}
	case json.Number:
		exact, _ := new(big.Rat).SetString(string(v))
		out = append(out, path+"="+exact.RatString())
	default:
		out = append(out, fmt.Sprintf("%s=%#v", path, v))
	}
	return out
}

// RowLeaves has what Leaves must return for the record of each row of a table in mode auto. The
// keys are "partition/offset". It shares no code with the table's writer.
type RowLeaves map[string][]string

// Add adds a batch with all columns of a table.
func (rows RowLeaves) Add(sc *ice.Schema, batch arrow.RecordBatch) (err error) {
	for i := 0; i < int(batch.NumRows()) && err == nil; i++ {
		id := batch.Column(0).ValueStr(i) + "/" + batch.Column(1).ValueStr(i)
		if _, twice := rows[id]; twice {
			return fmt.Errorf("record %s has two rows", id)
		}
		rows[id], err = rowLeaves(sc, batch, i)
	}
	return err
}

func rowLeaves(sc *ice.Schema, batch arrow.RecordBatch, i int) (out []string, err error) {
	const metadataColumns = 5
	var rest []string
	for c, f := range sc.Fields() {
		switch values := batch.Column(c); {
		case c < metadataColumns || values.IsNull(i):
		case f.Name == "kafka_overflow":
			if rest, err = Leaves(values.ValueStr(i)); err != nil {
				return nil, err
			}
		default:
			out = arrowLeaves(out, fieldPath("", f), f.Type, values, i)
		}
	}
	// Where both have a path, the column has only the nearest value.
	exact := map[string]bool{}
	pathOf := func(leaf string) string { return leaf[:strings.IndexByte(leaf, '=')] }
	for _, leaf := range rest {
		exact[pathOf(leaf)] = true
	}
	out = append(slices.DeleteFunc(out, func(leaf string) bool { return exact[pathOf(leaf)] }), rest...)
	slices.Sort(out)
	return out, nil
}

var quotedName = regexp.MustCompile(`"(\\.|[^"\\])*"`)

// fieldPath appends the name of a column's field. The comment has it, if it is not the column's.
func fieldPath(path string, f ice.NestedField) string {
	if name, err := strconv.Unquote(quotedName.FindString(f.Doc)); err == nil {
		f.Name = name
	}
	return fmt.Sprintf("%s.%q", path, f.Name)
}

func arrowLeaves(out []string, path string, t ice.Type, values arrow.Array, i int) []string {
	if values.IsNull(i) {
		return out
	}
	switch a := values.(type) {
	case *array.Struct:
		for c, f := range t.(*ice.StructType).FieldList {
			out = arrowLeaves(out, fieldPath(path, f), f.Type, a.Field(c), i)
		}
		return out
	case *array.Map:
		from, to := a.ValueOffsets(i)
		for e := int(from); e < int(to); e++ {
			out = arrowLeaves(out, fmt.Sprintf("%s.%q", path, a.Keys().ValueStr(e)), t.(*ice.MapType).ValueType, a.Items(), e)
		}
		return out
	case array.ListLike:
		from, to := a.ValueOffsets(i)
		for e := from; e < to; e++ {
			out = arrowLeaves(out, fmt.Sprintf("%s[%d]", path, e-from), t.(*ice.ListType).Element, a.ListValues(), int(e))
		}
		return out
	case *array.Int64:
		return jsonLeaves(out, path, json.Number(a.ValueStr(i)))
	case *array.Decimal128:
		return jsonLeaves(out, path, json.Number(a.Value(i).BigInt().String()))
	case *array.Timestamp:
		return jsonLeaves(out, path, a.Value(i).ToTime(arrow.Microsecond).Format(time.RFC3339Nano))
	case *array.Float64:
		if math.IsInf(a.Value(i), 0) {
			return append(out, path+"=infinite")
		}
		return jsonLeaves(out, path, json.Number(strconv.FormatFloat(a.Value(i), 'e', -1, 64)))
	case *array.Boolean:
		return jsonLeaves(out, path, a.Value(i))
	}
	return jsonLeaves(out, path, values.ValueStr(i))
}
