package columns

import (
	"fmt"
	"strings"
	"testing"

	"tidewater/internal/record"
	"tidewater/internal/testrace"
)

// A value of 4 kB can leave out two million fields in its list, each of which takes room in
// the table's columns: it does not fit.
func TestAbsentFieldsAreBounded(t *testing.T) {
	testrace.SkipSlow(t)
	const columns = 1900
	var fields []string
	for i := range columns {
		fields = append(fields, fmt.Sprintf(`"f%d": {"type": "integer"}`, i))
	}
	b := builder(t,
		compile(t, `{"type": "object", "properties": {"l": {"type": "array", "items": {"type": "object", "properties": {`+strings.Join(fields, ",")+`}}}}}`))
	value := func(elements int) []byte { return []byte(`{"l": [{}` + strings.Repeat(",{}", elements-1) + `]}`) }
	if reason, ok := b.AppendJSON(0, &record.Record{Value: value(100)}); !ok {
		t.Error(reason)
	}
	if reason, ok := b.AppendJSON(0, &record.Record{Value: value(absentMax/columns + 10)}); ok || !strings.Contains(reason, "left out") {
		t.Errorf("took it, %q", reason)
	}
}

// References may lead to one another, but not for long: each property could follow all of
// them.
func TestReferencesAreBounded(t *testing.T) {
	chain := func(n int) string {
		var defs []string
		for i := range n {
			defs = append(defs, fmt.Sprintf(`"d%d": {"$ref": "#/definitions/d%d"}`, i, i+1))
		}
		return fmt.Sprintf(`{"type": "object", "properties": {"a": {"$ref": "#/definitions/d0"}}, "definitions": {%s, "d%d": {"type": "integer"}}}`,
			strings.Join(defs, ","), n)
	}
	if _, err := Compile(chain(depthMax - 1)); err != nil {
		t.Error(err)
	}
	if c := compile(t, chain(1000)); c.Fields[0].Type.Format != AnyJSON {
		t.Errorf("a chain of 1,000 gives %v", c.Fields[0].Type)
	}
	for twice, want := range map[string]string{`{"allOf": [NEXT, NEXT]}`: "too many schemas",
		`{"properties": {"p": NEXT, "q": NEXT}}`: "more than 2000 columns"} {
		defs := `"d0": {"type": "integer"}`
		for i := range depthMax - 2 {
			defs += fmt.Sprintf(`, "d%d": `, i+1) + strings.ReplaceAll(twice, "NEXT", fmt.Sprintf(`{"$ref": "#/definitions/d%d"}`, i))
		}
		text := fmt.Sprintf(`{"type": "object", "properties": {"a": {"$ref": "#/definitions/d%d"}}, "definitions": {%s}}`, depthMax-2, defs)
		if _, err := Compile(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("references that double give %v, want %q", err, want)
		}
	}
}

// A map of very many keys costs the values after it nothing.
func TestManyKeysAreForgotten(t *testing.T) {
	b := builder(t, compile(t, `{"type": "object", "properties": {"m": {"type": "object", "additionalProperties": {"type": "integer"}}}}`))
	var keys []string
	for i := range keysKept + 1 {
		keys = append(keys, fmt.Sprintf(`"%d": 1`, i))
	}
	if reason, ok := b.AppendJSON(0, &record.Record{Value: []byte(`{"m": {` + strings.Join(keys, ",") + `}}`)}); !ok {
		t.Fatal(reason)
	}
	m := b.values.child(&Field{Name: "m", Type: &Type{Kind: Map, Elem: &Type{Kind: Long}}}, nil)
	before := fmt.Sprintf("%p", m.keys)
	if reason, ok := b.AppendJSON(0, &record.Record{Value: []byte(`{"m": {"0": 1}}`)}); !ok {
		t.Fatal(reason)
	}
	if len(m.keys) != 1 || fmt.Sprintf("%p", m.keys) == before {
		t.Error("the memory of many keys is kept")
	}
}

// A value that makes the reader panic is a value that does not fit, and leaves the rows before and
// after it whole.
func TestPanicIsAValueThatDoesNotFit(t *testing.T) {
	a := compileAvro(t, `{"type": "record", "name": "r", "fields": [{"name": "a", "type": "int"}, {"name": "b", "type": "int"}]}`)
	b, p := binaryRows(t, a)
	second := p.root.parts[1]
	for _, broken := range []bool{false, true, false} {
		if p.root.parts[1] = second; broken {
			p.root.parts[1] = nil
		}
		if reason, ok := b.AppendValue(0, &record.Record{}, p, []byte{2, 4}); ok == broken || broken && !strings.Contains(reason, "panic: ") {
			t.Errorf("broken %v: %v %s", broken, ok, reason)
		}
	}
	for _, c := range b.tree.leaves {
		if c.entries() != 2 && c.MaxRep == 0 {
			t.Errorf("column %v has %d entries, want 2", c.Path, c.entries())
		}
	}
}

func TestFullNamesAreBounded(t *testing.T) {
	for name, refused := range map[string]bool{"shipping_address_details": false, strings.Repeat("n", fieldNameMax): true} {
		var fields []string
		for i := range 1900 {
			fields = append(fields, fmt.Sprintf(`"f%d": {}`, i))
		}
		_, err := Compile(strings.Repeat(`{"properties": {"`+name+`": `, 8) + `{"properties": {` + strings.Join(fields, ",") + strings.Repeat("}}", 9))
		if (err != nil) != refused || refused && !strings.Contains(err.Error(), "full names") {
			t.Errorf("names of %d bytes: %v", len(name), err)
		}
	}
}
