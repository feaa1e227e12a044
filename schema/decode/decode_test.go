package decode

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"runtime"
	"strings"
	"testing"
	"unicode/utf8"

	"tidewater/internal/testalloc"
	"tidewater/schema"
	"tidewater/schema/language"
	"tidewater/schema/serde"
)

var longName = strings.Repeat("n", 100_000)

var registered = map[int32]schema.Sources{
	1: {Language: language.Avro, Text: `{"type":"record","name":"Order","fields":[{"name":"sku","type":"string"},
		{"name":"qty","type":["null","int"]},{"name":"next","type":["null","Order"]}]}`},
	2: {Language: language.Protobuf, Text: `syntax = "proto3"; message A { int32 a = 1; }
		message B { string order_id = 1; repeated B more = 2; }`},
	3: {Language: language.JSON, Text: `{"type":"object"}`},
	4: {Language: language.Avro, Text: `"string"`},
	5: {Language: language.Avro, Text: `{"type":"array","items":{"type":"enum","name":"E","symbols":["` + longName + `"]}}`},
	6: {Language: language.Avro, Text: `{"type":"array","items":"null"}`},
	7: {Language: language.Protobuf, Text: `syntax = "proto3"; enum E { ` + longName[:1024] + ` = 0; } message A { repeated E e = 1; }`},
	8: {Language: language.Avro, Text: `{"type":"array","items":"Money"}`, References: []language.Source{
		{Name: "Money", Text: `{"type":"record","name":"Money","fields":[{"name":"cents","type":"long"}]}`}}},
	9: {Language: language.Protobuf, Text: `syntax = "proto3"; package shop;
		import "google/protobuf/any.proto"; import "google/protobuf/timestamp.proto";
		message Order { bool paid = 1; int64 cents = 2; State state = 3; optional int32 floor = 4;
			google.protobuf.Any extra = 5; google.protobuf.Timestamp at = 6; }
		message Note { string text = 1; map<string, double> sizes = 2; bytes raw = 3; }
		enum State { NEW = 0; SENT = 1; }`},
}

func lookup(_ context.Context, id serde.Ref) (*serde.Schema, error) {
	if s, ok := registered[id.ID]; ok {
		return serde.NewSchema(s, serde.SchemaBytesMax), nil
	}
	return nil, errors.New("not found")
}

func withID(id uint32, value string) string {
	return string(binary.BigEndian.AppendUint32([]byte{0}, id)) + value
}

var examples = []struct {
	in         string
	as, format Format
	text       string
	problem    string
}{
	{`{"a": [1, "x"]}`, Auto, JSON, `{"a": [1, "x"]}`, ""},
	{"grüße\n", Auto, Text, "grüße\n", ""},
	{"", Auto, Text, "", ""},
	{"\x01\x02", Auto, Hex, "0102", ""},
	{"\"\xff\"", Auto, Hex, "22ff22", ""},
	{"12", Text, Text, "12", ""},
	{"a\xff", Text, Text, "a\uFFFD", ""},
	{"12", Hex, Hex, "3132", ""},
	{"{", JSON, Text, "{", "it is not JSON"},
	{withID(1, "\x02x\x02\x06\x02\x02y\x00\x00"), Auto, Avro, `{"sku":"x","qty":3,"next":{"sku":"y","qty":null,"next":null}}`, ""},
	{withID(1, "\x02x\x00\x00\x00"), Auto, Hex, "00000000010278000000", "1 bytes after the value"},
	{withID(2, "\x00\x08\x07"), Auto, Protobuf, `{"a":7}`, ""},
	{withID(2, "\x02\x02\x0a\x01x"), Registry, Protobuf, `{"order_id":"x","more":[]}`, ""},
	{withID(9, "\x00"), Auto, Protobuf, `{"paid":false,"cents":"0","state":"NEW"}`, ""},
	{withID(9, "\x00\x20\x00\x32\x02\x08\x01"), Auto, Protobuf, `{"paid":false,"cents":"0","state":"NEW","floor":0,"at":"1970-01-01T00:00:01Z"}`, ""},
	{withID(9, "\x00\x08\x01\x2a\x12\x0a\x0bx/shop.Note\x12\x03\x0a\x01<"), Auto, Protobuf,
		`{"paid":true,"cents":"0","state":"NEW","extra":{"@type":"x/shop.Note","text":"<","sizes":{},"raw":""}}`, ""},
	{withID(9, "\x00\x18\x07\x2a\x08\x0a\x03x/Y\x12\x01\xff\x32\x06\x10\xff\xff\xff\xff\x07"), Auto, Protobuf,
		`{"paid":false,"cents":"0","state":7,"extra":{"type_url":"x/Y","value":"/w=="},"at":{"seconds":"0","nanos":2147483647}}`, ""},
	{"\x00\x00\x00\x00\x00\x00\x01\x00", Long, Long, "256", ""},
	{"\xff\xff\xff\xfe", Integer, Integer, "-2", ""},
	{"\x01", Long, Hex, "01", "1 bytes, not 8"},
	{"\x81\x81\x81\xa1k\x01\x02\x03", Auto, MessagePack, `{"{{\"k\":1}:2}":3}`, ""},
	{withID(3, `{"a":1}`), Auto, JSONSchema, `{"a":1}`, ""},
	{withID(4, "\x04hi"), Auto, Avro, `"hi"`, ""},
	{withID(8, "\x02\x0a\x00"), Auto, Avro, `[{"cents":5}]`, ""},
	{withID(99, ""), Auto, Hex, "0000000063", "schema 99: not found"},
	{"x", Registry, Text, "x", "does not begin with a zero byte"},
	{"\x83\xa1z\x01\xa1a\x92\xc3\xc0\x07\xa1<", Auto, MessagePack, `{"z":1,"a":[true,null],"7":"<"}`, ""},
	{"\x92\xca\x7f\xc0\x00\x00\xc4\x01\xff", Auto, MessagePack, `["NaN","/w=="]`, ""},
	{"\x91\xd6\xff\x00\x00\x00\x01", Auto, MessagePack, `["1970-01-01T00:00:01Z"]`, ""},
	{"\x05", MessagePack, MessagePack, `5`, ""},
	{"\xa2\x61z\x01\x61a\x82\xf5\xf6", Auto, CBOR, `{"z":1,"a":[true,null]}`, ""},
	{"\xbf\x01\x9f\xf9\x3e\x00\xc1\x02\xff\xff", Auto, CBOR, `{"1":[1.5,2]}`, ""},
	{"\x3b\xff\xff\xff\xff\xff\xff\xff\xff", CBOR, CBOR, `-18446744073709551616`, ""},
	{"\x01\x01", CBOR, Hex, "0101", "1 bytes follow"},
}

func TestFormatsAreDetectedOrChosen(t *testing.T) {
	d := New(lookup)
	for _, e := range examples {
		v := d.Decode(t.Context(), serde.Encoded{Data: []byte(e.in)}, e.as)
		if v.Format != e.format || v.Text != e.text || !strings.Contains(v.Problem, e.problem) || e.problem == "" && v.Problem != "" {
			t.Errorf("%q as %s: %+v, want %s %s with problem %q", e.in, e.as, v, e.format, e.text, e.problem)
		}
	}
	if v := d.Decode(t.Context(), serde.Encoded{Data: nil}, Text); v.Format != Null {
		t.Errorf("a tombstone is %+v", v)
	}
}

// Each of these values would take gigabytes, or the whole stack, without its limit.
func TestHostileValuesAreRefusedInBoundedMemory(t *testing.T) {
	const n = 200_000
	for name, e := range map[string]struct {
		in      string
		as      Format
		problem string
	}{
		"deep Avro":         {withID(1, strings.Repeat("\x00\x00\x02", n)), Auto, "…"},
		"long Avro symbols": {withID(5, string(binary.AppendVarint(nil, n))+strings.Repeat("\x00", n+1)), Auto, "more than"},
		"long Protobuf":     {withID(7, "\x00\x0a"+string(binary.AppendUvarint(nil, n))+strings.Repeat("\x00", n)), Auto, "more than"},
		"many messages":     {withID(2, "\x02\x02"+strings.Repeat("\x12\x00", n)), Auto, "messages"},
		"deep MessagePack":  {strings.Repeat("\x91", n), MessagePack, "deeper"},
		"deep CBOR":         {strings.Repeat("\x81", n), CBOR, "deeper"},
		"claimed array":     {"\xdd\xff\xff\xff\xff", MessagePack, "not MessagePack"},
		"claimed bytes":     {"\xc6\x7f\xff\xff\xff", MessagePack, "not MessagePack"},
		"claimed extension": {"\xc9\x7f\xff\xff\xff\x01", MessagePack, "not MessagePack"},
		"claimed CBOR":      {"\x5b\x00\x00\x00\x01\x00\x00\x00\x00", CBOR, "not CBOR"},
		"deep JSON":         {strings.Repeat("[", n) + strings.Repeat("]", n), JSON, "not JSON"},
		"large":             {`"` + strings.Repeat("x", InputBytesMax) + `"`, Auto, "download it"},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		v := New(lookup).Decode(t.Context(), serde.Encoded{Data: []byte(e.in)}, e.as)
		runtime.ReadMemStats(&after)
		if v.IsJSON() || !strings.Contains(v.Problem, e.problem) {
			t.Errorf("%s: format %s, problem %q, want %q", name, v.Format, v.Problem, e.problem)
		}
		if used := after.TotalAlloc - before.TotalAlloc; used > 200<<20 {
			t.Errorf("%s: allocated %d MiB", name, used>>20)
		}
	}
	// Eleven bytes claim 2^62 elements that take no bytes.
	if v := New(lookup).Decode(t.Context(), serde.Encoded{Data: []byte(withID(6, string(binary.AppendVarint(nil, 1<<62))+"\x00"))}, Auto); len(v.Text) > 100 {
		t.Errorf("an array of nulls has %d bytes", len(v.Text))
	}
}

func TestUnknownIDsDoNotFloodTheRegistry(t *testing.T) {
	asked, cache := 0, map[serde.Ref]*serde.Schema{}
	d := New(func(ctx context.Context, id serde.Ref) (_ *serde.Schema, err error) {
		asked++
		cache[id], err = lookup(ctx, id)
		return cache[id], err
	})
	known := []byte(withID(4, "\x00"))
	d.Decode(t.Context(), serde.Encoded{Data: known}, Auto)
	for id := range uint32(4 * missesMax) {
		d.Decode(t.Context(), serde.Encoded{Data: []byte(withID(1000+id/2, ""))}, Auto)
	}
	if v := d.Decode(t.Context(), serde.Encoded{Data: known}, Auto); asked != 1+missesMax || v.Format != Avro {
		t.Errorf("%d lookups, want %d; the known schema returns %+v", asked, 1+missesMax, v)
	}
	clear(cache)
	runtime.GC()
	if v := d.Decode(t.Context(), serde.Encoded{Data: known}, Auto); asked != 2+missesMax || v.Format != Avro {
		t.Errorf("the decoder must not keep a schema that has left the cache: %d lookups, %+v", asked, v)
	}
}

func joined(spans []Span) string {
	var all strings.Builder
	for _, s := range spans {
		all.WriteString(s.Text)
	}
	return all.String()
}

func TestSpansIndentAndStopAtTheLimit(t *testing.T) {
	v := Value{Format: JSON, Text: ` {"a\"" : [1, { }],"b":"ü:"} `}
	spans, whole := v.Spans(true, 1000)
	if want := "{\n  \"a\\\"\": [\n    1,\n    {}\n  ],\n  \"b\": \"ü:\"\n}"; joined(spans) != want || !whole || spans[1].Kind != "k" {
		t.Errorf("got %q, %v, want %q", spans, whole, want)
	}
	if spans, whole = v.Spans(false, 20); joined(spans) != `{"a\"":[1,{}],"b":"` || whole {
		t.Errorf("got %q, %v", joined(spans), whole)
	}
}

// FuzzDecode checks that any bytes become valid, bounded text without a panic, and that the spans
// of JSON are that JSON.
func FuzzDecode(f *testing.F) {
	for _, e := range examples {
		f.Add([]byte(e.in))
	}
	f.Fuzz(testalloc.Bounded(func(t *testing.T, b []byte) {
		d := New(lookup)
		for _, as := range Choices() {
			if as != Text && as != Hex {
				_, _ = d.structured(t.Context(), serde.Encoded{Data: b}, as) // Decode would hide a panic
			}
			v := d.Decode(t.Context(), serde.Encoded{Data: b}, as)
			if len(v.Text) > TextBytesMax || !utf8.ValidString(v.Text) || !utf8.ValidString(v.Problem) {
				t.Fatalf("as %s: %+v", as, v)
			}
			if !v.IsJSON() {
				continue
			}
			var want bytes.Buffer
			if err := json.Compact(&want, []byte(v.Text)); err != nil {
				t.Fatalf("as %s: %q: %v", as, v.Text, err)
			}
			if spans, whole := v.Spans(false, TextBytesMax); !whole || joined(spans) != want.String() {
				t.Fatalf("as %s: spans %q of %q", as, spans, v.Text)
			}
		}
	}))
}

// A search sees the value, and not its spelling.
func TestSearchSeesValues(t *testing.T) {
	d := New(lookup)
	v := d.Decode(t.Context(), serde.Encoded{Data: []byte(`{"city": "Z\u00fcrich \ud83d\ude00", "url": "a\/b"}`)}, Auto)
	for text, want := range map[string]bool{"zürich": true, `"city": "zürich 😀"`: true, "a/b": true, `\u00fc`: true, "zurich": false} {
		if v.Contains(text) != want {
			t.Errorf("it contains %s: %v", text, !want)
		}
	}
	for key, want := range map[string]Format{"123": Text, "null": Text, `"123"`: JSON, `{"id":1}`: JSON} {
		if got := d.DecodeKey(t.Context(), serde.Encoded{Data: []byte(key)}, Auto); got.Format != want || got.Text != key {
			t.Errorf("the key %s is %+v", key, got)
		}
	}
}

// Short values do not make a page decode megabytes each.
func TestTextOfAPageIsLimitedByItsInput(t *testing.T) {
	d := New(lookup)
	keys := strings.Repeat("\x81", 99) + "\xa1\"" + strings.Repeat("\x01", 99)
	if v := d.Decode(t.Context(), serde.Encoded{Data: []byte(keys)}, MessagePack); v.Format != MessagePack || len(v.Text) > growthUsual*len(keys) {
		t.Errorf("maps as keys of maps become %d bytes of %s: %s", len(v.Text), v.Format, v.Problem)
	}
	d.LimitGrowth()
	made := 0
	for range 50 {
		made += len(d.Decode(t.Context(), serde.Encoded{Data: []byte(withID(5, "\x3c"+strings.Repeat("\x00", 31)))}, Auto).Text)
	}
	if made < growthBytesMax || made > growthBytesMax+TextBytesMax {
		t.Errorf("50 values of 37 bytes become %d bytes", made)
	}
}
