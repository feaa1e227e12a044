package avro

import (
	"fmt"
	"strings"
	"testing"

	"tidewater/schema/language"
)

func parse(t *testing.T, text string, references ...language.Source) language.Schema {
	t.Helper()
	s, err := Parse(text, references)
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return s
}

// The same schema has one text, however a client writes it.
func TestCanonical(t *testing.T) {
	for text, want := range map[string]string{
		`"string"`:           `"string"`,
		` {"type" : "int"} `: `"int"`,
		`{"name":"a.b.R", "fields":[{"type":{"type":"string"},"name":"x","order":"ascending"},{"name":"y","type":["null","a.b.R"],"default":null}], ` +
			`"type":"record"}`: `{"type":"record","name":"R","namespace":"a.b","fields":[{"name":"x",` +
			`"type":"string"},{"name":"y","type":["null","R"],"default":null}]}`,
		`{"type":"record","name":"R","namespace":"n","fields":[{"name":"e","type":{"type":"enum","name":"E","namespace":"n","symbols":["A"]},"doc":"d"}],` +
			`"doc":"é\n"}`: `{"type":"record","name":"R","namespace":"n","doc":"é\n","fields":[{"name":"e",` +
			`"type":{"type":"enum","name":"E","symbols":["A"]},"doc":"d"}]}`,
		`{"logicalType":"timestamp-millis","type":"long"}`: `{"type":"long","logicalType":"timestamp-millis"}`,
		`{"items":"int","type":"array","z":1,"b":2.50}`:    `{"type":"array","items":"int","z":1,"b":2.50}`,
	} {
		s := parse(t, text)
		if got := s.Canonical(); got != want {
			t.Errorf("%s\n is %s\nwant %s", text, got, want)
		}
		if again := parse(t, s.Canonical()); again.Canonical() != s.Canonical() || again.Normal() != s.Normal() {
			t.Errorf("%s read again is %s, %s", s.Canonical(), again.Canonical(), again.Normal())
		}
	}
	a := parse(t, `{"type":"record","name":"R","namespace":"n","fields":[{"name":"r","type":["null","R"]}],"z":1,"b":2}`)
	b := parse(t, `{"type":"record","name":"R","namespace":"n","fields":[{"name":"r","type":["null","n.R"]}],"b":2,"z":1}`)
	if a.Canonical() == b.Canonical() || a.Normal() != b.Normal() {
		t.Errorf("%s and %s mean the same", a.Normal(), b.Normal())
	}
}

func TestCanRead(t *testing.T) {
	record := func(fields string) string { return `{"type":"record","name":"R","fields":[` + fields + `]}` }
	const one = `{"name":"a","type":"int"}`
	for _, c := range []struct{ reader, writer, kind string }{
		{record(one), record(one), ""},
		{record(one + `,{"name":"b","type":"int","default":1}`), record(one), ""},
		{record(one + `,{"name":"b","type":"int"}`), record(one), "READER_FIELD_MISSING_DEFAULT_VALUE"},
		{record(``), record(one), ""},
		{`"long"`, `"int"`, ""},
		{`"int"`, `"long"`, "TYPE_MISMATCH"},
		{`["int","null"]`, `"string"`, "MISSING_UNION_BRANCH"},
		{`{"type":"enum","name":"E","symbols":["A"]}`, `{"type":"enum","name":"E","symbols":["A","size"]}`, "MISSING_ENUM_SYMBOLS"},
		{`{"type":"fixed","name":"F","size":2}`, `{"type":"fixed","name":"F","size":3}`, "FIXED_SIZE_MISMATCH"},
		{`{"type":"fixed","name":"F","size":2}`, `{"type":"fixed","name":"G","size":2}`, "NAME_MISMATCH"},
	} {
		got := parse(t, c.reader).CanRead(parse(t, c.writer))
		if c.kind == "" && len(got) > 0 || c.kind != "" && (len(got) != 1 || got[0].Kind != c.kind) {
			t.Errorf("%s reads %s: %v, want %q", c.reader, c.writer, got, c.kind)
		}
	}
}

func TestReferences(t *testing.T) {
	address := language.Source{Name: "n.Address", Text: `{"type":"record","name":"Address","namespace":"n","fields":[{"name":"city","type":"string"}]}`}
	text := `{"type":"record","name":"User","fields":[{"name":"home","type":"n.Address"}]}`
	s := parse(t, text, address)
	if s.Canonical() != text {
		t.Errorf("%s became %s", text, s.Canonical())
	}
	if _, err := Parse(text, nil); err == nil || !strings.Contains(err.Error(), "n.Address") {
		t.Errorf("without its reference: %v", err)
	}
	deep := strings.Repeat(`{"type":"array","items":`, 500) + `"int"` + strings.Repeat("}", 500) // became a string once
	for _, bad := range []string{"", "{", deep, `{"type":"record"}`, `{"type":"record","name":"R","fields":[{"name":"a","type":"int","default":"x"}]}`} {
		if _, err := Parse(bad, nil); err == nil {
			t.Errorf("%.40q was read", bad)
		}
	}
}

// A megabyte of attributes without a meaning is looked through once, not for each: that
// took minutes, in which nobody could register.
func TestManyAttributes(t *testing.T) {
	var text strings.Builder
	text.WriteString(`{"type":"int"`)
	for i := range 30_000 {
		fmt.Fprintf(&text, `,"a%d":1`, i)
	}
	text.WriteString("}")
	if s := parse(t, text.String()); s.Canonical() != text.String() {
		t.Errorf("%.50s… became %.50s…", text.String(), s.Canonical())
	}
}
