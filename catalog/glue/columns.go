package glue

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/apache/iceberg-go"
)

// These are Glue's limits for a column. One that exceeds them would fail the whole request.
const nameBytesMax, typeBytesMax = 255, 131_072

// columnsOf returns the columns that Glue's console and Lake Formation show. Engines read the
// schema from the metadata file.
func columnsOf(schema *iceberg.Schema) (columns []column) {
	for _, f := range schema.Fields() {
		name, hive := strings.ToLower(f.Name), hiveType(f.Type)
		if len(name) > nameBytesMax || len(hive) > typeBytesMax || strings.ContainsFunc(name+hive, func(r rune) bool { return r < ' ' }) {
			continue
		}
		columns = append(columns, column{Name: name, Type: hive, Parameters: map[string]string{
			"iceberg.field.id": strconv.Itoa(f.ID), "iceberg.field.optional": strconv.FormatBool(!f.Required), "iceberg.field.current": "true"}})
	}
	return columns
}

// hiveType follows Iceberg's documentation of its Glue catalog.
func hiveType(t iceberg.Type) string {
	switch t := t.(type) {
	case iceberg.BooleanType, iceberg.Int32Type, iceberg.Float32Type, iceberg.Float64Type, iceberg.DateType, iceberg.BinaryType:
		return t.String()
	case iceberg.Int64Type:
		return "bigint"
	case iceberg.TimestampType, iceberg.TimestampTzType, iceberg.TimestampNsType, iceberg.TimestampTzNsType:
		return "timestamp"
	case iceberg.FixedType:
		return "binary"
	case iceberg.DecimalType:
		return fmt.Sprintf("decimal(%d,%d)", t.Precision(), t.Scale())
	case *iceberg.ListType:
		return "array<" + hiveType(t.Element) + ">"
	case *iceberg.MapType:
		return "map<" + hiveType(t.KeyType) + "," + hiveType(t.ValueType) + ">"
	case *iceberg.StructType:
		fields := make([]string, len(t.FieldList))
		for i, f := range t.FieldList {
			fields[i] = f.Name + ":" + hiveType(f.Type)
		}
		return "struct<" + strings.Join(fields, ",") + ">"
	}
	return "string"
}
