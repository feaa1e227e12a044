package commit

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/google/uuid"

	"tidewater/catalog"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/schema/serde"
)

// column returns the values of a column as JSON, in the order of the files.
func (w *world) column(id catalog.Ident, name string) string {
	w.t.Helper()
	table, err := scan.Open(w.t.Context(), w.tables(), w.fs(), id)
	if err != nil {
		w.t.Fatal(err)
	}
	parts, err := table.Parts(w.t.Context())
	var values []any
	for _, part := range parts {
		if err == nil {
			err = table.ReadPart(w.t.Context(), part, nil, func(batch arrow.RecordBatch) error {
				a := batch.Column(batch.Schema().FieldIndices(name)[0])
				for i := range a.Len() {
					values = append(values, a.GetOneForMarshal(i))
				}
				return nil
			})
		}
	}
	text, _ := json.Marshal(values)
	if err != nil {
		w.t.Fatal(err)
	}
	return string(text[1 : len(text)-1])
}

// The logical types of Connect and Debezium become Iceberg's, from JSON and from Avro alike.
func TestLogicalTypesOfConnect(t *testing.T) {
	const scaledFields = `"fields": [{"field": "scale", "name": "scale", "type": "%s"}, {"field": "value", "name": "value", "type": "bytes"}]`
	for _, c := range []struct{ name, connect, payload, avro, binary, column, value string }{
		{"io.debezium.time.Date", `"int32"`, "20811", `"int"`, "\x96\xc5\x02", "date", `"2026-12-24"`},
		{"org.apache.kafka.connect.data.Timestamp", `"int64"`, "1001", `"long"`, "\xd2\x0f", "timestamptz", `"1970-01-01T00:00:01.001Z"`},
		{"io.debezium.time.MicroTimestamp", `"int64"`, "-1", `"long"`, "\x01", "timestamp", `"1969-12-31T23:59:59.999999"`},
		{"io.debezium.time.NanoTimestamp", `"int64"`, "-1", `"long"`, "\x01", "timestamp", `"1969-12-31T23:59:59.999999"`},
		{"io.debezium.time.MicroTime", `"int64"`, "1001", `"long"`, "\xd2\x0f", "time", `"00:00:00.001001"`},
		{"io.debezium.time.ZonedTimestamp", `"string"`, `"2026-01-02T03:04:05+01:00"`, `"string"`, "\x322026-01-02T03:04:05+01:00",
			"timestamptz", `"2026-01-02T02:04:05Z"`},
		{"io.debezium.data.Uuid", `"string"`, `"00000000-0000-0000-0000-0000000000ff"`, `"string"`, "\x4800000000-0000-0000-0000-0000000000ff",
			"uuid", `"00000000-0000-0000-0000-0000000000ff"`},
		{"org.apache.kafka.connect.data.Decimal", `"bytes", "parameters": {"scale": "2"}`, `"+y4="`,
			`"bytes", "logicalType": "decimal", "precision": 64, "scale": 2`, "\x04\xfb\x2e", "decimal(38, 2)", `"-12.34"`},
		{"io.debezium.data.VariableScaleDecimal", `"struct", ` + fmt.Sprintf(scaledFields, "int32"), `{"scale": 5, "value": "+y4="}`,
			`"record", "name": "n", ` + fmt.Sprintf(scaledFields, "int"), "\x0a\x04\xfb\x2e", "string", `"-0.01234"`},
	} {
		t.Run(c.name, func(t *testing.T) {
			registry := func(context.Context, serde.Ref) (*serde.Schema, error) {
				return &serde.Schema{Language: "AVRO", Text: fmt.Sprintf(
					`{"type": "record", "name": "r", "fields": [{"name": "v", "type": {"connect.name": %q, "type": %s}}]}`, c.name, c.avro)}, nil
			}
			envelope := fmt.Sprintf(`{"schema":{"type":"struct","fields":[{"field":"v","name":%q,"type":%s}]},"payload":{"v":%s}}`,
				c.name, c.connect, c.payload)
			w := newWorld(t, 1, false)
			w.topic.Mode, _ = mode.New(&topicconfig.Iceberg{Mode: topicconfig.ModeAuto, Registry: true}, registry)
			w.parts[0].Append(icebergtest.Rec{Value: []byte(envelope)}, icebergtest.Rec{Value: []byte(envelope)}, of(1, c.binary))
			w.drain(w.committer())
			w.wantColumns("v " + c.column)
			if got := w.column(ident(), "v"); got != c.value+","+c.value+","+c.value {
				t.Errorf("the values are %s, want three times %s", got, c.value)
			}
		})
	}
}

// Only an object with exactly a struct's schema and a payload is an envelope.
func TestWhatIsAnEnvelope(t *testing.T) {
	const schema = `"schema":{"type":"struct","fields":[{"field":"v","type":"int32"}]}`
	w := newWorld(t, 1, false).auto("")
	w.parts[0].AppendValues(`{`+schema+`,"payload":{"v":1}}`, `{"payload": {"v": 2}, `+schema+` }`, `{`+schema+`,"payload":null}`,
		`{`+schema+`,"payload":{"v":"x"}}`, `{`+schema+`,"payload":{"other":1}}`)
	w.drain(w.committer())
	w.wantColumns("v int")
	w.equal("dead letters", w.rows(w.deadIdent()), want(0, 4))
	w.parts[0].AppendValues(`{"schema": "v1", "payload": 7}`, `{`+schema+`,"payload":8,"more":1}`)
	w.drain(w.committer())
	w.wantColumns("v int, schema string, payload long, schema__struct {type string, fields [{field string, type string}]}, more long")
}

// A value names its schema in its first bytes or in a header, by id or by GUID. A topic that may
// not use the registry gets dead letters that say so.
func TestValuesNameTheirSchemas(t *testing.T) {
	guid := uuid.UUID{7}
	registry := func(ctx context.Context, name serde.Ref) (*serde.Schema, error) {
		if name.GUID == guid {
			name.ID = 1
		}
		return lookUp(ctx, name)
	}
	inHeader := func(name string) icebergtest.Rec {
		return icebergtest.Rec{Value: []byte("\x04UA"), Headers: []record.Header{{Key: "__value_schema_id", Value: []byte(name)}}}
	}
	for _, allowed := range []bool{true, false} {
		w := newWorld(t, 1, false)
		w.topic.Mode, _ = mode.New(&topicconfig.Iceberg{Mode: topicconfig.ModeAuto, Registry: allowed}, registry)
		w.parts[0].Append(of(1, "\x04UA"), inHeader("\x00\x00\x00\x00\x01"), inHeader("\x01"+string(guid[:])),
			icebergtest.Rec{Value: []byte("\x01" + string(guid[:]) + "\x04UA")}, icebergtest.Rec{Value: []byte(`{"carrier": "UA"}`)}, inHeader("short"))
		w.drain(w.committer())
		rows, reasons := strings.Count(w.column(ident(), "carrier"), "UA"), w.column(w.deadIdent(), "reason")
		if refused := strings.Count(reasons, "may not use the schema registry"); rows+refused != 5 || allowed != (refused == 0) {
			t.Errorf("allowed: %v; %d rows, and the dead letters %s", allowed, rows, reasons)
		}
	}
}

// Keys of each kind fill one struct. Other keys leave it null, and make no dead letters.
func TestKeysGetColumns(t *testing.T) {
	registry := func(ctx context.Context, name serde.Ref) (*serde.Schema, error) {
		if name.ID == 9 {
			return &serde.Schema{Language: "AVRO", Text: `"string"`}, nil
		}
		return lookUp(ctx, name)
	}
	w := newWorld(t, 1, false)
	w.topic.Mode, _ = mode.New(&topicconfig.Iceberg{Mode: topicconfig.ModeAuto, Registry: true, KeyFields: true}, registry)
	w.topic.PartitionSpec = "bucket(1, kafka_key_fields.id)"
	for _, key := range []string{`{"id": 1, "mixed": [1, "a"]}`, "alice", `{"id": 2, "cut`, "\x00\x00\x00\x00\x01\x04UA", "\x00\x00\x00\x00\x01\x04U",
		"\x00\x00\x00\x00\x09\x02k", "\x00\x00\x00\x00\x63", `{"schema":{"type":"struct","fields":[{"field":"id","type":"int32"}]},"payload":{"id":3}}`} {
		w.parts[0].Append(icebergtest.Rec{Key: []byte(key), Value: []byte(`{"id": "v"}`)})
	}
	var fields []string // too many for a key
	for i := range 101 {
		fields = append(fields, fmt.Sprintf(`{"field":"f%d","type":"int32"}`, i))
	}
	wide := `{"schema":{"type":"struct","fields":[` + strings.Join(fields, ",") + `]},"payload":{}}`
	w.parts[0].Append(icebergtest.Rec{Key: []byte(`{"id": 4}`)}, icebergtest.Rec{Key: []byte(wide), Value: []byte(`{}`)},
		icebergtest.Rec{Key: []byte(`{"id": 5}`), Value: []byte("bad")})
	w.drain(w.committer())
	w.wantColumns("kafka_key_fields {id long, carrier string, key string}, id string")
	w.equal("dead letters", w.rows(w.deadIdent()), want(0, 10))
	got := strings.NewReplacer(`"carrier":null,`, "", `"id":null,`, "", `,"id":null`, "", `,"key":null`, "").Replace(w.column(ident(), "kafka_key_fields"))
	for part, n := range map[string]int{`{"id":1}`: 1, `{"id":3}`: 1, `{"id":4}`: 1, `{"carrier":"UA"}`: 1, `{"key":"k"}`: 1, "null": 5} {
		if strings.Count(got, part) != n {
			t.Errorf("the keys are %s, want %d times %s", got, n, part)
		}
	}
}
