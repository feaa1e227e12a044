package columns

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"

	"github.com/valyala/fastjson"
)

// Kafka Connect's JsonConverter writes each value with its schema:
//
//	{"schema": {"type": "struct", "fields": [{"field": "id", "type": "int32"}]}, "payload": {"id": 7}}

// Encoding says how Kafka Connect writes a value, if JSON Schema has no such type.
type Encoding uint8

// The encodings. Moments count from the Unix epoch, and times of the day from midnight.
const (
	asInteger Encoding = iota + 1 // also the days of a date
	asFloat                       // a number, or "NaN", "Infinity" or "-Infinity"
	asBase64
	asUUID
	asMillis
	asMicros
	asNanos
	// asScaled is a struct of a scale and unscaled bytes. Its column has the number as text, because no
	// decimal column holds every scale.
	asScaled
)

// logicalType is a named type of Connect or Debezium.
type logicalType struct {
	base     string // the type of Connect that it is made of
	kind     Kind
	encoding Encoding
}

var logicalTypes = map[string]logicalType{
	"org.apache.kafka.connect.data.Date":      {"int32", Date, asInteger},
	"org.apache.kafka.connect.data.Time":      {"int32", Time, asMillis},
	"org.apache.kafka.connect.data.Timestamp": {"int64", Timestamp, asMillis},
	"io.debezium.time.Date":                   {"int32", Date, asInteger},
	"io.debezium.time.Time":                   {"int32", Time, asMillis},
	"io.debezium.time.MicroTime":              {"int64", Time, asMicros},
	"io.debezium.time.NanoTime":               {"int64", Time, asNanos},
	"io.debezium.time.Timestamp":              {"int64", LocalTimestamp, asMillis},
	"io.debezium.time.MicroTimestamp":         {"int64", LocalTimestamp, asMicros},
	"io.debezium.time.NanoTimestamp":          {"int64", LocalTimestamp, asNanos},
	"io.debezium.time.ZonedTimestamp":         {"string", Timestamp, 0},
	"io.debezium.data.Uuid":                   {"string", UUID, asUUID},
	"io.debezium.data.VariableScaleDecimal":   {"struct", String, asScaled},
}

var connectPrimitives = map[string]Type{
	"boolean": {Kind: Bool},
	"int8":    {Kind: Int, Encoding: asInteger},
	"int16":   {Kind: Int, Encoding: asInteger},
	"int32":   {Kind: Int, Encoding: asInteger},
	"int64":   {Kind: Long},
	"float":   {Kind: Float, Encoding: asFloat},
	"double":  {Kind: Double, Encoding: asFloat},
	"string":  {Kind: String},
	"bytes":   {Kind: Binary, Encoding: asBase64},
}

// Envelopes splits the values of Connect's JsonConverter. The zero value is ready for use.
type Envelopes struct {
	p parser
	// last is the schema of the last envelope. It is most of a value, and the next one nearly always
	// has the same. So it is compared, and not parsed again.
	last []byte
}

// Split returns the two parts of a JSON object that has exactly the members schema and payload, if
// the schema is that of a struct. payload may not be valid JSON.
func (e *Envelopes) Split(value []byte) (schema, payload []byte, ok bool) {
	p := &e.p
	if p.begin(value); p.space() != '{' {
		return nil, nil, false
	}
	if schema, payload, ok = e.splitLikeLast(); ok {
		return schema, payload, true
	}
	p.begin(value)
	ok = p.each(func(name []byte, _ int) bool {
		part := &payload
		if string(name) == "schema" {
			part = &schema
		} else if string(name) != "payload" {
			return false
		}
		from := p.i
		if *part != nil || !p.skip(0) {
			return false
		}
		*part = value[from:p.i]
		return true
	})
	if !ok || !p.end() || payload == nil || !isStructSchema(schema) {
		return nil, nil, false
	}
	e.last = append(e.last[:0], schema...)
	return schema, payload, true
}

// splitLikeLast is Split for a value that is written as JsonConverter does, with the last schema.
func (e *Envelopes) splitLikeLast() (schema, payload []byte, ok bool) {
	rest, ok := bytes.CutPrefix(e.p.b, []byte(`{"schema":`))
	if !ok || e.last == nil || !bytes.HasPrefix(rest, e.last) {
		return nil, nil, false
	}
	if payload, ok = bytes.CutPrefix(rest[len(e.last):], []byte(`,"payload":`)); !ok {
		return nil, nil, false
	}
	// A third member would make the value plain JSON.
	e.p.begin(payload)
	if !e.p.skip(0) || string(payload[e.p.i:]) != "}" {
		return nil, nil, false
	}
	return rest[:len(e.last)], payload[:e.p.i], true
}

func isStructSchema(schema []byte) (ok bool) {
	var p parser
	if p.begin(schema); p.space() != '{' {
		return false
	}
	var isStruct, hasFields bool
	p.each(func(name []byte, _ int) bool {
		isStruct = isStruct || string(name) == "type" && bytes.HasPrefix(p.b[p.i:], []byte(`"struct"`))
		hasFields = hasFields || string(name) == "fields" && p.space() == '['
		return p.skip(0)
	})
	return isStruct && hasFields
}

// CompileConnect compiles the schema of an envelope. All its fields may be null or missing, and a
// field that it lacks does not fit.
func CompileConnect(text string) (*Compiled, error) {
	root, err := fastjson.Parse(text)
	if err != nil {
		return nil, fmt.Errorf("the schema is not JSON: %w", err)
	}
	var c connectCompiler
	t, err := c.structOf(root, 0)
	if err != nil {
		return nil, err
	}
	t.OrNull = true
	return &Compiled{Type: t, Parts: c.parts}, checkNames(t)
}

type connectCompiler struct{ parts int }

func (c *connectCompiler) schema(v *fastjson.Value, depth int) (*Type, error) {
	if c.parts++; c.parts > columnsMax {
		return nil, fmt.Errorf("the schema has more than %d columns: split the topic", columnsMax)
	}
	base, name := string(v.GetStringBytes("type")), string(v.GetStringBytes("name"))
	if l, ok := logicalTypes[name]; ok && l.base == base {
		return &Type{Kind: l.kind, Encoding: l.encoding}, nil
	}
	if name == connectDecimal && base == "bytes" {
		scale, err := strconv.Atoi(string(v.GetStringBytes("parameters", "scale")))
		if err == nil && scale >= 0 && scale <= decimalDigitsMax {
			return &Type{Kind: Decimal, Precision: decimalDigitsMax, Scale: scale}, nil
		}
		return anyValue(), nil
	}
	if t, ok := connectPrimitives[base]; ok {
		return &t, nil
	}
	t, of := &Type{ElemNullable: true}, ""
	switch {
	case depth >= depthMax:
		return anyValue(), nil
	case base == "struct" && len(v.GetArray("fields")) > 0:
		return c.structOf(v, depth)
	case base == "array":
		t.Kind, of = List, "items"
	case base == "map" && string(v.GetStringBytes("keys", "type")) == "string":
		t.Kind, of = Map, "values"
	default:
		return anyValue(), nil // such as a map with other keys, which is an array of pairs
	}
	var err error
	t.Elem, err = c.schema(v.Get(of), depth+1)
	return t, err
}

func (c *connectCompiler) structOf(v *fastjson.Value, depth int) (*Type, error) {
	t, names := &Type{Kind: Struct, Closed: true}, map[string]bool{}
	for _, field := range v.GetArray("fields") {
		name := field.GetStringBytes("field")
		if name == nil || names[string(name)] {
			return nil, errors.New("a field of the schema has no name, or the same as another")
		}
		names[string(name)] = true
		of, err := c.schema(field, depth+1)
		if err != nil {
			return nil, err
		}
		t.Fields = append(t.Fields, Field{Name: string(name), Nullable: true, Type: of})
	}
	return t, nil
}
