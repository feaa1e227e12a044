package columns

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"strings"
	"testing"

	ice "github.com/apache/iceberg-go"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"tidewater/internal/record"
	"tidewater/schema/serde"
)

// avroRow makes a row of one value in hexadecimal digits, and shows it.
func avroRow(t *testing.T, a *Compiled, value string) string {
	t.Helper()
	b, p := binaryRows(t, a)
	raw, err := hex.DecodeString(strings.ReplaceAll(value, " ", ""))
	if err != nil {
		t.Fatal(err)
	}
	if reason, ok := b.AppendValue(0, &record.Record{}, p, raw); !ok {
		return reason
	}
	return shown(b)
}

// Kafka Connect writes a precision of 64 for decimals of unknown precision. Those of up to 38
// digits are rows.
func TestDecimalsOfUnknownPrecision(t *testing.T) {
	a := compileAvro(t, `{"type": "record", "name": "r", "fields": [{"name": "d", "type": {"type": "bytes", "scale": 2, "precision": 64, "connect.version": 1, "connect.parameters": {"scale": "2"},
		"connect.name": "org.apache.kafka.connect.data.Decimal", "logicalType": "decimal"}}]}`)
	if a.Type.Fields[0].Type.String() != "decimal(38, 2)" {
		t.Errorf("the column is %s", a.Type.Fields[0].Type)
	}
	for value, want := range map[string]string{"04 fb2e": "d decimal -12.34",
		"20 4b3b4ca85a86c47a098a223fffffffff": "d decimal 999999999999999999999999999999999999.99",
		"20 4b3b4ca85a86c47a098a224000000000": "field d: a number of 16 bytes is outside decimal(38, 2)"} {
		if got := avroRow(t, a, value); got != want {
			t.Errorf("%s is %s, want %s", value, got, want)
		}
	}
}

// A record inside one of the same type is JSON text, with each kind of value that Avro has.
func TestRecursiveRecordsAreText(t *testing.T) {
	a := compileAvro(t, `{"type": "record", "name": "r", "fields": [{"name": "next", "type": ["null", "r"]}, {"name": "i", "type": "int"}]}`)
	if got := avroRow(t, a, "02 02 00 04 02 06"); got != `i int 3 next string {"next":{"next":null,"i":2},"i":1}` {
		t.Errorf("got %s", got)
	}
	kinds := compileAvro(t, `{"type": "record", "name": "r", "fields": [{"name": "next", "type": ["null", "r"]}, {"name": "b", "type": "boolean"}, {"name": "f", "type": "float"}, {"name": "d", "type": "double"},
		{"name": "day", "type": {"type": "int", "logicalType": "date"}}, {"name": "t", "type": {"type": "int", "logicalType": "time-millis"}}, {"name": "ts", "type": {"type": "long", "logicalType": "timestamp-millis"}},
		{"name": "lts", "type": {"type": "long", "logicalType": "local-timestamp-micros"}}, {"name": "s", "type": "string"}, {"name": "raw", "type": "bytes"}, {"name": "dec", "type": {"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 3}},
		{"name": "e", "type": {"type": "enum", "name": "e", "symbols": ["A"]}}, {"name": "x", "type": {"type": "fixed", "name": "x", "size": 1}}, {"name": "l", "type": {"type": "array", "items": ["null", "long"]}},
		{"name": "m", "type": {"type": "map", "values": "long"}}, {"name": "n", "type": {"type": "array", "items": "null"}}]}`)
	rest := "01 0000c03f 000000000000f87f 02 d00f d00f 02 0c 6122 5c0a c3a9 02ff 02fb 00 07 03060002 0400 02 026b 0800 0600"
	want := `{"next":null,"b":true,"f":1.5,"d":"NaN","day":"1970-01-02","t":"00:00:01","ts":"1970-01-01T00:00:01Z","lts":"1970-01-01T00:00:00.000001",` +
		`"s":"a\"\\\u000aé","raw":"/w==","dec":-0.005,"e":"A","x":"Bw==","l":[null,2],"m":{"k":4},"n":[]}`
	if got := avroRow(t, kinds, "02 00"+rest+rest); !strings.Contains(got, want) {
		t.Errorf("got\n%s, want\n%s", got, want)
	}
	loop := strings.Repeat("02", serde.NestingMax+2) + "00" + strings.Repeat("02", serde.NestingMax+3)
	if got := avroRow(t, a, loop); !strings.Contains(got, "nested deeper") {
		t.Errorf("a long chain gives %.100s", got)
	}
}

// What is nested deeper than a table can be is text.
func TestDeepArraysAreText(t *testing.T) {
	deep := `"int"`
	for range 40 {
		deep = `{"type": "array", "items": ` + deep + `}`
	}
	a := compileAvro(t, `{"type": "record", "name": "r", "fields": [{"name": "a", "type": `+deep+`}]}`)
	if got := avroRow(t, a, strings.Repeat("02", 40)+"0a"+strings.Repeat("00", 40)); !strings.HasSuffix(got, "[[[[[[[[5]]]]]]]]}>") {
		t.Errorf("got %s", got)
	}
}

// A few bytes of a recursive record must not become any amount of text.
func TestTextIsBounded(t *testing.T) {
	const fields, elements = 200, 700
	var names strings.Builder
	for i := range fields {
		fmt.Fprintf(&names, `{"name": "%s%03d", "type": ["null", "int"]}, `, strings.Repeat("x", fieldNameMax-3), i)
	}
	a := compileAvro(t, `{"type": "record", "name": "r", "fields": [`+names.String()+`{"name": "l", "type": {"type": "array", "items": "r"}}]}`)
	nulls := strings.Repeat("00", fields)
	if got := avroRow(t, a, nulls+"02"+nulls+"f80a"+strings.Repeat(nulls+"00", elements)+"0000"); !strings.Contains(got, "its text has more than") {
		t.Errorf("got %.100s", got)
	}
}

// The same for messages, whose text the library writes: its size is known before.
func TestTextOfMessagesIsBounded(t *testing.T) {
	long, symbol := strings.Repeat("x", fieldNameMax), strings.Repeat("x", 1<<19)
	label, message, enum := descriptorpb.FieldDescriptorProto_LABEL_REPEATED.Enum(), descriptorpb.FieldDescriptorProto_TYPE_MESSAGE.Enum(),
		descriptorpb.FieldDescriptorProto_TYPE_ENUM.Enum()
	file, err := protodesc.NewFile(&descriptorpb.FileDescriptorProto{Name: proto.String("f"),
		Syntax: proto.String("proto3"), Dependency: []string{"google/protobuf/any.proto"},
		EnumType: []*descriptorpb.EnumDescriptorProto{{Name: proto.String("E"),
			Value: []*descriptorpb.EnumValueDescriptorProto{{Name: &symbol, Number: proto.Int32(0)}}}},
		MessageType: []*descriptorpb.DescriptorProto{{Name: proto.String("R"), Field: []*descriptorpb.FieldDescriptorProto{
			{Name: proto.String("r"), Number: proto.Int32(1), Type: message, TypeName: proto.String(".R"), Label: label},
			{Name: &long, JsonName: proto.String("y"), Number: proto.Int32(2), Type: message, TypeName: proto.String(".R"), Label: label},
			{Name: proto.String("e"), Number: proto.Int32(3), Type: enum, TypeName: proto.String(".E"), Label: label},
			{Name: proto.String("any"), Number: proto.Int32(4), Type: message, TypeName: proto.String(".google.protobuf.Any"), Label: label},
		}}}}, protoregistry.GlobalFiles)
	if err != nil {
		t.Fatal(err)
	}
	c, err := CompileProtobuf(file.Messages().Get(0))
	if err != nil {
		t.Fatal(err)
	}
	b, p := binaryRows(t, c)
	inside := func(number protowire.Number, value []byte) []byte {
		return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), value)
	}
	anys := func(levels int) (out []byte) {
		for range levels {
			out = append(inside(2, out), inside(1, []byte("/google.protobuf.Any"))...)
		}
		return out
	}
	for name, value := range map[string][]byte{
		"a field with a long name, many times":  inside(1, bytes.Repeat(inside(1, inside(2, nil)), 150_000)),
		"an enum with a long symbol, 100 times": inside(1, inside(3, make([]byte, 100))),
		"the same in a column":                  inside(3, make([]byte, 100)),
		"5000 levels of google.protobuf.Any":    inside(1, inside(4, anys(5000))),
	} {
		if reason, ok := b.AppendValue(0, &record.Record{}, p, value); ok || !strings.Contains(reason, "more than 33554432 bytes") {
			t.Errorf("%s: %v %.200q", name, ok, reason)
		}
	}
	for _, many := range [][]byte{bytes.Repeat(inside(1, nil), serde.MessagesMax), inside(3, bytes.Repeat([]byte{1}, 1<<20))} {
		if reason, ok := b.AppendValue(0, &record.Record{}, p, inside(1, many)); ok || !strings.Contains(reason, "more than 150000 messages") {
			t.Errorf("many messages or numbers: %v %.200q", ok, reason)
		}
	}
	if reason, ok := b.AppendValue(0, &record.Record{}, p, inside(1, inside(4, anys(5)))); !ok {
		t.Errorf("5 levels of google.protobuf.Any: %s", reason)
	}
	a := compileAvro(t, `{"type": "record", "name": "r", "fields": [{"name": "l", "type": {"type": `+
		`"array", "items": {"type": "enum", "name": "e", "symbols": ["`+symbol+`"]}}}]}`)
	if got := avroRow(t, a, "c801"+strings.Repeat("00", 100)+"00"); !strings.Contains(got, "enum symbols have more than") {
		t.Errorf("Avro: %.100s", got)
	}
}

// Records of the same name in two namespaces are told apart by their full names.
func TestUnionsOfEqualShortNames(t *testing.T) {
	created := func(space, typ string) string {
		return `{"type": "record", "name": "Created", "namespace": "` + space + `", "fields": [{"name": "id", "type": "` + typ + `"}]}`
	}
	a := compileAvro(t, `{"type": "record", "name": "r", "namespace": "v2", "fields": [{"name": "first", "type": `+created("v2", "int")+
		`}, {"name": "u", "type": ["null", `+created("v1", "string")+`, "Created", "long"]}]}`)
	if got := avroRow(t, a, "02 04 06"); got != `first struct<{1}> u struct<{"null", 3, null}>` {
		t.Errorf("got %s", got)
	}
	if got := a.Type.Fields[1].Type.Fields; got[0].Name != "v1_Created" || got[1].Name != "v2_Created" || got[2].Name != "long" {
		t.Errorf("the fields are %v", got)
	}
}

// Messages that contain themselves and those of any content are JSON text, the same in each build.
func TestFreeFormMessagesAreText(t *testing.T) {
	c, m := compileMessage(t, 2)
	b, p := binaryRows(t, c)
	value := encodeMessage(t, m, `{"id": 5, "l": {"id": 7, "l": {"id": 8}}, "free_form": {"b": `+
		`[1, "x", null, {"c": true}], "a": 1.5}, "values": ["x", {"k": 2}, null]}`)
	more := encodeMessage(t, m, `{"free_form": {"c": 2}}`) // a field that comes again adds to the first
	if reason, ok := b.AppendValue(0, &record.Record{}, p, append(value, more...)); !ok {
		t.Fatal(reason)
	}
	want := `any struct<{"null", null}> free_form string {"a":1.5,"b":[1,"x",null,{"c":true}],"c":2} ` +
		`id long 5 l string {"l":{"id":"8"},"id":"7"} values list<{"x"}>`
	if got := shown(b); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

// Kafka Connect writes schemas of null and a record for rows that may be deleted (as Debezium's
// do). A null is a row of nulls. Topics of several types have a union of their records, each with a
// column.
func TestUnionsAsRoots(t *testing.T) {
	row := `{"type": "record", "name": "x.R", "fields": [{"name": "a", "type": "int"}]}`
	for _, c := range [][3]string{{`["null", ` + row + `]`, "02 04", "a int 2"}, {`["null", ` + row + `]`, "00", "a int null"},
		{`[` + row + `, "null"]`, "00 04", "a int 2"}, {`[` + row + `, "null"]`, "02", "a int null"},
		{`["null", ` + row + `]`, "04 04", "the union has no type 2"}, {`["null", ` + row + `]`, "00 04", "1 bytes after"}, {row, "04", "a int 2"},
		{`[` + row + `, {"type": "record", "name": "x.S", "fields": [{"name": "b", "type": "int"}]}, "null"]`, "02 06", "R struct<{null}> S struct<{3}>"},
		{`[` + row + `, {"type": "record", "name": "x.S", "fields": [{"name": "b", "type": "int"}]}, "null"]`, "04", "R struct<{null}> S struct<{null}>"}} {
		if got := avroRow(t, compileAvro(t, c[0]), c[1]); !strings.Contains(got, c[2]) {
			t.Errorf("%s of %s is %s, want %s", c[1], c[0], got, c[2])
		}
	}
	if _, err := parseAndCompileAvro(`["null", "string"]`, nil); err == nil || !strings.Contains(err.Error(), "union of records") {
		t.Errorf("a text gives %v", err)
	}
	for _, text := range []string{`{"oneOf": [{"type": "null"}, {"type": "object", "properties": {"a": {"type": "integer"}}}]}`,
		`{"type": ["object", "null"], "properties": {"a": {"type": "integer"}}}`} {
		v := compile(t, text)
		b := builder(t, v)
		if reason, ok := b.AppendJSON(0, &record.Record{Value: []byte(" null ")}); !ok || shown(b) != "a long null" {
			t.Errorf("%s: %s %s", text, reason, shown(b))
		}
		plan, err := b.Plan(&Compiled{Type: v})
		if err != nil {
			t.Fatal(err)
		}
		if reason, ok := b.AppendValue(0, &record.Record{}, plan, []byte("null")); !ok || b.Rows() != 2 {
			t.Errorf("%s: %s", text, reason)
		}
	}
}

// A table is partitioned by truncate(30, d), and d has two digits. The multiple of 30 below -99 has
// three, which no manifest can hold: the value is a dead letter, and the table goes on.
func TestSmallestDecimalsHaveNoTruncation(t *testing.T) {
	a := compileAvro(t, `{"type": "record", "name": "r", "fields": [{"name": "d", "type": {"type": "bytes", "logicalType": "decimal", "precision": 2}}]}`)
	b, p := binaryRows(t, a)
	spec, err := ice.NewPartitionSpecOpts(ice.AddPartitionFieldByName("d", "d_trunc", ice.TruncateTransform{Width: 30}, TableSchema(a.Type), nil))
	if err != nil {
		t.Fatal(err)
	}
	b.Partition(spec)
	for v, want := range map[int8]string{-90: "", -91: "field d: -91 is too small for the table's partition spec", -99: "too small", 99: ""} {
		if reason, ok := b.AppendValue(0, &record.Record{}, p, []byte{2, byte(v)}); ok != (want == "") || !strings.Contains(reason, want) {
			t.Errorf("%d: %v %s", v, ok, reason)
		}
	}
}
