package columns

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"tidewater/internal/tablefile"
)

// deepType has leaves below some levels of structs with a name.
func deepType(levels, leaves int, name string) *Type {
	t := &Type{Kind: Struct}
	for i := range leaves {
		t.Fields = append(t.Fields, Field{Name: fmt.Sprint("c", i), Type: &Type{Kind: List, Elem: &Type{Kind: Long}}})
	}
	for range levels {
		t = &Type{Kind: Struct, Fields: []Field{{Name: name, Type: t}}}
	}
	return t
}

// The catalog takes metadata whose schemas have the highest Weight that a table can reach.
func TestWeightBoundsTheCatalogsMeasure(t *testing.T) {
	for _, levels := range []int{0, 1, 30} {
		for _, name := range []string{"n", strings.Repeat("n", 255), strings.Repeat("<", 255), strings.Repeat("\t", 255)} {
			sc := TableSchema(deepType(levels, 50, name))
			text, err := json.Marshal(map[string]any{"schemas": []any{sc}})
			size, schemas := tablefile.Measure(text), (HistoryWeightMax+2*schemaWeightMax)/Weight(sc)
			if err := errors.Join(err, tablefile.Size{Weight: size.Weight * schemas, Work: size.Work * schemas}.CheckWritten()); err != nil {
				t.Errorf("%d levels of %.5q: %v", levels, name, err)
			}
		}
	}
}

func TestHeavyTypeGetsNoColumns(t *testing.T) {
	table := TableSchema(&Type{})
	if _, _, err := Evolve(table, table.HighestFieldID(), deepType(30, 300, strings.Repeat("n", 255)), nil); !errors.Is(err, errTooHeavy) {
		t.Errorf("got %v", err)
	}
	if _, _, err := Evolve(table, table.HighestFieldID(), deepType(3, 1800, "an_ordinary_name"), nil); err != nil {
		t.Error(err)
	}
}
