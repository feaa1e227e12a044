package preview

import (
	"strings"
	"testing"

	ice "github.com/apache/iceberg-go"
)

func TestColumnsShowTheirLastChangeAndNoHugeName(t *testing.T) {
	huge := strings.Repeat("'", 1<<20)
	field := func(id int, name string) ice.NestedField {
		return ice.NestedField{ID: id, Name: name, Type: ice.PrimitiveTypes.Int64}
	}
	versions := []*ice.Schema{
		ice.NewSchema(0, field(1, "a"), ice.NestedField{ID: 2, Name: "b", Type: ice.PrimitiveTypes.Int32}),
		ice.NewSchema(1, field(1, "a"), field(2, "b"), field(3, huge)),
		ice.NewSchema(2, field(1, "a"), field(2, "b"), field(3, "c"), field(4, huge)),
	}
	columns := describe(versions[2], versions)
	for i, want := range []string{"a:", "b:was int until version 1", "c:was " + huge[:120] + "… until version 2", ":added in version 3"} {
		if got := columns[i].Quoted() + ":" + columns[i].Note; got != want {
			t.Errorf("got %.200q, want %q", got, want)
		}
	}
}

func TestTypeNameHasNoFieldIDs(t *testing.T) {
	text, long := ice.PrimitiveTypes.String, strings.Repeat("a", 300)
	for name, want := range map[string]string{"a": "list<struct<a: string, b: map<string, string>>>", long: "list<struct<" + long[:188] + "…"} {
		fields := []ice.NestedField{{ID: 7, Name: name, Type: text}, {ID: 8, Name: "b", Type: &ice.MapType{KeyType: text, ValueType: text}}}
		if got := TypeName(&ice.ListType{Element: &ice.StructType{FieldList: fields}}); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
