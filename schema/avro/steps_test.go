package avro

import (
	"strings"
	"testing"
)

func TestLongNamesCountAsSteps(t *testing.T) {
	long := strings.Repeat("n", 7*nameBytesPerStep)
	for _, of := range []*Type{
		{Kind: "enum", Symbols: []string{long}},
		{Kind: "record", Fields: []*Field{{Name: long}}},
		{Kind: "union", Branches: []*Type{{Kind: "fixed", Name: long}}},
	} {
		c := comparison{known: map[[2]*Type]bool{}}
		if reason := c.types(of, of); reason != nil || c.steps < 14 {
			t.Errorf("%s: %d steps, reason %v", of.Kind, c.steps, reason)
		}
	}
}
