package tablefile

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"regexp"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
)

// Some strings in metadata have a syntax of their own, which Measure does not see. The library
// parses them only when it reads or writes rows.

// nameMappingBytesMax is enough for about 5,000 columns.
const nameMappingBytesMax = 512 << 10

// CheckNameMapping refuses a name mapping that takes too much memory to decode.
func CheckNameMapping(properties iceberg.Properties) error {
	text := properties[table.DefaultNameMappingKey]
	if len(text) > nameMappingBytesMax || Measure([]byte(text)).Weight > nameMappingBytesMax {
		return refused(fmt.Errorf("the table property %s counts as more than %d bytes: shorten or remove it", table.DefaultNameMappingKey, nameMappingBytesMax))
	}
	return nil
}

// shortDecimal limits the exponent, because the library allocates memory in proportion to it.
var shortDecimal = regexp.MustCompile(`^[+-]?[\d.]{1,80}([eE][+-]?\d\d?)?$`)

// CheckDefaults refuses fields, at any depth, whose defaults the library must not get.
func CheckDefaults(fields []iceberg.NestedField) error {
	for _, f := range fields {
		if t, nested := f.Type.(iceberg.NestedType); nested {
			if err := CheckDefaults(t.Fields()); err != nil {
				return err
			}
		}
		for _, value := range []any{f.InitialDefault, f.WriteDefault} {
			if value != nil && !safeDefault(f.Type, value) {
				return refused(fmt.Errorf("a default of the column %.100q is no valid %s: replace the column", f.Name, f.Type))
			}
		}
	}
	return nil
}

// CheckWritable returns an error that wraps ErrRefused unless the library may write rows of the
// fields from as rows of the fields into. It finds a field's type by id, but its values by name and
// place. If these disagree, it casts any type to any other, and may panic in a goroutine of its
// own.
func CheckWritable(from, into []iceberg.NestedField) error {
	have, want := map[int]int{}, map[int]int{}
	if err := cmp.Or(addParents(have, from, math.MinInt), addParents(want, into, math.MinInt)); err != nil {
		return err
	}
	for id, parent := range want {
		if other, both := have[id]; both && other != parent {
			return refused(errors.New("a column's id has moved to another struct: give the column a new id"))
		}
	}
	return CheckDefaults(into)
}

// addParents maps the id of each field to that of the field around it.
func addParents(parents map[int]int, fields []iceberg.NestedField, parent int) error {
	names := map[string]bool{}
	for _, f := range fields {
		if _, repeated := parents[f.ID]; repeated || names[f.Name] {
			return refused(fmt.Errorf("the column %.100q has the id or the name of another one: replace the column", f.Name))
		}
		parents[f.ID], names[f.Name] = parent, true
		if t, nested := f.Type.(iceberg.NestedType); nested {
			if err := addParents(parents, t.Fields(), f.ID); err != nil {
				return err
			}
		}
	}
	return nil
}

// safeDefault covers the types for which the library does not check a default. It would give a
// column the type of its default, and the goroutines of its writer rely on the table's types.
func safeDefault(t iceberg.Type, value any) bool {
	_, isText := value.(string)
	_, isBool := value.(bool)
	switch t.(type) {
	case iceberg.DecimalType:
		_, parsed := value.(iceberg.Decimal)
		return parsed || shortDecimal.MatchString(fmt.Sprint(value))
	case iceberg.StringType:
		return isText
	case iceberg.BooleanType:
		return isBool
	case iceberg.Float64Type:
		return !isBool
	}
	return true
}

// partitionNamesBytesMax limits the names in a spec. Escaped for Avro, they can be four times as
// long, and the library's cache of schemas keeps them after their table is gone.
const partitionNamesBytesMax = schemaBytesMax / 4

// partitionFieldsMax limits a spec. The library builds a map of all fields for each entry.
const partitionFieldsMax = 256

// CheckPartitionFields refuses a spec with long names, or with a struct, list or map as a source.
// The library accepts such a source, and its PartitionType copies all of it for each field.
func CheckPartitionFields(spec iceberg.PartitionSpec, schema *iceberg.Schema) error {
	if n := spec.NumFields(); n > partitionFieldsMax {
		return refused(fmt.Errorf("the partition spec has %d fields, and %d are the limit: use fewer", n, partitionFieldsMax))
	}
	nameBytes := 0
	for _, f := range spec.Fields() {
		if nameBytes += len(f.Name); nameBytes > partitionNamesBytesMax {
			return refused(fmt.Errorf("the names of the partition fields have more than %d bytes: use shorter ones", partitionNamesBytesMax))
		}
		if len(f.Name) > nameBytesMax { // else we could write a manifest that we refuse to read
			return refused(fmt.Errorf("the name of the partition field %.100q has more than %d bytes: use a shorter one", f.Name, nameBytesMax))
		}
		source, _ := schema.FindTypeByID(f.SourceID())
		if _, nested := source.(iceberg.NestedType); nested {
			return refused(fmt.Errorf("the source of the partition field %.100q is a %s: use a primitive column", f.Name, source.Type()))
		}
	}
	return nil
}
