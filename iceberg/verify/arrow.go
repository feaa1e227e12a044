package verify

import (
	"encoding/binary"
	"fmt"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"

	"tidewater/iceberg/columns"
)

// arrowValues writes Arrow's values in the format of columns.Canonical.
type arrowValues struct {
	emptyIsNull bool // as in columns.Canonical
	leaves      int  // counts the values that were appended, without structs, lists and maps
}

// append appends value i of a.
func (v *arrowValues) append(dst []byte, a arrow.Array, i int) ([]byte, error) {
	if a.IsNull(i) {
		return append(dst, 0), nil
	}
	dst = append(dst, 1)
	if arrow.IsNested(a.DataType().ID()) {
		start, leaves := len(dst), v.leaves
		dst, err := v.appendNested(dst, a, i)
		if v.emptyIsNull && v.leaves == leaves {
			dst = append(dst[:start-1], 0)
		}
		return dst, err
	}
	v.leaves++
	u32 := binary.BigEndian.AppendUint32
	u64 := binary.BigEndian.AppendUint64
	switch a := a.(type) {
	case *array.Boolean:
		return columns.AppendBool(dst, a.Value(i)), nil
	case *array.Int32:
		return u32(dst, uint32(a.Value(i))), nil
	case *array.Date32:
		return u32(dst, uint32(a.Value(i))), nil
	case *array.Int64:
		return u64(dst, uint64(a.Value(i))), nil
	case *array.Timestamp:
		return u64(dst, uint64(a.Value(i))), nil
	case *array.Time64:
		return u64(dst, uint64(a.Value(i))), nil
	case *array.Float32:
		return columns.AppendFloat(dst, a.Value(i)), nil
	case *array.Float64:
		return columns.AppendDouble(dst, a.Value(i)), nil
	case *array.Decimal128:
		return columns.AppendDecimal(dst, a.Value(i)), nil
	case *array.FixedSizeBinary:
		return columns.AppendBytes(dst, a.Value(i)), nil
	case array.ExtensionArray: // UUID
		return v.append(dst[:len(dst)-1], a.Storage(), i)
	case *array.String:
		return columns.AppendBytes(dst, []byte(a.Value(i))), nil
	case *array.LargeString:
		return columns.AppendBytes(dst, []byte(a.Value(i))), nil
	case *array.Binary:
		return columns.AppendBytes(dst, a.Value(i)), nil
	case *array.LargeBinary:
		return columns.AppendBytes(dst, a.Value(i)), nil
	}
	return dst, fmt.Errorf("columns of type %s are not compared", a.DataType())
}

func (v *arrowValues) appendNested(dst []byte, a arrow.Array, i int) ([]byte, error) {
	var err error
	switch a := a.(type) {
	case *array.Struct:
		for f := range a.NumField() {
			if dst, err = v.append(dst, a.Field(f), i); err != nil {
				return dst, err
			}
		}
		return dst, nil
	case *array.Map: // must come first, because a Map is also ListLike
		from, to := a.ValueOffsets(i)
		for e := from; e < to; e++ {
			dst = append(dst, 1)
			if dst, err = v.append(dst, a.Keys(), int(e)); err != nil {
				return dst, err
			}
			if dst, err = v.append(dst, a.Items(), int(e)); err != nil {
				return dst, err
			}
		}
		return append(dst, 0), nil
	case array.ListLike:
		from, to := a.ValueOffsets(i)
		for e := from; e < to; e++ {
			dst = append(dst, 1)
			if dst, err = v.append(dst, a.ListValues(), int(e)); err != nil {
				return dst, err
			}
		}
		return append(dst, 0), nil
	}
	return dst, fmt.Errorf("columns of type %s are not compared", a.DataType())
}
