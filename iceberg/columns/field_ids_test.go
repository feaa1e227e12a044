package columns

import (
	"testing"

	ice "github.com/apache/iceberg-go"
)

func TestEmptyStructHidesNoFieldID(t *testing.T) {
	list := &ice.ListType{ElementID: 9, Element: &ice.StructType{}}
	sc := ice.NewSchema(0, ice.NestedField{ID: 1, Name: "m", Type: &ice.MapType{KeyID: 2, KeyType: ice.PrimitiveTypes.String, ValueID: 3, ValueType: list}})
	if got := HighestFieldID(sc); got != 9 {
		t.Errorf("got %d, want 9", got)
	}
}
