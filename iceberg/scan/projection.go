package scan

import (
	"fmt"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/extensions"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	ice "github.com/apache/iceberg-go"

	"tidewater/internal/tablefile"
)

// The library converts a file's batch to the table's columns. It assumes that both schemas are
// small and fit each other, but a user writes both. The checks in this file come first.

// arraysMax limits the Arrow arrays of a batch. arrayBytes is the memory for one, with its slices.
const arraysMax, arrayBytes = 30_000, 512

var errArrays = fmt.Errorf("%w: it or its table has too many nested columns: use fewer, above all fewer maps inside maps", tablefile.ErrRefused)

// countArrays returns how many arrays the library builds for fields that each exist copies times.
// It stops above arraysMax. Each level builds all arrays inside it again, and a map does so twice.
func countArrays[F any](fields []F, copies int64, inside func(F) (_ []F, isMap bool)) (n int64) {
	for _, f := range fields {
		if n += copies; n > arraysMax {
			break
		}
		if inner, isMap := inside(f); isMap {
			n += countArrays(inner, 2*copies+1, inside)
		} else {
			n += countArrays(inner, copies+1, inside)
		}
	}
	return n
}

// NestedBytes returns the memory for the arrays inside an array of a type, without their values.
func NestedBytes(t arrow.DataType) int64 {
	return arrayBytes * (countArrays([]arrow.Field{{Type: t}}, 1, insideArrowField) - 1)
}

func insideArrowField(f arrow.Field) (inner []arrow.Field, isMap bool) {
	if t, ok := f.Type.(arrow.NestedType); ok {
		inner = t.Fields()
	}
	return inner, f.Type.ID() == arrow.MAP
}

func insideTableField(f ice.NestedField) (inner []ice.NestedField, isMap bool) {
	if t, ok := f.Type.(ice.NestedType); ok {
		inner = t.Fields()
	}
	_, isMap = f.Type.(*ice.MapType)
	return inner, isMap
}

func insideFileField(f pqarrow.SchemaField) (_ []pqarrow.SchemaField, isMap bool) {
	return f.Children, f.Field.Type.ID() == arrow.MAP
}

// indexFields adds fields and all that are inside them to byID. The library refuses a repeated id
// only if it is above 0. It would take the type of one such field for the values of another.
func indexFields(byID map[int]ice.NestedField, fields []ice.NestedField) error {
	for _, f := range fields {
		if _, repeated := byID[f.ID]; repeated {
			return fmt.Errorf("%w: it has two columns with the id %d", tablefile.ErrRefused, f.ID)
		}
		byID[f.ID] = f
		inner, _ := insideTableField(f)
		if err := indexFields(byID, inner); err != nil {
			return err
		}
	}
	return nil
}

// conversion checks that a batch can be converted.
type conversion struct {
	stored map[int]ice.NestedField // all fields of the batch, by id
	// bytes is the memory for the nulls and defaults of the fields that the batch lacks.
	bytes int64
}

// checkStruct checks the wanted fields of a struct with length values. data has an array for each
// stored field.
func (c *conversion) checkStruct(wanted, stored []ice.NestedField, data []arrow.ArrayData, length int) error {
	// The library finds a field's type by id, but its values by name. If these disagree, it casts any
	// type to any other, such as the text 1e-640000000 to a decimal.
	byName := make(map[string]int, len(stored))
	for i, f := range stored {
		if byName[f.Name] = i; len(byName) <= i {
			return fmt.Errorf("%w: it has two columns with the name %.100q", tablefile.ErrRefused, f.Name)
		}
	}
	for _, f := range wanted {
		have, found := c.stored[f.ID]
		if !found {
			var fill reader
			fill.addFill(f, false)
			c.bytes += fill.rowFill * int64(length)
			continue
		}
		i, found := byName[have.Name]
		if !found {
			return misfit(f)
		}
		if err := c.checkField(f, stored[i], data[i]); err != nil {
			return err
		}
	}
	return nil
}

func (c *conversion) checkField(wanted, stored ice.NestedField, data arrow.ArrayData) error {
	if wanted.ID != stored.ID || !convertible(wanted.Type, stored.Type, data.DataType()) {
		return misfit(wanted)
	}
	if text := ice.PrimitiveTypes.String; text.Equals(wanted.Type) && !text.Equals(stored.Type) {
		return checkLongTexts(data, true)
	}
	want, isMap := insideTableField(wanted)
	have, _ := insideTableField(stored)
	if _, isStruct := wanted.Type.(*ice.StructType); isStruct {
		return c.checkStruct(want, have, data.Children(), data.Len())
	}
	if isMap {
		data = data.Children()[0] // the pairs
	}
	for i := range want {
		if err := c.checkField(want[i], have[i], data.Children()[i]); err != nil {
			return err
		}
	}
	return nil
}

// convertible reports whether the library may get values of a stored type. It checks by itself that
// one primitive type can become another.
func convertible(wanted, stored ice.Type, values arrow.DataType) bool {
	switch wanted.(type) {
	case ice.GeometryType, ice.GeographyType:
		return false // each value has a syntax of its own, which nothing measures
	case ice.VariantType: // the same holds here, but the library only parses shredded values
		variant, ok := values.(*extensions.VariantType)
		return ok && variant.TypedValue().Type == nil
	case ice.NestedType:
		return wanted.Type() == stored.Type()
	}
	_, primitive := stored.(ice.PrimitiveType)
	return primitive
}

func misfit(f ice.NestedField) error {
	return fmt.Errorf("%w: its column %.100q has another place or type than in the table, or has geospatial or shredded values", tablefile.ErrRefused, f.Name)
}
