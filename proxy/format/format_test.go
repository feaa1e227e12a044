package format

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	library "github.com/twmb/avro"

	"tidewater/internal/limit/memory"
	"tidewater/internal/testalloc"
	"tidewater/proxy/internal/fault"
	"tidewater/schema"
	"tidewater/schema/avro"
	"tidewater/schema/serde"
	"tidewater/security/auth"
)

// tree builds from the parts of a value what encoding/json makes of it.
func tree(j JSON) any {
	if text, ok := j.Text(); ok {
		return string(text)
	}
	switch {
	case j.IsObject():
		fields := map[string]any{}
		for name, v := range j.Fields() {
			fields[string(name)] = tree(v)
		}
		return fields
	case j.IsArray():
		items := []any{}
		for v := range j.Items() {
			items = append(items, tree(v))
		}
		return items
	case j.IsNull():
		return nil
	case j[0] == 't' || j[0] == 'f':
		return string(j) == "true"
	}
	return json.Number(j)
}

func FuzzJSONAgreesWithTheLibrary(f *testing.F) {
	for _, seed := range []string{` { "a\"" : [ 1 , -2e3,{ },[] ] ,"\\":"x \\\" }", "n":null,"t":true }` + "\n", `"\ud83c"`, `7`, `{"a":`, "\"\xff\"",
		"", "[1,]", `{"a":1,}`, "[}", "{1:2}", `{"a" 1}`, "01", "-", "1.", "1e+", "-0.5E-7", "nul", "1 2", `"\u12"`, `"\u12g4"`, `"\x"`, "\"\n\"", `"\`, "\v1",
		strings.Repeat("[", 10_001) + strings.Repeat("]", 10_001)} {
		f.Add([]byte(seed))
	}
	f.Fuzz(testalloc.Bounded(func(t *testing.T, text []byte) {
		if err := serde.CheckJSON(text); (err == nil) != (json.Valid(text) && utf8.Valid(text)) {
			t.Fatalf("got %v", err)
		}
		j, err := ParseJSON(text)
		if err != nil {
			return
		}
		var want any
		d := json.NewDecoder(bytes.NewReader(text))
		if d.UseNumber(); d.Decode(&want) != nil || !reflect.DeepEqual(tree(j), want) {
			t.Errorf("got %#v, want %#v", tree(j), want)
		}
		var compact bytes.Buffer
		if json.Compact(&compact, text) != nil || !bytes.Equal(j.compact(), compact.Bytes()) {
			t.Errorf("got %s, want %s", j.compact(), &compact)
		}
		var back string
		if json.Unmarshal(serde.AppendQuoted(nil, string(text)), &back) != nil || back != string(text) {
			t.Errorf("as a string it becomes %q", back)
		}
	}))
}

func avroType(t testing.TB, text string) *avro.Type {
	parsed, err := avro.ParseType(text, nil)
	if err != nil {
		t.Fatal(err)
	}
	return parsed
}

func fromAvro(root *avro.Type, payload []byte, bytesMax int) ([]byte, error) {
	return serde.AppendAvroJSON(nil, root, payload, serde.Standard, bytesMax)
}

func toAvro(root *avro.Type, text []byte) ([]byte, error) {
	j, err := ParseJSON(text)
	if err == nil {
		_, err = j.checkSize()
	}
	if err != nil {
		return nil, err
	}
	var w avroWriter
	err = w.value(root, j)
	return w.out, err
}

const (
	allTypes = `{"type":"record","name":"R","namespace":"n","fields":[{"name":"b","type":"boolean"},{"name":"i","type":"int"},
		{"name":"l","type":"long"},{"name":"f","type":"float"},{"name":"d","type":{"type":"array","items":"double"}},{"name":"y","type":"bytes"},
		{"name":"x","type":{"type":"fixed","name":"X","size":2}},{"name":"e","type":{"type":"enum","name":"E","symbols":["A","B"]}},
		{"name":"m","type":{"type":"map","values":["null","string","R","X"]}}]}`
	allValues = `{"b":true,"i":-2147483648,"l":9223372036854775807,"f":0.1,"d":["-Infinity",1e+300],"y":"\u0000ÿ","x":"ab","e":"B","m":{"k":{"n.X":"\"\\"}}}`
)

func TestAvroAgreesWithTheLibrary(t *testing.T) {
	root, schema := avroType(t, allTypes), library.MustParse(allTypes)
	var value any
	if err := schema.DecodeJSON([]byte(allValues), &value, library.TaggedUnions()); err != nil {
		t.Fatal(err)
	}
	want, err := schema.Encode(value)
	if got, failure := toAvro(root, []byte(allValues)); err != nil || failure != nil || !bytes.Equal(got, want) {
		t.Fatalf("got %x, %v; want %x, %v", got, failure, want, err)
	}
	if got, err := fromAvro(root, want, valueBytesMax); string(got) != allValues {
		t.Errorf("got %s, %v", got, err)
	}
	for right, wrong := range map[string]string{
		`-2147483648`: `-2147483649`, `9223372036854775807`: `1.5`, `ÿ`: `Ā`, `"ab"`: `"abc"`, `"B"`: `"C"`, `"n.X"`: `"X"`, `"b":true,`: ``,
		`"e":`: `"other":1,"e":`, `{"n.X":"\"\\"}`: `"bare"`, `true`: `null`, `0.1`: `1e39`,
	} {
		if _, err := toAvro(root, []byte(strings.Replace(allValues, right, wrong, 1))); err == nil {
			t.Errorf("%s is accepted in place of %s", wrong, right)
		}
	}
}

// Whatever bytes a topic has, they become an error, or JSON that stands for the same value.
func FuzzAvro(f *testing.F) {
	root := avroType(f, allTypes)
	seed, _ := toAvro(root, []byte(allValues))
	f.Add(seed)
	f.Add([]byte(allValues))
	f.Fuzz(testalloc.Bounded(func(t *testing.T, data []byte) {
		if encoded, err := toAvro(root, data); err == nil {
			data = encoded
		}
		text, err := fromAvro(root, data, 1<<16)
		if err != nil || !withinLimits(text) {
			return
		}
		encoded, err := toAvro(root, text)
		if again, _ := fromAvro(root, encoded, 1<<17); err != nil || !bytes.Equal(again, text) {
			t.Errorf("%s becomes %s, %v", text, again, err)
		}
	}))
}

func TestAvroWorkIsLimited(t *testing.T) {
	endless := []byte{0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f}
	if _, err := fromAvro(avroType(t, `{"type":"array","items":"null"}`), endless, 1<<16); !errors.Is(err, serde.ErrTooMuchText) {
		t.Errorf("an endless array: %v", err)
	}
	nested := avroType(t, `{"type":"record","name":"R","fields":[{"name":"r","type":["null","R"]}]}`)
	if _, err := fromAvro(nested, bytes.Repeat([]byte{2}, 1<<20), 1<<30); err == nil || !strings.Contains(err.Error(), "nested deeper than 100 levels") {
		t.Errorf("deep nesting: %v", err)
	}
	var symbols []string
	for i := range 5000 {
		symbols = append(symbols, fmt.Sprintf(`"s%d"`, i))
	}
	enums := avroType(t, `{"type":"array","items":{"type":"enum","name":"E","symbols":[`+strings.Join(symbols, ",")+`]}}`)
	if _, err := toAvro(enums, []byte(`[`+strings.Repeat(`"s4999",`, 90_000)+`"s0"]`)); err == nil || !strings.Contains(err.Error(), "too much work") {
		t.Errorf("many symbols of a large enum: %v", err)
	}
}

// Policies rely on the cache while the registry is away, so a client's own texts must not fill it.
func TestUnregisteredTextsEvictNoSchema(t *testing.T) {
	cache, known := serde.NewCache(time.Now, 100), serde.CacheKey{Ref: serde.Ref{ID: 1}}
	cache.Put(known, serde.CacheEntry{}, serde.FreshFor)
	s := NewSchemas(func(context.Context, string, string, []byte) (schema.Answer, error) {
		return schema.Answer{Status: http.StatusInternalServerError}, nil
	}, cache, nil, nil, nil, nil)
	for i := range 20 {
		text := fmt.Sprintf(`{"type":"record","name":"R%d","fields":[]}`, i)
		if _, err := s.Encoder(t.Context(), &auth.Client{}, SchemaSelector{Format: Avro, Text: text, ByRecord: true}); !fault.Temporary(err) {
			t.Fatalf("got %v", err)
		}
	}
	if _, found, _ := cache.Get(known); !found {
		t.Error("the known schema was evicted")
	}
}

func TestSchemasOfRunningRequestsHaveALimit(t *testing.T) {
	s := NewSchemas(func(context.Context, string, string, []byte) (schema.Answer, error) {
		return schema.Answer{Status: http.StatusOK, Body: []byte(`{"schemaType":"AVRO","schema":"\"int\""}`)}, nil
	}, serde.NewCache(time.Now, serde.SchemaBytesMax), nil, nil, nil, nil)
	s.held.bytesMax = len(`"int"`) // only a compiled schema exceeds it
	use := func(user auth.Principal, id int32, want error) *Encoder {
		t.Helper()
		who := &auth.Client{Principal: user}
		e, err := s.Encoder(t.Context(), who, SchemaSelector{ID: id})
		_, readErr := s.AppendJSON(t.Context(), who, nil, Avro, serde.Encoded{Data: append(serde.AppendID(nil, id), 2)}, 100)
		if !errors.Is(err, want) || !errors.Is(readErr, want) {
			t.Fatalf("%s with schema %d: got %v and %v, want %v", user, id, err, readErr, want)
		}
		return e
	}
	for _, e := range []*Encoder{use("User:a", 1, nil), use("User:a", 1, nil), use("User:a", 2, errHeld), use("User:b", 2, nil)} {
		e.Release()
	}
	use("User:a", 2, nil).Release()
	if len(s.held.uses)+len(s.held.bytes) > 0 {
		t.Errorf("still held: %v, %v", s.held.uses, s.held.bytes)
	}
}

func withinLimits(j JSON) bool {
	_, err := j.checkSize()
	return err == nil
}

func TestLargeTreeNeedsFreeMemory(t *testing.T) {
	pools, resident := memory.New(memory.CoveredMin, nil), int64(memory.CoveredMin/100*88-100<<20)
	pools.Measure(func() int64 { return resident }, func() {})
	s := NewSchemas(func(context.Context, string, string, []byte) (schema.Answer, error) {
		return schema.Answer{Status: http.StatusOK, Body: []byte(`{"schemaType":"PROTOBUF","schema":"message M { repeated M m = 1; }"}`)}, nil
	}, serde.NewCache(time.Now, serde.SchemaBytesMax), nil, nil, nil, pools)
	e, err := s.Encoder(t.Context(), &auth.Client{}, SchemaSelector{ID: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer e.Release()
	encode := func(items int) error {
		_, err := e.Encode(t.Context(), JSON(`{"m":[{}`+strings.Repeat(",{}", items)+`]}`))
		return err
	}
	for range 3 { // two do not fit together, so each must return its claim
		if err := encode(40_000); err != nil {
			t.Fatal(err)
		}
	}
	resident = memory.CoveredMin
	if large, small := encode(40_000), encode(100); !fault.Temporary(large) || small != nil {
		t.Errorf("in full memory, a large value gets %v, and a small one %v", large, small)
	}
}
