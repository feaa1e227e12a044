package commit

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"tidewater/internal/topicconfig"
	"tidewater/schema/language"
	"tidewater/schema/serde"
)

// wantShown checks how the console and consume print field v of a payload. It ignores quotes,
// because Arrow writes decimals as strings.
func wantShown(t *testing.T, l language.Name, schema, payload, want string) {
	t.Helper()
	got, err := (&serde.Schema{Language: l, Text: schema}).AppendJSON(nil, serde.Encoded{Data: of(1, payload).Value}, serde.Readable, 1000)
	if unquote := strings.NewReplacer(`"`, ""); err != nil || unquote.Replace(string(got)) != unquote.Replace("{v:"+want+"}") {
		t.Errorf("%q is shown as %s, want %s: %v", payload, got, want, err)
	}
}

// Each logical type of Avro is shown with the value that the table has.
func TestAvroIsShownAsInTheTable(t *testing.T) {
	const id = `"30313233-3435-3637-3839-3a3b3c3d3e3f"`
	for _, c := range [][4]string{
		{`"int"`, "date", avroLong(-1), `"1969-12-31"`},
		{`"int"`, "time-millis", avroLong(1001), `"00:00:01.001"`},
		{`"long"`, "time-micros", avroLong(1001), `"00:00:00.001001"`},
		{`"long"`, "timestamp-millis", avroLong(1), `"1970-01-01T00:00:00.001Z"`},
		{`"long"`, "timestamp-micros", avroLong(1), `"1970-01-01T00:00:00.000001Z"`},
		{`"long"`, "timestamp-nanos", avroLong(-1), `"1969-12-31T23:59:59.999999Z"`},
		{`"long"`, "local-timestamp-millis", avroLong(1), `"1970-01-01T00:00:00.001"`},
		{`"long"`, "local-timestamp-micros", avroLong(1), `"1970-01-01T00:00:00.000001"`},
		{`"long"`, "local-timestamp-nanos", avroLong(1999), `"1970-01-01T00:00:00.000001"`},
		{`"string"`, "uuid", avroString(strings.ToUpper(id[1:37])), id},
		{`"fixed", "name": "f", "size": 16`, "uuid", "0123456789:;<=>?", id},
		{`"fixed", "name": "f", "size": 2, "precision": 4, "scale": 2`, "decimal", "\xfb\x2e", `"-12.34"`},
		{`"fixed", "name": "f", "size": 12`, "duration", "0123456789ab", `"MDEyMzQ1Njc4OWFi"`},
		{`"int", "connect.name": "io.debezium.time.Date"`, "unknown", avroLong(1), `"1970-01-02"`},
	} {
		schema := fmt.Sprintf(`{"type": "record", "name": "r", "fields": [{"name": "v", "type": {"type": %s, "logicalType": %q}}]}`, c[0], c[1])
		newWorld(t, 1, false).inMode(topicconfig.ModeSchemaID, language.Avro, schema).wantField(of(1, c[2]), c[3], "")
		wantShown(t, language.Avro, schema, c[2], c[3])
	}
}

// JsonSchemaConverter names a logical type in the title.
func TestLogicalTypesInJSONSchema(t *testing.T) {
	for _, c := range [][3]string{
		{"org.apache.kafka.connect.data.Date", "20513", `"2026-03-01"`},
		{"org.apache.kafka.connect.data.Time", "1001", `"00:00:01.001"`},
		{"org.apache.kafka.connect.data.Timestamp", "1772366400000", `"2026-03-01T12:00:00Z"`},
		{"io.debezium.time.MicroTimestamp", "1", `"1970-01-01T00:00:00.000001"`},
	} {
		schema := fmt.Sprintf(`{"properties": {"v": {"oneOf": [{"type": "null"}, {"type": "integer", "title": %q}]}}}`, c[0])
		newWorld(t, 1, false).inMode(topicconfig.ModeSchemaID, language.JSON, schema).wantField(of(1, `{"v":`+c[1]+"}"), c[2], "")
	}
}

// ProtobufConverter writes a message for a logical type.
func TestLogicalTypesInProtobuf(t *testing.T) {
	const price = `confluent.type.Decimal v = 1 [(confluent.field_meta) = {params: [{key: "scale", value: "2"}, {key: "precision", value: "9"}]}]`
	const birthday = `{"year":0,"month":3,"day":1}`
	for _, c := range []struct{ field, message, nearest, exact string }{
		{"google.type.Date v = 1", "\x08\xea\x0f\x10\x03\x18\x01", `"2026-03-01"`, ""},
		{"repeated google.type.Date v = 1", "\x10\x03\x18\x01", "[null]", "[" + birthday + "]"},
		{"map<string, google.type.Date> v = 1", "\x0a\x01k\x12\x04\x10\x03\x18\x01", `[{"key":"k","value":null}]`, `{"k":` + birthday + "}"},
		{"google.type.TimeOfDay v = 1", "\x08\x0c\x20\xe8\x07", `"12:00:00.000001"`, ""},
		{"google.type.TimeOfDay v = 1", "\x08\x18", `"23:59:59.999999"`, `{"hours":24,"minutes":0,"seconds":0,"nanos":0}`},
		{price, "\x0a\x02\xfb\x2e\x18\x02", `"-12.34"`, ""},
		{price, "\x0a\x02\xfb\x2e\x18\x03", `"-1.23"`, "-1.234"},
		{"confluent.type.Decimal v = 1", "\x0a\x02\xfb\x2e\x18\x03", `"-1.234"`, ""},
	} {
		schema := `syntax = "proto3"; import "google/type/date.proto"; import "google/type/timeofday.proto"; import "confluent/type/decimal.proto";
			message R { ` + c.field + "; }"
		payload := fmt.Sprintf("\x00\x0a%c%s", len(c.message), c.message)
		newWorld(t, 1, false).inMode(topicconfig.ModeAuto, language.Protobuf, schema).wantField(of(1, payload), c.nearest, c.exact)
		wantShown(t, language.Protobuf, schema, payload, cmp.Or(c.exact, c.nearest))
	}
}
