package columns

import (
	"fmt"
	"slices"

	ice "github.com/apache/iceberg-go"
)

// CheckNulls returns an error if a schema requires a column that a record with a value of type t
// may leave null. An engine can make such a schema, and Evolve undoes that. Until then, no record
// may be added to a Builder: a required column cannot hold a null, so later values would move up
// into its row.
func CheckNulls(sc *ice.Schema, t *Type) error {
	refuse := func(name string) error {
		return fmt.Errorf("column %s is required, but records may have no value for it: make it optional, or wait until the broker writes to that table", name)
	}
	own := metadata()
	if t.Own {
		own = append(own, t.Fields...)
	}
	for _, f := range sc.Fields() {
		if f.Required && !slices.ContainsFunc(own, func(o Field) bool { return o.Name == f.Name && o.Required }) {
			return refuse(f.Name)
		}
		if list, ok := f.Type.(*ice.ListType); ok && f.Name == ColumnHeaders {
			if header, ok := list.Element.(*ice.StructType); ok && len(header.FieldList) == 2 && header.FieldList[1].Required {
				return refuse(ColumnHeaders + "." + header.FieldList[1].Name)
			}
		}
	}
	return nil
}

// Check returns an error unless the column has so many rows, and the values that its levels
// announce. Engines cannot read a file whose column fails this check.
func (c *Column) Check(rows int) error {
	if c.MaxDef > 0 {
		if want := CountLevel(c.Def, c.MaxDef); c.Values() != want {
			return fmt.Errorf("column %v has %d values, not %d", c.Path, c.Values(), want)
		}
	}
	return c.checkRows(rows)
}

func (c *Column) checkRows(want int) error {
	rows := c.entries()
	if c.MaxRep > 0 {
		rows = CountLevel(c.Rep, 0)
	}
	if rows != want {
		return fmt.Errorf("column %v has %d rows, not %d", c.Path, rows, want)
	}
	return nil
}

// CountLevel returns how many of the definition or repetition levels are equal to level.
func CountLevel(levels []int16, level int16) (n int) {
	for _, l := range levels {
		if l == level {
			n++
		}
	}
	return n
}

// identifiers returns the identifier fields for the next columns of a table. The Iceberg
// specification allows only required fields in required structs. If one is optional now, the others
// no longer identify a row, so none remains.
func identifiers(current *ice.Schema, next []ice.NestedField) []int {
	if len(current.IdentifierFieldIDs) == 0 {
		return current.IdentifierFieldIDs
	}
	required := map[int]bool{}
	var add func(fields []ice.NestedField)
	add = func(fields []ice.NestedField) {
		for _, f := range fields {
			required[f.ID] = f.Required
			if inner, ok := f.Type.(*ice.StructType); ok && f.Required {
				add(inner.FieldList)
			}
		}
	}
	add(next)
	if slices.ContainsFunc(current.IdentifierFieldIDs, func(id int) bool { return !required[id] }) {
		return []int{}
	}
	return current.IdentifierFieldIDs
}
