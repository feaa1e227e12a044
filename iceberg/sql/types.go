package sql

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/internal/phrase"
)

// The kinds that no column of a committer has.
const (
	kindHuge columns.Kind = 100 + iota // a whole number of up to digitsMax digits
	kindInterval
	kindJSON
	kindOther // an engine's type, whose values are only shown
)

// valueType is the type of a column or an expression.
type valueType struct {
	kind          columns.Kind
	digits, scale int // of a decimal: all digits, and those after the point
	// whole is set for values without an order: kindOther, and structs, lists and maps, whose value is
	// their JSON text.
	whole ice.Type
	item  *valueType // of a list, or the value of a map
}

var (
	nullType, anyType     = valueType{}, valueType{kind: kindOther}
	boolType, intType     = valueType{kind: columns.Bool}, valueType{kind: columns.Int}
	longType, hugeType    = valueType{kind: columns.Long}, valueType{kind: kindHuge}
	floatType, doubleType = valueType{kind: columns.Float}, valueType{kind: columns.Double}
	textType, jsonType    = valueType{kind: columns.String}, valueType{kind: kindJSON}
	blobType, dateType    = valueType{kind: columns.Binary}, valueType{kind: columns.Date}
	localType, zonedType  = valueType{kind: columns.LocalTimestamp}, valueType{kind: columns.Timestamp}
	intervalType          = valueType{kind: kindInterval}
)

// typeNames has DuckDB's name of each kind, followed by its synonyms.
var typeNames = map[columns.Kind]string{
	columns.Bool: "boolean bool", columns.Int: "integer int int4", columns.Long: "bigint int8 int64 long", kindHuge: "hugeint",
	columns.Float: "float real float4", columns.Double: "double float8", columns.String: "varchar text string", kindJSON: "json",
	columns.Binary: "blob bytea", columns.UUID: "uuid", columns.Date: "date", columns.Time: "time", kindInterval: "interval",
	columns.LocalTimestamp: "timestamp datetime", columns.Timestamp: "timestamptz",
}

// typeNamed returns the type of a cast, such as "decimal 9 2".
func typeNamed(at span, name string) valueType {
	for kind, names := range typeNames {
		if among(name, names) {
			return valueType{kind: kind}
		}
	}
	if parts := append(strings.Split(name, " "), "0"); among(parts[0], "decimal numeric") {
		if len(parts) == 2 {
			return decimalType(18, 3)
		}
		digits, _ := strconv.Atoi(parts[1])
		if scale, err := strconv.Atoi(parts[2]); err == nil && scale >= 0 && max(scale, 1) <= digits && digits <= digitsMax {
			return decimalType(digits, scale)
		}
	}
	panic(at.errorf("This subset of SQL has no type %s. Use one such as BIGINT, DOUBLE, DECIMAL(18, 2), VARCHAR, DATE or TIMESTAMP.", name))
}

func decimalType(digits, scale int) valueType {
	return valueType{kind: columns.Decimal, digits: min(digits, digitsMax), scale: scale}
}

func (c *call) listOf(item valueType) valueType {
	c.require(item != jsonType && item != intervalType) // the text of a list cannot stand for these
	return valueType{kind: columns.List, whole: &ice.ListType{}, item: &item}
}

// typeOf returns the type of a column.
func typeOf(t ice.Type) valueType {
	switch t := t.(type) {
	case *ice.StructType:
		return valueType{kind: columns.Struct, whole: t}
	case *ice.ListType:
		return valueType{kind: columns.List, whole: t, item: new(typeOf(t.Element))}
	case *ice.MapType:
		return valueType{kind: columns.Map, whole: t, item: new(typeOf(t.ValueType))}
	case ice.DecimalType:
		return decimalType(t.Precision(), t.Scale())
	case ice.FixedType:
		return blobType
	}
	if kind, ok := columns.KindOf(t); ok {
		return valueType{kind: kind}
	}
	return valueType{kind: kindOther, whole: t}
}

// brief returns the name of the type without its parts.
func (t valueType) brief() string {
	switch {
	case t.whole != nil:
		return strings.ToUpper(t.whole.Type())
	case t.kind == columns.Decimal:
		return fmt.Sprintf("DECIMAL(%d,%d)", t.digits, t.scale)
	}
	name, _, _ := strings.Cut(cmp.Or(typeNames[t.kind], "null"), " ")
	return strings.ToUpper(name)
}

// spell returns the name of the type with its parts. It leaves out fields after about bytesMax.
func (t valueType) spell(bytesMax int) string {
	switch whole := t.whole.(type) {
	case *ice.ListType:
		return t.item.spell(bytesMax) + "[]"
	case *ice.MapType:
		return "MAP(" + typeOf(whole.KeyType).brief() + ", " + t.item.spell(bytesMax) + ")"
	case *ice.StructType:
		var fields []string
		for i, f := range whole.FieldList {
			if bytesMax < 0 {
				fields = append(fields, "…")
				break
			}
			fields = append(fields, Quote(phrase.Shorten(f.Name, max(bytesMax, cellBytesMax)))+" "+typeOf(f.Type).spell(bytesMax-len(f.Name)))
			bytesMax -= len(fields[i])
		}
		return "STRUCT(" + strings.Join(fields, ", ") + ")"
	}
	return t.brief()
}

func (t valueType) isFloat() bool { return t.kind == columns.Float || t.kind == columns.Double }
func (t valueType) isInteger() bool {
	return t.kind == columns.Int || t.kind == columns.Long || t.kind == kindHuge
}
func (t valueType) isExactNumber() bool { return t.isInteger() || t.kind == columns.Decimal }
func (t valueType) isNumber() bool      { return t.isFloat() || t.isExactNumber() }
func (t valueType) isText() bool        { return t.kind == columns.String || t.kind == kindJSON }
func (t valueType) isNested() bool      { return t.whole != nil && t.kind != kindOther }
func (t valueType) isMoment() bool {
	return t.kind == columns.Timestamp || t.kind == columns.LocalTimestamp
}
func (t valueType) hasDate() bool { return t.isMoment() || t.kind == columns.Date }

// precision returns the most digits of an exact number.
func (t valueType) precision() int {
	return t.digits + map[columns.Kind]int{columns.Int: 10, columns.Long: 19, kindHuge: digitsMax}[t.kind]
}

func (t valueType) equals(o valueType) bool {
	return t == o || t.kind == columns.List && o.kind == columns.List && (t.item.equals(*o.item) || *t.item == nullType)
}

// commonWith returns the type to which DuckDB converts the values of both types.
func (t valueType) commonWith(o valueType) (valueType, bool) {
	switch {
	case t == nullType || t.equals(o):
		return o, true
	case o == nullType || o.equals(t):
		return t, true
	case t.isExactNumber() && o.isExactNumber() && t.digits+o.digits > 0:
		scale := max(t.scale, o.scale)
		return decimalType(max(t.precision()-t.scale, o.precision()-o.scale)+scale, scale), true
	case t.isNumber() && o.isNumber() || t.hasDate() && o.hasDate():
		for _, wider := range []valueType{doubleType, floatType, hugeType, longType, zonedType, localType} {
			if t == wider || o == wider {
				return wider, true
			}
		}
	}
	return t, false
}

// requireOrder rejects a type whose values have no order. use says what needs one.
func (t valueType) requireOrder(at span, use string) {
	if fields, ok := t.whole.(*ice.StructType); ok {
		at.reject("This is a struct, which %s does not take. Choose from its fields: %s.", use, listFields("", fields))
	} else if t.whole != nil {
		at.reject("This has the type %s, which %s does not take. For a list, use len(x), x[1] or list_contains.", t.whole.Type(), use)
	}
}
