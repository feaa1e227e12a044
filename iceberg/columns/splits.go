package columns

import (
	ice "github.com/apache/iceberg-go"
)

// Splits returns the full names of the columns of each field that has more than one. That happens
// when the field's type changes, or when a user renames its column and the field keeps its name.
// history has all schemas of the table, the oldest first.
func Splits(current *ice.Schema, history []*ice.Schema) (splits [][]string) {
	first := map[int]string{} // the field for which a column was created
	for _, sc := range history {
		eachStruct(&ice.StructType{FieldList: sc.Fields()}, "", func(fields []ice.NestedField, _ string) {
			for i := range fields {
				if _, known := first[fields[i].ID]; !known {
					first[fields[i].ID] = sourceOf(&fields[i])
				}
			}
		})
	}
	eachStruct(&ice.StructType{FieldList: valueColumns(current.Fields())}, "", func(fields []ice.NestedField, at string) {
		var order []string
		byField := map[string][]string{}
		add := func(field, column string) {
			if byField[field] = append(byField[field], at+column); len(byField[field]) == 2 {
				order = append(order, field)
			}
		}
		for i := range fields {
			if c := &fields[i]; c.Type != nil { // else it is one of our own columns
				add(sourceOf(c), c.Name)
				if was, known := first[c.ID]; known && was != sourceOf(c) {
					add(was, c.Name)
				}
			}
		}
		for _, field := range order {
			splits = append(splits, byField[field])
		}
	})
	return splits
}

// eachStruct calls fn with the fields of each struct in t. at is the prefix of their full names.
func eachStruct(t ice.Type, at string, fn func(fields []ice.NestedField, at string)) {
	switch t := t.(type) {
	case *ice.StructType:
		fn(t.FieldList, at)
		for _, f := range t.FieldList {
			if _, nested := f.Type.(ice.NestedType); nested {
				eachStruct(f.Type, at+f.Name+".", fn)
			}
		}
	case *ice.ListType:
		eachStruct(t.Element, at, fn)
	case *ice.MapType:
		eachStruct(t.ValueType, at, fn)
	}
}
