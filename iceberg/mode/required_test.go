package mode

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/schema/serde"
)

const nestedJSON = `{"type": "object", "required": ["a"], "properties": {"a": {"type": "integer"},
	"s": {"type": "object", "required": ["x"], "properties": {"x": {"type": "integer"}, "y": {"type": "string", "format": "date"}}},
	"l": {"type": "array", "items": {"type": "object", "properties": {"x": {"type": "integer"}}}},
	"n": {"type": "array", "items": {"type": "integer"}}, "m": {"type": "object", "additionalProperties": {"type": "integer"}}}}`

// nestedSchemas has schemas for the ids 1 to 4. The second lacks a field of the first one's struct.
func nestedSchemas(_ context.Context, ref serde.Ref) (*serde.Schema, error) {
	const avro = `{"type": "record", "name": "r", "fields": [{"name": "a", "type": "long"},
		{"name": "s", "type": ["null", {"type": "record", "name": "s", "fields": [%s]}]}, {"name": "n", "type": {"type": "array", "items": %s}}]}`
	const x, id = `{"name": "x", "type": "long"}`, `{"name": "u", "type": {"type": "string", "logicalType": "uuid"}}`
	return []*serde.Schema{
		{Language: "AVRO", Text: fmt.Sprintf(avro, x+","+id, `"long"`)},
		{Language: "AVRO", Text: fmt.Sprintf(avro, x, `["null", "long"]`)},
		{Language: "JSON", Text: nestedJSON},
		{Language: "JSON", Text: `{"type": "object", "properties": {"s": {"type": "object", "properties": {"z": {"type": "integer"}}}}}`},
	}[ref.ID-1], nil
}

// sparseRecords returns records that lack all that they can, or have values that do not fit.
func sparseRecords() (all []*record.Record) {
	values := []string{"\x00\x00\x00\x00\x01\x02\x02\x02\x02?\x02\x02\x00", "\x00\x00\x00\x00\x01\x02\x00\x00", "\x00\x00\x00\x00\x02\x02\x02\x02\x02\x00\x00"}
	for _, text := range []string{
		`{"a": 1, "s": {"x": 1, "y": "2027-01-01", "z": 1}, "l": [{"x": 1}], "n": [1], "m": {"k": 1}, "deep": [[1]]}`,
		`{"a": 1}`, `{}`, `null`, `{"a": 1, "s": {}}`, `{"a": 1, "s": {"x": 1}, "l": [{}], "n": [], "m": {}}`, `{"a": 1, "s": {"x": null}}`,
		`{"a": 1, "s": {"x": 1, "y": "?", "z": "?"}}`, `{"a": 1, "s": {"x": "?"}}`, `{"a": 1, "s": {"x": 1.5}}`, `{"a": 1, "s": {"x": {}}}`,
		`{"a": 1, "l": [null]}`, `{"a": 1, "l": [{"x": []}]}`, `{"a": 1, "l": [1]}`, `{"a": 1, "n": [null]}`, `{"a": 1, "n": ["?"]}`,
		`{"a": 1, "m": {"k": null}}`, `{"a": 1, "m": {"k": "?"}}`, `{"a": 1, "deep": [null, [null], []]}`,
	} {
		values = append(values, text, "\x00\x00\x00\x00\x03"+text, "\x00\x00\x00\x00\x04"+text)
	}
	for _, v := range values {
		all = append(all, &record.Record{Key: []byte(v), Value: []byte(v)})
	}
	return append(all, &record.Record{Timestamp: -1, Headers: []record.Header{{Key: "without a value"}}})
}

// requireSome returns a type in which one in n parts is required.
func requireSome(rng *rand.Rand, n int, t ice.Type) ice.Type {
	switch t := t.(type) {
	case *ice.StructType:
		out := &ice.StructType{}
		for _, f := range t.FieldList {
			f.Type, f.Required = requireSome(rng, n, f.Type), f.Required || rng.IntN(n) == 0
			out.FieldList = append(out.FieldList, f)
		}
		return out
	case *ice.ListType:
		return &ice.ListType{ElementID: t.ElementID, Element: requireSome(rng, n, t.Element), ElementRequired: t.ElementRequired || rng.IntN(n) == 0}
	case *ice.MapType:
		out := *t
		out.ValueType, out.ValueRequired = requireSome(rng, n, t.ValueType), rng.IntN(n) == 0
		return &out
	}
	return t
}

// appendEvolving adds a record to a new builder, and changes the schema whenever the committer
// would. It returns the last builder and schema.
func appendEvolving(t *testing.T, m Mode, sc *ice.Schema, rec *record.Record) (*columns.Builder, *ice.Schema) {
	for range 8 {
		wanted := []*columns.Type{m.Columns()}
		if b, err := columns.NewBuilder(sc, m.Columns()); err == nil && columns.CheckNulls(sc, m.Columns()) == nil {
			rows := NewRows(m, b, Table{Schema: sc})
			_, _, err := rows.Append(t.Context(), 0, rec)
			if err == nil {
				return b, sc
			} else if !errors.Is(err, ErrColumns) {
				t.Fatal(err)
			}
			wanted = rows.Wanted()
		}
		for _, one := range wanted {
			var err error
			if sc, _, err = columns.Evolve(sc, columns.HighestFieldID(sc), one, nil); err != nil {
				t.Fatal(err)
			}
		}
	}
	t.Fatalf("no schema takes %q: %v", rec.Value, sc)
	return nil, nil
}

// Whichever parts of a table an engine makes required, each column has the values that its levels
// announce. Otherwise a file would have values in the wrong rows.
func TestRequiredPartsNeverGetNulls(t *testing.T) {
	for _, s := range []topicconfig.Iceberg{
		{Mode: topicconfig.ModeKeyValue}, {Mode: topicconfig.ModeJSON, JSONSchema: nestedJSON}, {Mode: topicconfig.ModeSchemaID},
		{Mode: topicconfig.ModeAuto, KeyFields: true, Registry: true}, {Mode: topicconfig.ModeAuto, JSONSchema: nestedJSON},
	} {
		m, err := New(&s, nestedSchemas)
		if err != nil {
			t.Fatal(err)
		}
		records, grown := sparseRecords(), columns.TableSchema(m.Columns())
		for _, rec := range records {
			_, grown = appendEvolving(t, m, grown, rec)
		}
		for seed := range uint64(30) {
			rng := rand.New(rand.NewPCG(seed, 0))
			edited := requireSome(rng, 1+rng.IntN(20), new(grown.AsStruct())).(*ice.StructType)
			for _, rec := range records {
				b, _ := appendEvolving(t, m, ice.NewSchema(1, edited.FieldList...), rec)
				for _, c := range b.Leaves() {
					if err := c.Check(b.Rows()); err != nil {
						t.Fatalf("mode %s, seed %d, value %q: %v", s.Mode, seed, rec.Value, err)
					}
				}
			}
		}
	}
}
