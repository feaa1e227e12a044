package avroschema

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/twmb/avro"

	"tidewater/internal/testalloc"
)

// allocated returns how many bytes fn allocates.
func allocated(fn func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	fn()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// The library encodes a default of 64 MiB for this schema of 100 kB. Here it costs what its text
// costs.
func TestDefaultsAreNotEncoded(t *testing.T) {
	text := `{"type":"record","name":"R0","fields":[{"name":"a","type":"string","default":"` + strings.Repeat("x", 100_000) + `"}]}`
	for n := 1; n <= 10; n++ {
		text = fmt.Sprintf(`{"type":"record","name":"R%d","fields":[{"name":"a","type":%s,"default":{}},{"name":"b","type":"R%d","default":{}}]}`, n, text, n-1)
	}
	if got := allocated(func() {
		read, err := Parse(text, nil)
		if err != nil {
			t.Fatal(err)
		}
		if f := read.Root().Fields[1]; f.HasDefault || fmt.Sprint(f.Props[DefaultProperty]) != "map[]" {
			t.Errorf("the field is %+v", f)
		}
	}); got > 20<<20 {
		t.Errorf("a schema of %d bytes allocated %d", len(text), got)
	}
}

// Each of 200 schemas refers to the previous ones. The library stores each together with all of
// these.
func TestReferencesAreReadOnce(t *testing.T) {
	var references []Source
	for i := range 200 {
		fields := fmt.Sprintf(`{"name":"x","type":"int","doc":%q}`, strings.Repeat("d", 5000))
		if i > 0 {
			fields += fmt.Sprintf(`,{"name":"before","type":"R%d"}`, i-1)
		}
		references = append(references, Source{Text: fmt.Sprintf(`{"type":"record","name":"R%d","fields":[%s]}`, i, fields)})
	}
	if got := allocated(func() {
		if _, err := Parse(`{"type":"record","name":"R","fields":[{"name":"a","type":"R199"},{"name":"b","type":"R100"}]}`, references); err != nil {
			t.Fatal(err)
		}
	}); got > 100<<20 {
		t.Errorf("references of 1 MB allocated %d bytes", got)
	}
}

// A namespace of 100 kB counts for each name in it: the library writes them in full.
func TestLongNamespaces(t *testing.T) {
	for _, each := range []string{`{"name":"f%d","type":"R"}`, `{"name":"f%d","type":{"type":"enum","name":"E%[1]d","symbols":[]}}`,
		`{"name":"f%d","type":{"type":"R"}}`} {
		var fields []string
		for i := range 1000 {
			fields = append(fields, fmt.Sprintf(each, i))
		}
		text := `{"type":"record","name":"R","namespace":"` + strings.Repeat("n", 100_000) + `","fields":[` + strings.Join(fields, ",") + `]}`
		if _, err := Parse(text, nil); err == nil || !strings.Contains(err.Error(), "shorter namespace") {
			t.Errorf("%s: %v", each, err)
		}
	}
	aliases := `{"type":"enum","name":"E","namespace":"` + strings.Repeat("n", 100_000) + `","symbols":[],"aliases":["a"` + strings.Repeat(`,"a"`, 1000) + `]}`
	if _, err := Parse(aliases, nil); err == nil || !strings.Contains(err.Error(), "shorter namespace") {
		t.Errorf("aliases: %v", err)
	}
}

func TestSumsOverReferencesAreLimited(t *testing.T) {
	for want, attributes := range map[string]string{
		"JSON values":             `"x":[{}` + strings.Repeat(",{}", 60_000) + `]`,
		"each with its namespace": `"namespace":"` + strings.Repeat("n", 1000) + `","aliases":["a"` + strings.Repeat(`,"a"`, 10_000) + `]`,
	} {
		text := func(name string) string {
			return `{"type":"enum","name":"` + name + `","symbols":[],` + attributes + `}`
		}
		if _, err := Parse(text("A"), []Source{{Text: text("B")}}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

// Definitions of referenced schemas are found in any order, namespace and form, and each stands in
// the result once.
func TestReferencedTypesAreFound(t *testing.T) {
	references := []Source{
		{Text: `{"type":"record","name":"Outer","namespace":"a.b","fields":[{"name":"in","type":{"type":"enum",` +
			`"name":"Inner","symbols":["S"]}},{"name":"later","type":"Plain"}]}`},
		{Text: `{"type":"record","name":"Plain","fields":[{"name":"size","type":"fixed","size":3,"default":"abc"}]}`},
	}
	for text, want := range map[string]string{
		`{"type":"record","name":"R","namespace":"a.b","fields":[{"name":"x","type":"Inner"},{"name":"y","type":["null","Outer"]},{"name":"z",` +
			`"type":"Plain"}]}`: `{"name":"a.b.R","type":"record","fields":[{"name":"x","type":{"name":"a.b.Inner","type":"enum","symbols":["S"]}},` +
			`{"name":"y","type":["null",{"name":"a.b.Outer","type":"record","fields":[{"name":"in","type":"a.b.Inner"},{"name":"later",` +
			`"type":{"name":"Plain","type":"record","fields":[{"name":"size","type":{"name":"size",` +
			`"type":"fixed","size":3}}]}}]}]},{"name":"z","type":"Plain"}]}`,
		`{"type":"array","items":{"type":"size"}}`: `{"type":"array","items":{"name":"size","type":"fixed","size":3}}`,
		`"Plain"`: `{"name":"Plain","type":"record","fields":[{"name":"size","type":{"name":"size","type":"fixed","size":3}}]}`,
	} {
		read, err := Parse(text, append(references, references[0]))
		if err != nil {
			t.Errorf("%s: %v", text, err)
		} else if got := string(read.Canonical()); got != want {
			t.Errorf("%s\n is %s\nwant %s", text, got, want)
		}
	}
	if _, err := Parse(`{"type":"enum","name":"Plain","symbols":[]}`, references); err == nil || !strings.Contains(err.Error(), "remove one") {
		t.Errorf("a type that is also in a referenced schema: %v", err)
	}
}

// Without references, the library reads the same from the text as from what Parse makes of it.
func FuzzParse(f *testing.F) {
	for _, text := range []string{
		`"int"`, `["null","string"]`, `{"type":"error","name":"E","fields":[]}`,
		`{"type":"record","name":"n.R","fields":[{"name":"a","type":["null","R"],"default":null},{"name":"b",` +
			`"type":"map","values":"long"},{"name":"c","type":{"type":"n.R"}}]}`,
		`{"type":"record","name":"R","namespace":"x","fields":[{"name":"e","type":"enum","symbols":["A"],"default":"A"},` +
			`{"name":"d","type":"bytes","logicalType":"decimal","precision":4,"scale":2}]}`,
	} {
		f.Add(text)
	}
	f.Fuzz(testalloc.Bounded(func(t *testing.T, text string) {
		// The library's own defaults would make it refuse more, and allocate without a limit.
		if len(text) > 10_000 || strings.Contains(text, "default") || strings.Contains(text, `\`) {
			return
		}
		var read *avro.Schema
		var err error
		if got := allocated(func() { read, err = Parse(text, nil) }); got > 20<<20 {
			t.Errorf("%d bytes allocated %d", len(text), got)
		}
		if errors.Is(err, errLongName) || errors.Is(err, errNumbers) || errors.Is(err, errStray) {
			return // the library has no such limit
		}
		plain, plainErr := avro.Parse(text)
		if (err == nil) != (plainErr == nil) {
			t.Fatalf("%s: %v, the library says %v", text, err, plainErr)
		}
		if err == nil && string(read.Canonical()) != string(plain.Canonical()) {
			t.Errorf("%s\n is %s\nwant %s", text, read.Canonical(), plain.Canonical())
		}
	}))
}

func TestTextsThatAreSlowInTheLibraryAreRefused(t *testing.T) {
	deep := func(head, inner string) string { return strings.Repeat(head, 900) + inner + strings.Repeat("}", 900) }
	for _, c := range []struct{ text, want string }{
		{`{"type":"int","x":[0` + strings.Repeat(",1e-65000", 40) + `]}`, "shorter numbers"},
		{`{"type":"int","x":0.` + strings.Repeat("7", numberBytesMax) + `}`, "shorter numbers"},
		{`{"type":"int","items":{"type":"record","fields":[{"type":"R","default":{}}]}}`, "rename the attribute"},
		{`{"type":"R","fields":[{"type":"R","default":{}}]}`, "rename the attribute"},
		{deep(`{"type":"int","values":`, `"int"`), "rename the attribute"},
		{deep(`{"type":"map","values":`, `["R"`+strings.Repeat(`,"R"`, 10_000)+`]`), "fewer levels"},
	} {
		if _, err := Parse(c.text, nil); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%.80s: %v, want %q", c.text, err, c.want)
		}
	}
	if _, err := Parse(`{"type":"double","values":[4.9E-324,1.7976931348623157E308]}`, nil); err != nil {
		t.Error(err)
	}
}
