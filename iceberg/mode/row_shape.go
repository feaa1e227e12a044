package mode

import (
	"encoding/json"
	"hash/crc32"
	"slices"

	"tidewater/iceberg/columns"
	"tidewater/schema/avro"
	"tidewater/schema/serde"
)

// RowShape has the columns of a source table in their order, as one of its events shows them.
type RowShape []ShapeColumn

// ShapeColumn has the CRC-32 of a column's name, and its columns.Type.Resolution in the low byte.
type ShapeColumn uint64

// filledBit is above the name.
const filledBit ShapeColumn = 1 << 40

// Filled reports whether the column has a default or cannot be null. A database that adds such a
// column gives the old rows a value.
func (c ShapeColumn) Filled() bool { return c&filledBit != 0 }

// filledColumns has the columns that are Filled, although their compiled fields allow null.
type filledColumns map[string]bool

// filledInConnect reads the schema of a row in an envelope.
func filledInConnect(row []byte) filledColumns {
	var schema struct {
		Fields []struct {
			Field    string
			Optional *bool
			Default  *json.RawMessage
		}
	}
	_ = json.Unmarshal(row, &schema) // the mode reports an invalid schema
	filled := filledColumns{}
	for _, f := range schema.Fields {
		filled[f.Field] = f.Default != nil || f.Optional != nil && !*f.Optional
	}
	return filled
}

// filledInAvro reads the schema of an event.
func filledInAvro(event *avro.Type) filledColumns {
	filled := filledColumns{}
	if i := slices.IndexFunc(event.Fields, func(f *avro.Field) bool { return f.Name == columns.RowField }); i >= 0 {
		row := event.Fields[i].Type
		for _, t := range append([]*avro.Type{row}, row.Branches...) {
			for _, f := range t.Fields {
				filled[f.Name] = f.DefaultsToValue
			}
		}
	}
	return filled
}

// Name returns the hash of the column's name.
func (c ShapeColumn) Name() uint32 { return uint32(c >> 8) }

// Coarser reports whether c has fewer digits after the point than another column. Events without a
// schema do not show that.
func (c ShapeColumn) Coarser(other ShapeColumn) bool { return uint8(c) != 0 && uint8(c) < uint8(other) }

// rowColumns describes the row of some events. Its slices never change.
type rowColumns struct {
	shape RowShape
	names NameSet
}

func newRowColumns(shape RowShape) rowColumns {
	c := rowColumns{shape: shape}
	for _, column := range shape {
		c.names.add(column.Name())
	}
	return c
}

// declaredColumns returns the columns of a row's schema, or none after an error. The mode reports
// that error.
func (filled filledColumns) declaredColumns(row *columns.Compiled, err error) rowColumns {
	if err != nil {
		return rowColumns{}
	}
	var shape RowShape
	for _, f := range row.Type.Fields[:min(len(row.Type.Fields), layoutNamesMax)] {
		shape = append(shape, ShapeColumn(hashName(f.Name))<<8|ShapeColumn(f.Type.Resolution()))
		if !f.Nullable || filled[f.Name] {
			shape[len(shape)-1] |= filledBit
		}
	}
	return newRowColumns(shape)
}

// plainColumns finds the columns of rows in JSON without a schema.
type plainColumns struct {
	json serde.Reader
	last rowColumns
	next RowShape
}

func (p *plainColumns) of(row []byte) rowColumns {
	if p.json.Reset(row); p.json.Peek() != '{' {
		return rowColumns{}
	}
	p.next, p.json.Lenient = p.next[:0], true
	p.json.Each(func(name []byte, _ int) bool {
		p.next = append(p.next, ShapeColumn(crc32.ChecksumIEEE(name))<<8)
		return len(p.next) < layoutNamesMax && p.json.Skip(0)
	})
	if !slices.Equal(p.next, p.last.shape) {
		p.last = newRowColumns(slices.Clone(p.next))
	}
	return p.last
}
