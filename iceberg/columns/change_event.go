package columns

import (
	"errors"
	"fmt"
	"slices"

	"github.com/valyala/fastjson"

	"tidewater/schema/serde"
)

// Debezium describes each change of a database's table by an event. The row is one of its fields:
//
//	{"before": …, "after": {"id": 7, "name": "x"}, "source": {"lsn": 23012360, …}, "op": "u", …}

// RowField is the field of an event that has the row.
const RowField = "after"

// ChangeEvent is what a table needs of an event.
type ChangeEvent struct {
	Op []byte
	// After is the row, encoded as the event is, or nil.
	After []byte
	// Document is the row if that is a string, as MongoDB's Extended JSON is. Collection is
	// source.collection, which only MongoDB's events have.
	Document, Collection []byte
	// File and Pos are the event's place in the binlog of MySQL or MariaDB.
	File []byte
	Pos  int64
	// LSN is source.lsn, and Millis is source.ts_ms. Each is 0 if the event lacks it.
	LSN, Millis int64
	// DB, Schema and Table name the source table. They are valid until the next event is read.
	DB, Schema, Table []byte
	// Snapshot is source.snapshot, and is valid as long.
	Snapshot []byte
}

// sourceField returns where a field of the event's source is kept. At most one result is not nil.
func (e *ChangeEvent) sourceField(name string) (number *int64, text *[]byte) {
	switch name {
	case "lsn":
		return &e.LSN, nil
	case "ts_ms":
		return &e.Millis, nil
	case "pos":
		return &e.Pos, nil
	case "file":
		return nil, &e.File
	case "collection":
		return nil, &e.Collection
	case "snapshot":
		return nil, &e.Snapshot
	case "db":
		return nil, &e.DB
	case "schema":
		return nil, &e.Schema
	case "table":
		return nil, &e.Table
	}
	return nil, nil
}

// ChangeEvents reads events. The zero value is ready for use.
type ChangeEvents struct {
	json            jsonWalk
	avro            avroWalk
	texts, document []byte // of the last event in JSON, without escapes
}

// JSON reads an event in JSON. reason is empty if it is one.
func (e *ChangeEvents) JSON(value []byte) (event ChangeEvent, reason string) {
	p := &e.json
	e.texts = e.texts[:0]
	if p.begin(value); p.Peek() != '{' {
		return event, "it is no JSON object"
	}
	ok := p.Each(func(name []byte, _ int) bool {
		field, from := string(name), p.At
		if field == "source" && p.Peek() == '{' {
			return p.Each(func(name []byte, _ int) (ok bool) {
				switch number, text := event.sourceField(string(name)); {
				case number != nil && p.Peek()-'0' <= 9:
					*number, ok = p.integer()
				case text != nil && p.Peek() == '"':
					start := len(e.texts)
					if e.texts, ok = p.AppendText(e.texts); ok {
						*text = e.texts[start:]
					}
				default:
					ok = p.Skip(0)
				}
				return ok
			})
		}
		if field == RowField && p.Peek() == '"' {
			// The mode cannot tell if text was replaced here, so this reader is strict.
			r := serde.Reader{Data: value, At: from}
			var ok bool
			e.document, ok = r.AppendText(e.document[:0])
			event.Document, p.At = e.document, r.At
			return ok
		}
		ok := p.Skip(0)
		if ok && field == RowField && value[from] == '{' {
			event.After = value[from:p.At]
		} else if ok && field == "op" && value[from] == '"' {
			event.Op = value[from+1 : p.At-1]
		}
		return ok
	})
	if !ok || !p.JSONEnd() {
		return event, "it is not valid JSON"
	}
	return event, ""
}

// AvroEvent is the schema of events in Avro.
type AvroEvent struct{ root *planStep }

// NewAvroEvent returns an error unless c is the Avro schema of events.
func NewAvroEvent(c *Compiled) (*AvroEvent, error) {
	isDocument := func(f Field) bool { return f.Name == RowField && f.Type.Kind == String }
	if _, err := c.Field(RowField); err != nil && (c.root.wire != wireRecord || !slices.ContainsFunc(c.Type.Fields, isDocument)) {
		return nil, err
	}
	root, err := plan(c.root, nil, "") // without columns, its steps only skip values
	return &AvroEvent{root}, err
}

// Avro reads an event in Avro. reason is empty if it is one.
func (e *ChangeEvents) Avro(schema *AvroEvent, value []byte) (event ChangeEvent, reason string) {
	w := &e.avro
	w.begin(value)
	ok := w.eachField(schema.root, func(name string, s *planStep) (ok bool) {
		from := w.At
		switch {
		case name == "op" && s.wire == wireBytes:
			event.Op, ok = w.AvroBytes()
		case name == RowField && s.wire == wireBytes:
			event.Document, ok = w.AvroBytes()
		case name == "source" && s.wire == wireRecord:
			ok = w.eachField(s, func(name string, s *planStep) (ok bool) {
				switch number, text := event.sourceField(name); {
				case number != nil && s.wire == wireLong:
					*number, ok = w.AvroLong()
				case text != nil && s.wire == wireBytes:
					*text, ok = w.AvroBytes()
				default:
					ok = w.value(s, 0)
				}
				return ok
			})
		default:
			if ok = w.value(s, 0); name == RowField && s.wire == wireRecord {
				event.After = value[from:w.At]
			}
		}
		return ok
	})
	if !ok || w.At < len(value) {
		return event, "it was not written with its schema"
	}
	return event, ""
}

// eachField calls read for each field of a record, which must move the cursor past the value. For a
// union it passes the type that the value has.
func (w *avroWalk) eachField(record *planStep, read func(name string, s *planStep) bool) bool {
	for i, s := range record.parts {
		if s.wire == wireUnion {
			n, ok := w.AvroBranch(len(s.parts))
			if !ok {
				return false
			}
			s = s.parts[n]
		}
		if !read(record.names[i], s) {
			return false
		}
	}
	return true
}

// Field returns the schema of a field that is a struct, for values that have this field alone. c is
// from a schema in Avro or JSON.
func (c *Compiled) Field(name string) (*Compiled, error) {
	missing := fmt.Errorf("it has no field %s that is a record", name)
	if c.root == nil {
		i := slices.IndexFunc(c.Type.Fields, func(f Field) bool { return f.Name == name })
		if i < 0 || c.Type.Fields[i].Type.Kind != Struct {
			return nil, missing
		}
		return &Compiled{Type: c.Type.Fields[i].Type, Parts: c.Parts}, nil
	}
	i := slices.Index(c.root.names, name)
	if i < 0 || c.root.wire != wireRecord {
		return nil, missing
	}
	// Only null may be the other type of a union.
	l := c.root.parts[i]
	if l.wire == wireUnion && l.names == nil {
		l = l.parts[slices.IndexFunc(l.parts, func(p *layout) bool { return p.wire != wireNull })]
	}
	if l.wire != wireRecord {
		return nil, missing
	}
	return l.compiled(c.Parts)
}

// ConnectField returns the schema of a field, from the schema of one of Connect's envelopes.
func ConnectField(schema []byte, name string) ([]byte, error) {
	// The parser builds a tree, which can take a hundred times the size of the text.
	if len(schema) > textBytesMax {
		return nil, fmt.Errorf("its schema has %d bytes, the limit is %d", len(schema), textBytesMax)
	}
	root, err := fastjson.ParseBytes(schema)
	if err != nil {
		return nil, err
	}
	for _, field := range root.GetArray("fields") {
		if string(field.GetStringBytes("field")) == name && string(field.GetStringBytes("type")) == "struct" {
			return field.MarshalTo(nil), nil
		}
	}
	return nil, errors.New("its schema has no field " + name + " that is a struct")
}
