package mode

import (
	"context"
	"encoding/binary"
	"testing"

	"tidewater/iceberg/columns"
	"tidewater/internal/record"
	"tidewater/schema/avro"
	"tidewater/schema/serde"
)

// A client may register many large schemas and write a value of each: they are not all held.
func TestSchemasHeldAreBounded(t *testing.T) {
	const text = `{"type": "record", "name": "row", "fields": [{"name": "a", "type": "int"}]}`
	asked := 0
	schemas := func(context.Context, serde.Ref) (*serde.Schema, error) {
		asked++
		return &serde.Schema{Language: "AVRO", Text: text}, nil
	}
	root, err := avro.ParseType(text, nil)
	if err != nil {
		t.Fatal(err)
	}
	written, err := columns.CompileAvro(root)
	if err != nil {
		t.Fatal(err)
	}
	sc, m := columns.TableSchema(written.Type), SchemaID{Schemas: schemas}
	rows, err := columns.NewBuilder(sc, m.Columns())
	if err != nil {
		t.Fatal(err)
	}
	r := newSchemaIDRows(m.Schemas, rows, Table{Schema: sc})
	r.partsMax = 40
	const ids = 12
	for range 2 {
		for id := range int32(ids) {
			rec := record.Record{Value: append(binary.BigEndian.AppendUint32([]byte{0}, uint32(id)), 2)}
			if reason, ok, err := r.Append(context.Background(), 0, &rec); !ok || err != nil {
				t.Fatal(reason, err)
			}
			if r.parts > r.partsMax || len(r.known) > r.partsMax {
				t.Fatalf("%d parts of %d schemas are held", r.parts, len(r.known))
			}
		}
	}
	if asked <= ids {
		t.Errorf("asked %d times for %d schemas", asked, ids)
	}
}

func TestReasonNamesTheBrokenHeader(t *testing.T) {
	for _, header := range []string{serde.KeyHeader, serde.ValueHeader} {
		r := autoRows{header: header, named: &schemaIDRows{}}
		rec := record.Record{Value: []byte("x"), Headers: []record.Header{{Key: header, Value: []byte("x")}}}
		if reason, _, _ := r.Append(t.Context(), 0, &rec); reason != "the header "+header+" does not name a schema" {
			t.Errorf("%s: %s", header, reason)
		}
	}
}
