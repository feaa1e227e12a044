package verify

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"strings"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/decimal128"
	ice "github.com/apache/iceberg-go"
	"github.com/google/uuid"

	"tidewater/iceberg/columns"
)

// leaf is a primitive column of a batch, or a primitive field of a struct column. Manifests have
// bounds only for these. A value is nil, bool, int64, float64, decimal128.Num or string (also for
// bytes).
type leaf struct {
	name string
	typ  ice.Type
	path []arrow.Array // from the column down
}

// addLeaves adds the leaves of field f to a map by field id. The last array in path holds the
// values of f.
func addLeaves(to map[int]leaf, f ice.NestedField, name string, path []arrow.Array) {
	switch t := f.Type.(type) {
	case *ice.ListType, *ice.MapType:
		return // the specification has no bounds inside them
	case *ice.StructType:
		above := path[:len(path):len(path)]
		for i, part := range t.FieldList {
			addLeaves(to, part, name+"."+part.Name, append(above, path[len(path)-1].(*array.Struct).Field(i)))
		}
		return
	}
	to[f.ID] = leaf{name: name, typ: f.Type, path: path}
}

func (l *leaf) null(i int) bool {
	for _, a := range l.path {
		if a.IsNull(i) {
			return true
		}
	}
	return false
}

func (l *leaf) value(i int) any {
	if l.null(i) {
		return nil
	}
	switch a := l.path[len(l.path)-1].(type) {
	case *array.Boolean:
		return a.Value(i)
	case *array.Int32:
		return int64(a.Value(i))
	case *array.Date32:
		return int64(a.Value(i))
	case *array.Int64:
		return a.Value(i)
	case *array.Timestamp:
		return int64(a.Value(i))
	case *array.Time64:
		return int64(a.Value(i))
	case *array.Float32:
		return float64(a.Value(i))
	case *array.Float64:
		return a.Value(i)
	case *array.Decimal128:
		return a.Value(i)
	case array.ExtensionArray: // UUID
		return string(a.Storage().(*array.FixedSizeBinary).Value(i))
	case interface{ Value(int) string }:
		return a.Value(i)
	case interface{ Value(int) []byte }:
		return string(a.Value(i))
	}
	panic(fmt.Sprintf("column %s: values of %T were not to be read", l.name, l.path[len(l.path)-1]))
}

// transformed returns the partition value for value v of type t.
func transformed(by ice.Transform, t ice.Type, v any) (any, error) {
	var l ice.Literal
	var err error
	switch v := v.(type) {
	case nil:
		return nil, nil
	case bool:
		l = ice.NewLiteral(v)
	case int64:
		l, err = ice.NewLiteral(v).To(t)
	case float64:
		l, err = ice.NewLiteral(v).To(t)
	case string:
		switch t.(type) {
		case ice.BinaryType:
			l = ice.NewLiteral([]byte(v))
		case ice.FixedType:
			l = ice.FixedLiteral(v)
		case ice.UUIDType:
			l = ice.UUIDLiteral([]byte(v))
		default:
			l = ice.NewLiteral(v)
		}
	case decimal128.Num:
		l = ice.DecimalLiteral{Val: v, Scale: t.(ice.DecimalType).Scale()}
	}
	if err != nil {
		return nil, err
	}
	got := by.Apply(ice.Optional[ice.Literal]{Valid: true, Val: l})
	if !got.Valid {
		return nil, nil
	}
	return plain(got.Val.Any()), nil
}

// plain converts a partition value to the Go type that leaf.value returns.
func plain(v any) any {
	switch v := v.(type) {
	case int32:
		return int64(v)
	case ice.Date:
		return int64(v)
	case ice.Time:
		return int64(v)
	case ice.Timestamp:
		return int64(v)
	case float32:
		return float64(v)
	case []byte:
		return string(v)
	case uuid.UUID:
		return string(v[:])
	case ice.Decimal:
		return v.Val
	case ice.DecimalLiteral:
		return v.Val
	}
	return v
}

// order compares a value with a bound in Iceberg's single-value form. Engines ignore a NaN bound
// and read the file, so such a bound compares equal to every value.
func order(v any, bound []byte) int {
	if d, ok := v.(decimal128.Num); ok {
		limit, _ := columns.ParseDecimal(bound)
		return d.Cmp(limit)
	}
	var wide [8]byte // a column that was int or float has bounds of four bytes
	copy(wide[:], bound)
	bits := binary.LittleEndian.Uint64(wide[:])
	switch v := v.(type) {
	case bool:
		return cmp.Compare(map[bool]uint64{true: 1}[v], bits)
	case int64:
		if len(bound) == 4 {
			return cmp.Compare(v, int64(int32(bits)))
		}
		return cmp.Compare(v, int64(bits))
	case float64:
		if len(bound) == 4 {
			return orderFloats(v, float64(math.Float32frombits(uint32(bits))))
		}
		return orderFloats(v, math.Float64frombits(bits))
	}
	return strings.Compare(v.(string), string(bound))
}
