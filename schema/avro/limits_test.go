package avro

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/avro"

	"tidewater/internal/testalloc"
	"tidewater/schema/language"
)

// nested returns a schema of records that each have two fields of the previous one, with the
// default {}. The innermost has a string of a given length.
func nested(levels, length int) string {
	text := `{"type":"record","name":"R0","fields":[{"name":"a","type":"string","default":"` + strings.Repeat("x", length) + `"}]}`
	for n := 1; n <= levels; n++ {
		text = fmt.Sprintf(`{"type":"record","name":"R%d","fields":[{"name":"a","type":%s,"default":{}},{"name":"b","type":"R%d","default":{}}]}`, n, text, n-1)
	}
	return text
}

// Defaults are refused by their computed size: nothing encodes them.
func TestDefaultsAreBounded(t *testing.T) {
	record := func(name, fields string) string {
		return fmt.Sprintf(`{"type":"record","name":%q,"fields":[%s]}`, name, fields)
	}
	// Each level can be read as two records, up to the innermost value, which matches none.
	branches := `["null",` + record("A0", `{"name":"f","type":"int"}`) + `]`
	value := `{"f":"x"}`
	for n := 1; n <= 40; n++ {
		branches = `[` + record(fmt.Sprintf("A%d", n), `{"name":"f","type":`+branches+`}`) + `,` + record(fmt.Sprintf("B%d", n),
			fmt.Sprintf(`{"name":"f","type":["null","B%d","A%d"]}`, n-1, n-1)) + `]`
		value = `{"f":` + value + `}`
	}
	branches = strings.Replace(branches, `"B0",`, ``, 1)
	for name, c := range map[string]struct{ text, want string }{
		"large":           {nested(16, 100_000), "more than 1048576 bytes"},
		"small, but many": {nested(24, 1), "more than 1048576 bytes"},
		"in itself":       {record("R", `{"name":"r","type":"R","default":{}}`), "contains itself"},
		"in each other": {record("R", `{"name":"s","type":`+record("S", `{"name":"r","type":["null","R"],"default":{}}`)+`,"default":{}}`),
			"contains itself"},
		"many ways": {record("R", `{"name":"f","type":`+branches+`,"default":`+value+`}`), "too many ways"},
		"long names": {record("R", `{"name":"f","default":[{}`+strings.Repeat(",{}", 3000)+`],"type":{"type":"array","items":`+
			record("S", `{"name":"`+strings.Repeat("n", 100_000)+`","type":"null","default":null}`)+`}}`), "are refused"},
		"huge numbers": {record("R", `{"name":"f","type":"long","default":1e999999999}`), "is not a whole number"},
	} {
		if _, err := Parse(c.text, nil); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
	// The same through references, none of which is large.
	var references []language.Source
	for n := range 17 {
		fields := `{"name":"a","type":"string","default":"` + strings.Repeat("x", 10_000) + `"}`
		if n > 0 {
			fields = fmt.Sprintf(`{"name":"a","type":"R%d","default":{}},{"name":"b","type":"R%[1]d","default":{}}`, n-1)
		}
		references = append(references, language.Source{Text: record(fmt.Sprintf("R%d", n), fields)})
	}
	if _, err := Parse(record("R", `{"name":"r","type":"R16"}`), references); err == nil || !strings.Contains(err.Error(), "more than 1048576 bytes") {
		t.Errorf("through references: %v", err)
	}
	if _, err := Parse(nested(5, 1000), nil); err != nil {
		t.Errorf("defaults of a few kilobytes: %v", err)
	}
}

// Two schemas with cycles of records have pairs of records up to the product of their lengths, each
// inside the previous one.
func TestRecursiveSchemasAreCompared(t *testing.T) {
	cycle := func(length int) language.Schema {
		var b strings.Builder
		b.WriteString(`"n0.R"`)
		for i := length - 1; i >= 0; i-- {
			next := b.String()
			b.Reset()
			fmt.Fprintf(&b, `{"type":"record","name":"n%d.R","fields":[{"name":"next","type":["null",%s]}]}`, i, next)
		}
		return parse(t, b.String())
	}
	if got := cycle(70).CanRead(cycle(71)); got != nil {
		t.Errorf("cycles of 70 and 71 records: %v", got)
	}
	flat := func(length int) language.Schema {
		fields := make([]string, length)
		for i := range fields {
			fields[i] = fmt.Sprintf(`{"name":"f%d","type":{"type":"record","name":"n%[1]d.R","fields":[{"name":"next","type":"n%d.R"}]}}`, i, (i+1)%length)
		}
		return parse(t, `{"type":"record","name":"All","fields":[`+strings.Join(fields, ",")+`]}`)
	}
	if got := flat(900).CanRead(flat(901)); len(got) != 1 || !strings.Contains(got[0].Text, "too large to be compared") {
		t.Errorf("cycles of 900 and 901 records: %v", got)
	}
}

func TestNamespaceOfAnArrayCannotExpand(t *testing.T) {
	text := `{"type":"array","namespace":"` + strings.Repeat("n", 100_000) + `","items":["R"` + strings.Repeat(`,"R"`, 100) + `]}`
	if _, err := write(text, true); err == nil || !strings.Contains(err.Error(), "shorter namespace") {
		t.Errorf("got %v", err)
	}
}

func TestLimitInTheLastPairIsReported(t *testing.T) {
	branch, union := &Type{Kind: "enum", Name: "E", Aliases: make([]string, 10_000)}, &Type{Kind: "union"}
	for range comparisonStepsMax / len(branch.Aliases) {
		union.Branches = append(union.Branches, branch)
	}
	if got := compare(union, &Type{Kind: "int"}); got == nil || !strings.Contains(got.Text, "too large") {
		t.Errorf("got %v", got)
	}
}

// FuzzLimits checks each schema that Parse accepts against the library, which encodes defaults: it
// must accept the schema, too, and both must agree which schemas can read each other.
func FuzzLimits(f *testing.F) {
	record := func(fields string) string { return `{"type":"record","name":"R","fields":[` + fields + `]}` }
	for _, pair := range [][2]string{
		{nested(3, 1), nested(2, 1)},
		{record(`{"name":"a","type":["null","R"]}`), record(`{"name":"b","type":["null","R"],"default":null},{"name":"a","type":"int","default":1}`)},
		{record(`{"name":"a","type":["string","long"],"default":5}`), record(`{"name":"z","aliases":["a"],"type":"long"}`)},
		{`["int",{"type":"fixed","name":"x.F","size":1}]`, `["double",{"type":"fixed","name":"y.F","size":1}]`},
		{`{"type":"enum","name":"E","symbols":["A","B"],"default":"A"}`, `{"type":"enum","name":"E","aliases":["F"],"symbols":["A"]}`},
		{record(`{"name":"a","type":{"type":"map","values":{"type":"array","items":"float"}},"default":{"k":[1,"2",3.5]}}`), record(``)},
		{record(`{"name":"a","type":{"type":"fixed","name":"F","size":2},"default":"ÿ\u0000"}`), record(`{"name":"a","type":"bytes","default":""}`)},
	} {
		f.Add(pair[0], pair[1])
	}
	f.Fuzz(testalloc.Bounded(func(t *testing.T, one, other string) {
		if len(one)+len(other) > 10_000 {
			return
		}
		a, err := Parse(one, nil)
		if err != nil {
			return
		}
		b, err := Parse(other, nil)
		if err != nil {
			return
		}
		libraryA, err := avro.Parse(one)
		if err != nil {
			t.Fatalf("%s: accepted, the library says %v", one, err)
		}
		libraryB, err := avro.Parse(other)
		if err != nil {
			t.Fatalf("%s: accepted, the library says %v", other, err)
		}
		if got, want := b.CanRead(a), avro.CheckCompatibility(libraryA, libraryB); (got == nil) != (want == nil) {
			t.Errorf("%s reads %s: %v, the library says %v", other, one, got, want)
		}
	}))
}
