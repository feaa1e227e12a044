package translate

import (
	"context"
	"encoding/binary"
	"errors"
	"strings"
	"testing"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/mode"
	"tidewater/internal/record"
	"tidewater/schema/avro"
	"tidewater/schema/serde"
)

// registry has schemas of records by id.
type registry map[int32]string

func (r registry) schema(_ context.Context, name serde.Ref) (*serde.Schema, error) {
	id := name.ID
	switch text, ok := r[id]; {
	case !ok:
		return nil, serde.ErrNoSchema
	case text == "":
		return nil, errors.New("the registry sleeps")
	case strings.HasPrefix(text, "syntax"):
		return &serde.Schema{Language: "THRIFT", Text: text}, nil
	case strings.Contains(text, "properties"):
		return &serde.Schema{Language: "JSON", Text: text}, nil
	default:
		return &serde.Schema{Language: "AVRO", Text: text}, nil
	}
}

func compileAvro(text string) (*columns.Compiled, error) {
	root, err := avro.ParseType(text, nil)
	if err != nil {
		return nil, err
	}
	return columns.CompileAvro(root)
}

// row is a schema of a record with these fields.
func row(fields string) string {
	return `{"type": "record", "name": "row", "fields": [` + fields + `]}`
}

func registered(id int32, value string) icebergtest.Rec {
	return icebergtest.Rec{Value: append(binary.BigEndian.AppendUint32([]byte{0}, uint32(id)), value...)}
}

// registeredRequest is for a table that has the columns of the schema of these fields.
func registeredRequest(t *testing.T, schemas mode.Schemas, fields string, ranges ...Range) Request {
	t.Helper()
	a, err := compileAvro(row(fields))
	if err != nil {
		t.Fatal(err)
	}
	return Request{Table: Target{Schema: columns.TableSchema(a.Type), Spec: *ice.UnpartitionedSpec, Location: "s3://lake/t"},
		Mode: mode.SchemaID{Schemas: schemas}, Invalid: Drop, Ranges: ranges}
}

const (
	fieldA     = `{"name": "a", "type": "int"}`
	fieldText  = `{"name": "a", "type": "string"}`
	fieldWide  = `{"name": "a", "type": "long"}`
	fieldOther = `{"name": "b", "type": "string"}`
)

// Values of schemas that the table has columns for are rows; of others the range ends before
// the first, and the columns are asked for. What never fits is none of the table's.
func TestRangeEndsBeforeMissingColumns(t *testing.T) {
	schemas := registry{1: row(fieldA), 2: row(fieldA + "," + fieldOther), 3: "{", 4: "syntax", 5: row(fieldWide), 6: row(fieldText)}
	p := icebergtest.NewPartition(record.TopicID{1}, 0)
	p.Append(registered(1, "\x02"), icebergtest.Rec{}, registered(3, "\x02x"), registered(4, ""),
		registered(9, ""), icebergtest.Rec{Value: []byte("{}")}, registered(1, ""))
	p.Append(registered(1, "\x04"), registered(2, "\x04\x02x"), registered(1, "\x04"))
	q := icebergtest.NewPartition(record.TopicID{1}, 1)
	q.Append(registered(5, "\x04"))
	q.Append(registered(1, "\x04"))
	other := icebergtest.NewPartition(record.TopicID{1}, 2)
	other.Append(registered(6, "\x02x"))
	tr, _ := translator(Config{})
	r := registeredRequest(t, schemas.schema, fieldA, Range{Source: p, To: p.End()}, Range{Source: q, To: q.End()}, Range{Source: other, To: 1})
	got, err := tr.Translate(context.Background(), r)
	if err != nil {
		t.Fatal(err)
	}
	if d := got.Done[0]; d.To != 8 || d.Rows != 3 || d.Dropped != 5 || got.Rows() != 3 {
		t.Errorf("translated %+v", d)
	}
	if d := got.Done[1]; d.To != 0 || d.Epoch != -1 {
		t.Errorf("translated %+v", d)
	}
	if len(got.Wanted) != 3 || len(got.Wanted[0].Fields) != 2 || got.Wanted[1].Fields[0].Type.Kind != columns.Long ||
		got.Wanted[2].Fields[0].Type.Kind != columns.String {
		t.Errorf("wants %v", got.Wanted)
	}
	r.Table.Settled = true
	if got, err = tr.Translate(context.Background(), r); err != nil || got.Done[0].To != p.End() || got.Done[1].To != q.End() || len(got.Wanted) != 0 {
		t.Errorf("a table that gets no more columns: %+v, %v", got, err)
	}
}

// Each reason for which a value is a dead letter says what is wrong.
func TestRegisteredReasons(t *testing.T) {
	schemas := registry{1: row(fieldA), 4: "syntax", 5: "{"}
	for want, rec := range map[string]icebergtest.Rec{
		"schema 9: it is not in the schema registry": registered(9, ""),
		"does not begin with the id of its schema":   {Value: []byte(`{"a": 1}`)},
		"schema 4: its language is THRIFT":           registered(4, ""),
		"schema 5: the Avro schema cannot be read":   registered(5, ""),
		"schema 1: field a: the value ends":          registered(1, ""),
	} {
		p := icebergtest.NewPartition(record.TopicID{1}, 0)
		p.Append(rec)
		r := registeredRequest(t, schemas.schema, fieldA, Range{Source: p, To: 1})
		r.Invalid = Fail
		tr, _ := translator(Config{})
		if _, err := tr.Translate(context.Background(), r); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// A registry that does not answer stops the round: nothing is judged without it.
func TestRegistryDoesNotAnswer(t *testing.T) {
	p := icebergtest.NewPartition(record.TopicID{1}, 0)
	p.Append(registered(1, "\x02"))
	tr, _ := translator(Config{})
	_, err := tr.Translate(context.Background(), registeredRequest(t, registry{1: ""}.schema, fieldA, Range{Source: p, To: 1}))
	if err == nil || !strings.Contains(err.Error(), "schema registry for schema 1: the registry sleeps") {
		t.Fatalf("got %v", err)
	}
}

// Values in JSON have the columns of their own JSON Schema, whatever stands between them.
func TestRegisteredJSON(t *testing.T) {
	schemas := registry{1: `{"type": "object", "properties": {"a": {"type": "integer"}}, "required": ["a"]}`, 2: row(fieldA),
		3: `{"type": "object", "properties": {"b": {"type": "string"}, "a": {"type": "integer"}}, "additionalProperties": false}`, 4: `{"type": "string"}`}
	p := icebergtest.NewPartition(record.TopicID{1}, 0)
	p.Append(registered(1, `{"a": 1, "b": 5}`), registered(3, `{"b": "x"}`), registered(2, "\x02"), registered(1, `{"a": 2}`),
		registered(1, `{"b": "x"}`), registered(3, `{"c": 1}`), registered(4, `{"a": "x"}`), registered(1, `{`))
	tr, _ := translator(Config{})
	got, err := tr.Translate(context.Background(), registeredRequest(t, schemas.schema, fieldWide+","+fieldOther, Range{Source: p, To: p.End()}))
	if err != nil || got.Done[0].Rows != 4 || got.Done[0].Dropped != 4 {
		t.Errorf("%+v, %v", got.Done, err)
	}
}

// Values of Protocol Buffers name a message of their schema, and have its columns.
func TestRegisteredMessages(t *testing.T) {
	const text = `syntax = "proto3"; message A { int32 a = 1; } message B { message C { sint32 a = 2; } }`
	schemas := func(context.Context, serde.Ref) (*serde.Schema, error) {
		return &serde.Schema{Language: "PROTOBUF", Text: text}, nil
	}
	for value, want := range map[string]string{
		"\x00" + "\x08\x07":            "",
		"\x02\x00" + "\x08\x07":        "",
		"\x04\x02\x00" + "\x10\x0e":    "",
		"\x02\x04" + "\x08\x07":        "schema 1: it has no message [2]",
		"\x02\x01" + "\x08\x07":        "schema 1: it has no message [-1]",
		"\x04\x02":                     "schema 1: the value does not name its message",
		"\xfe\xff\xff\xff\xff\xff\x01": "schema 1: the value does not name its message",
		"\x00" + "\x08":                "schema 1: the value is broken",
	} {
		p := icebergtest.NewPartition(record.TopicID{1}, 0)
		p.Append(registered(1, value))
		r := registeredRequest(t, schemas, fieldA, Range{Source: p, To: 1})
		r.Invalid = Fail
		tr, _ := translator(Config{})
		got, err := tr.Translate(context.Background(), r)
		if want == "" && (err != nil || got.Rows() != 1) || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%x gives %d rows and %v, want %q", value, got.Rows(), err, want)
		}
	}
}
