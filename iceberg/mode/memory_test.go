package mode

import (
	"context"
	"encoding/binary"
	"errors"
	"strings"
	"testing"

	"tidewater/iceberg/columns"
	"tidewater/internal/record"
	"tidewater/schema/serde"
)

// largeSchemas returns a schema of 200 kB for each id.
func largeSchemas(context.Context, serde.Ref) (*serde.Schema, error) {
	const text = `{"type": "record", "name": "row", "fields": [{"name": "a", "type": "int"}]}`
	return &serde.Schema{Language: "AVRO", Text: text + strings.Repeat(" ", 200_000)}, nil
}

func recordOfSchema(id uint32) *record.Record {
	return &record.Record{Value: append(binary.BigEndian.AppendUint32([]byte{0}, id), 2)}
}

func rowsWithoutColumns(t *testing.T) *schemaIDRows {
	sc := columns.TableSchema(SchemaID{}.Columns())
	rows, err := columns.NewBuilder(sc, SchemaID{}.Columns())
	if err != nil {
		t.Fatal(err)
	}
	return newSchemaIDRows(largeSchemas, rows, Table{Schema: sc})
}

// A replay continues after ErrColumns, and each of its letters can have another schema.
func TestWantedTypesAreBounded(t *testing.T) {
	r := rowsWithoutColumns(t)
	r.partsMax = 25_000
	for id := range uint32(20) {
		if _, _, err := r.Append(t.Context(), 0, recordOfSchema(id)); !errors.Is(err, ErrColumns) {
			t.Fatal(err)
		}
		if id%10 == 9 {
			if n := len(r.Wanted()); n != 3 {
				t.Errorf("%d types are wanted", n)
			}
		}
	}
}
