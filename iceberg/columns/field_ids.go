package columns

import ice "github.com/apache/iceberg-go"

// HighestFieldID returns the highest id of any field, or 0 for a schema without fields. The
// library's method of that name returns 0 for each schema that contains an empty struct.
func HighestFieldID(sc *ice.Schema) int { return highestIDOf(sc.Fields()) }

func highestIDOf(fields []ice.NestedField) (id int) {
	for _, f := range fields {
		id = max(id, f.ID)
		if nested, ok := f.Type.(ice.NestedType); ok {
			id = max(id, highestIDOf(nested.Fields()))
		}
	}
	return id
}
