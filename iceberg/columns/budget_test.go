package columns

import (
	"fmt"
	"strings"
	"testing"

	"tidewater/schema/avro"
)

// Whatever makes a definition large counts each time that the definition is used.
func TestEachUseOfADefinitionCounts(t *testing.T) {
	list := func(item string, n int) string { return item + strings.Repeat(","+item, n-1) }
	usedOften := func(definition string) string {
		return fmt.Sprintf(`{"properties": {"f": {}}, "allOf": [%s], "a": {"allOf": [%s]}, "b": {%s}}`,
			list(`{"$ref": "#/a"}`, 40), list(`{"$ref": "#/b"}`, 40), definition)
	}
	const steps = 1 << 20
	if !EndsWithin(usedOften(""), steps) {
		t.Fatal("an empty definition exceeds the budget")
	}
	long := `"` + strings.Repeat("x", 20_000) + `"`
	for _, definition := range []string{
		`"required": [` + list(`"z"`, 500) + `]`, `"required": [` + long + `]`, `"type": [` + list(`"null"`, 500) + `]`,
		`"properties": {` + list(`"f": {}`, 500) + `}`, `"properties": {` + long + `: {}}`, list(`"unknown": 1`, 500),
		`"oneOf": [` + list(`{"type": "null"}`, 500) + `]`, `"anyOf": [{` + list(`"unknown": 1`, 1000) + `}]`,
		`"title": ` + long, `"format": ` + long, `"connect.parameters": {"scale": ` + long + `}`,
	} {
		if EndsWithin(usedOften(definition), steps) {
			t.Errorf("%.40s does not count", definition)
		}
	}
	if _, err := Compile(usedOften(`"required": [` + long + `]`)); err == nil || !strings.Contains(err.Error(), "less often") {
		t.Errorf("got %v, want a refusal", err)
	}
}

func TestWidestOrdinarySchemaIsFarBelowTheBudget(t *testing.T) {
	var fields, definitions []string
	for i := range columnsMax - 1 {
		fields = append(fields, fmt.Sprintf(`"field_%d": {"$ref": "#/$defs/Type%[1]d"}`, i))
		definitions = append(definitions, fmt.Sprintf(`"Type%d": {"type": ["string", "null"], "format": "date-time"}`, i))
	}
	text := `{"properties": {` + strings.Join(fields, ",") + `}, "$defs": {` + strings.Join(definitions, ",") + `}}`
	if len(compile(t, text).Fields) != len(fields) || !EndsWithin(text, compileStepsMax/4) {
		t.Error("the schema lacks columns, or takes over a quarter of the budget")
	}
}

func TestEachUseOfAnAvroNameCounts(t *testing.T) {
	long := strings.Repeat("x", 1<<20)
	for i, used := range []*avro.Type{{Kind: "enum", Name: long}, {Kind: "int", Logical: long}, {Kind: "int", ConnectName: long}} {
		root := &avro.Type{Kind: "union"}
		for range 20 {
			root.Branches = append(root.Branches, used)
		}
		if _, err := CompileAvro(root); err == nil || !strings.Contains(err.Error(), "use shorter names") {
			t.Errorf("type %d: got %.100v, want a refusal", i, err)
		}
	}
}
