package commit

import (
	"context"
	"testing"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/mode"
	"tidewater/internal/topicconfig"
	"tidewater/schema/serde"
)

// With substitutes, a table has nothing that Databricks refuses: no uuid or fixed, no required
// field inside a column, and no write.format.default. The values stay, from Avro and from Connect.
func TestSubstitutesForUUIDAndFixed(t *testing.T) {
	registry := func(context.Context, serde.Ref) (*serde.Schema, error) {
		return &serde.Schema{Language: "AVRO", Text: `{"type": "record", "name": "r", "fields": [
			{"name": "text", "type": {"type": "string", "logicalType": "uuid"}},
			{"name": "raw", "type": ["null", {"type": "fixed", "name": "u", "size": 16, "logicalType": "uuid"}]},
			{"name": "pairs", "type": {"type": "array", "items": {"type": "fixed", "name": "p", "size": 2}}}]}`}, nil
	}
	const upper, lower = "30313233-3435-3637-3839-3A3B3C3D3E3F", `"30313233-3435-3637-3839-3a3b3c3d3e3f"`
	const rest = "\x020123456789:;<=>?" + "\x02ab\x00"
	envelope := `{"schema":{"type":"struct","fields":[{"field":"text","name":"io.debezium.data.Uuid","type":"string"}]},"payload":{"text":"` + upper + `"}}`
	w := newWorld(t, 1, false)
	w.topic.Mode, _ = mode.New(&topicconfig.Iceberg{Mode: topicconfig.ModeAuto, Registry: true, UUIDAsString: true, FixedAsBinary: true}, registry)
	w.parts[0].Append(of(1, "\x48"+upper+rest), icebergtest.Rec{Value: []byte(envelope)}, of(1, "\x02x"+rest))
	w.drain(w.committer())
	w.wantColumns("text string, raw string, pairs [binary]")
	for column, want := range map[string]string{"text": lower + "," + lower + ",null", "raw": lower + ",null," + lower, "pairs": `["YWI="],null,["YWI="]`} {
		if got := w.column(ident(), column); got != want {
			t.Errorf("column %s has %s, want %s", column, got, want)
		}
	}

	table, err := w.catalog.LoadTable(t.Context(), ident())
	if err != nil {
		t.Fatal(err)
	}
	headers, _ := table.Metadata.CurrentSchema().FindFieldByName("kafka_headers")
	if key := headers.Type.(*ice.ListType).Element.(*ice.StructType).FieldList[0]; key.Required || table.Metadata.Properties()["write.format.default"] != "" {
		t.Errorf("the table has %v and %v", key, table.Metadata.Properties())
	}
}
