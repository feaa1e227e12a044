package columns

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	ice "github.com/apache/iceberg-go"
)

// A field of plain JSON may be 10 first and 10.5 later. Iceberg cannot make its long column a
// double one, so the field gets a second column. That column then gets the first one's name
// and values, in files that are written again:
//
//	before   price long, id 7    price__double double, id 12
//	after    price double, id 12
//
// The state is in notes (notes.go). That of the long column says that no schema needs it. That of
// the double column says that a retyping is due, that the table keeps both columns, or which ids
// the column has replaced. The ids are needed if the table goes back to the old files.
const (
	wholeComment    = "whole numbers so far; the first fraction makes it a column of doubles"
	dueComment      = ", where it is not a whole number"
	keptComment     = "; the table keeps both columns"
	replacedComment = "has replaced a column of whole numbers, with the field id "
)

// RetypedColumn is a column of whole numbers, and the double column that replaces it.
type RetypedColumn struct {
	// Name is the full name of the first column, and Second that of the other.
	Name, Second string
	// LongID and DoubleID are the field ids of their values. In a list, that is the element's.
	LongID, DoubleID int
	// Due is false if the schema has only the double column already.
	Due bool
	// Declared means that a schema needs the long column.
	Declared bool
}

// Retyping says how the rows of a table change when double columns replace long ones.
type Retyping struct {
	Pairs []RetypedColumn
	// Source has both columns of each pair, and Target only the double ones.
	Source, Target *ice.Schema
	// older has the field id of each long column, by that of its double column.
	older map[int]int
}

// PlanRetyping returns the pairs of a table's schema, or nil if it has none.
func PlanRetyping(current *ice.Schema) *Retyping {
	t := &Retyping{older: map[int]int{}}
	source := mapStructs(current.Fields(), "", func(fields []ice.NestedField, at string) []ice.NestedField {
		return t.addPairs(fields, at, current)
	})
	if len(t.Pairs) == 0 {
		return nil
	}
	t.Source = ice.NewSchema(current.ID, source...)
	t.Target = ice.NewSchemaWithIdentifiers(current.ID, current.IdentifierFieldIDs, mapStructs(current.Fields(), "", t.retype)...)
	return t
}

// mapStructs returns a copy of fields in which change has replaced the fields of each struct. at is
// the prefix of their full names.
func mapStructs(fields []ice.NestedField, at string, change func([]ice.NestedField, string) []ice.NestedField) []ice.NestedField {
	var inside func(t ice.Type, at string) ice.Type
	inside = func(t ice.Type, at string) ice.Type {
		switch t := t.(type) {
		case *ice.StructType:
			return &ice.StructType{FieldList: mapStructs(t.FieldList, at, change)}
		case *ice.ListType:
			return &ice.ListType{ElementID: t.ElementID, Element: inside(t.Element, at), ElementRequired: t.ElementRequired}
		}
		return t
	}
	fields = slices.Clone(fields)
	for i := range fields {
		fields[i].Type = inside(fields[i].Type, at+fields[i].Name+".")
	}
	return change(fields, at)
}

// idsOf returns the field ids of a column and of the elements of its lists, if these are of kind
// k. Otherwise it returns nil.
func idsOf(f *ice.NestedField, k Kind) []int {
	ids, t := []int{f.ID}, f.Type
	for list, ok := t.(*ice.ListType); ok; list, ok = t.(*ice.ListType) {
		ids, t = append(ids, list.ElementID), list.Element
	}
	if have, _ := KindOf(t); have != k {
		return nil
	}
	return ids
}

// addPairs finds the pairs among the fields of a struct. It returns the fields with the long
// columns that were replaced.
func (t *Retyping) addPairs(fields []ice.NestedField, at string, current *ice.Schema) []ice.NestedField {
	for i, f := range fields {
		double := idsOf(&f, Double)
		if double == nil {
			continue
		}
		pair := RetypedColumn{Name: at + f.Name, Second: at + f.Name, DoubleID: double[len(double)-1], Due: strings.HasSuffix(f.Doc, dueComment)}
		var long []int
		if pair.Due {
			name := sourceOf(&f)
			if first := slices.IndexFunc(fields[:i], func(c ice.NestedField) bool { return c.Name == name && NamedLikeField(&c) }); first >= 0 {
				long, pair.Name, pair.Declared = idsOf(&fields[first], Long), at+name, fields[first].Doc != wholeComment
			}
		} else if long = t.replacedIDs(f.Doc, current); len(long) == len(double) {
			fields = append(fields, longColumn(long))
		}
		if len(long) == len(double) && !t.replaces(long[0]) {
			pair.LongID, t.older[f.ID] = long[len(long)-1], long[0]
			t.Pairs = append(t.Pairs, pair)
		}
	}
	return fields
}

// replaces reports whether a pair has the long column with this field id.
func (t *Retyping) replaces(id int) bool {
	for _, long := range t.older {
		if long == id {
			return true
		}
	}
	return false
}

// replacedIDs returns the ids in a comment. It may be damaged, so it returns nil if one of
// the ids is in use.
func (t *Retyping) replacedIDs(comment string, current *ice.Schema) (ids []int) {
	text, ok := strings.CutPrefix(comment, replacedComment)
	if !ok {
		return nil
	}
	for word := range strings.FieldsSeq(text) {
		id, err := strconv.Atoi(word)
		if _, used := current.FindFieldByID(id); err != nil || id <= 0 || used || t.replaces(id) || slices.Contains(ids, id) {
			return nil
		}
		ids = append(ids, id)
	}
	return ids
}

// longColumn reverses idsOf for a column of whole numbers.
func longColumn(ids []int) ice.NestedField {
	var t ice.Type = ice.PrimitiveTypes.Int64
	for _, id := range slices.Backward(ids[1:]) {
		t = &ice.ListType{ElementID: id, Element: t}
	}
	return ice.NestedField{ID: ids[0], Name: fmt.Sprintf("%s_%d", ColumnOverflow, ids[0]), Type: t}
}

// retype puts the double column of each due pair in the place of its long column.
func (t *Retyping) retype(fields []ice.NestedField, _ string) []ice.NestedField {
	for i := len(fields) - 1; i >= 0; i-- {
		id, paired := t.older[fields[i].ID]
		first := slices.IndexFunc(fields, func(f ice.NestedField) bool { return f.ID == id })
		if !paired || first < 0 {
			continue
		}
		double := fields[i]
		double.Name, double.Doc = fields[first].Name, replacedComment+strings.Trim(fmt.Sprint(idsOf(&fields[first], Long)), "[]")
		fields[first] = double
		fields = slices.Delete(fields, i, i+1)
	}
	return fields
}

// KeepBoth returns a table's schema in which the retyping of these pairs is not due any more.
func KeepBoth(current *ice.Schema, pairs []RetypedColumn) *ice.Schema {
	fields := mapStructs(current.Fields(), "", func(fields []ice.NestedField, _ string) []ice.NestedField {
		for i := range fields {
			ids := idsOf(&fields[i], Double)
			if ids != nil && slices.ContainsFunc(pairs, func(p RetypedColumn) bool { return p.DoubleID == ids[len(ids)-1] }) {
				fields[i].Doc += keptComment
			}
		}
		return fields
	})
	return ice.NewSchemaWithIdentifiers(current.ID, current.IdentifierFieldIDs, fields...)
}
