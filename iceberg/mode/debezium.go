package mode

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math"
	"strconv"

	"github.com/cespare/xxhash/v2"

	"tidewater/iceberg/columns"
	"tidewater/internal/guard"
	"tidewater/internal/phrase"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/schema/avro"
	"tidewater/schema/language"
	"tidewater/schema/serde"
)

// Debezium is tidewater.iceberg.upsert=debezium: each value is an event (columns.ChangeEvent).
//
//	op        with a key   without one
//	c, r      Put          Append
//	u         Put          Refuse
//	d         Remove       Refuse
//	t         Truncate     Truncate
//
// The mode gets a record whose value is the event's row alone, in the event's encoding. For a
// document of MongoDB, it is plain JSON.
type Debezium struct {
	// Schemas is nil if the topic may not use the registry.
	Schemas Schemas
	// Envelopes says that the mode reads Connect's JSON with its schema. Otherwise it gets plain JSON.
	Envelopes bool
}

const (
	// PositionHeader is the last header of each row whose event has a position. It has that number
	// as text, so that a later truncate can tell which rows are older.
	PositionHeader = "__debezium.source.lsn"
	// SourceHeader comes before it, if the event has a source.table. It has the table's full name, so
	// that a truncate can tell which rows are of its table.
	SourceHeader = "__debezium.source.table"
	// These are on the insert and on the delete of a row whose primary key has changed.
	oldKeyHeader, newKeyHeader = "__debezium.oldkey", "__debezium.newkey"
)

// SourceID is a hash of the value of SourceHeader. It is 0 if the source table is not known.
type SourceID uint64

// SourceOf returns the id for a value of SourceHeader, which may be empty.
func SourceOf(name []byte) SourceID {
	if len(name) == 0 {
		return 0
	}
	return SourceID(xxhash.Sum64(name))
}

// appendSource appends the value of an event's SourceHeader.
func appendSource(dst []byte, e *columns.ChangeEvent) []byte {
	for _, outer := range [][]byte{e.DB, e.Schema} {
		if len(outer) > 0 && len(e.Table) > 0 {
			dst = append(append(dst, outer...), '.')
		}
	}
	return append(dst, e.Table...)
}

// positionOf returns source.lsn, or a number for the event's place in a binlog, or 0.
func positionOf(e *columns.ChangeEvent) (position int64, traits Traits) {
	if string(e.Op) == "r" {
		traits = FromSnapshot
		if len(e.Snapshot) > 0 && string(e.Snapshot) != "incremental" && string(e.Snapshot) != "false" {
			traits |= FullSnapshot
		}
	}
	if len(e.Collection) > 0 {
		traits |= FromCollection
	}
	if e.LSN > 0 || e.Pos <= 0 {
		return max(e.LSN, 0), traits
	}
	// A file has a name like mysql-bin.000003. Its number has 31 bits, and a position in it 32.
	file, err := strconv.ParseUint(string(e.File[bytes.LastIndexByte(e.File, '.')+1:]), 10, 31)
	if err != nil {
		return 0, traits
	}
	position = int64(file)<<32 | min(e.Pos, math.MaxUint32)
	if traits&FromSnapshot != 0 {
		position-- // a snapshot has the place of the next change, which may be a truncate
	}
	return position, traits | FromBinlog
}

// Name implements Upsert.
func (Debezium) Name() string { return string(topicconfig.UpsertDebezium) }

// RowField implements Upsert.
func (Debezium) RowField() string { return columns.RowField }

func (d Debezium) changes() func(context.Context, *record.Record) (Change, error) {
	return (&eventReader{Debezium: d, keyOf: d.Keys(), named: map[serde.Ref]eventSchema{}}).change
}

// eventReader reads the events of one round.
type eventReader struct {
	Debezium
	keyOf     func([]byte) []byte
	events    columns.ChangeEvents
	envelopes serde.Envelopes
	named     map[serde.Ref]eventSchema
	layouts   layoutReader
	columns   rowColumns // of the last event
	plain     plainColumns
	parts     int // of named, up to schemaPartsMax
	// envelope is the schema of the last envelope, and rowStart what the envelope of its row begins
	// with.
	envelope, rowStart []byte
	envelopeColumns    rowColumns
	// row is the last Change.Row. It owns its value, its headers, position and source.
	row              record.Record
	position, source []byte
}

// eventSchema is a schema of the registry.
type eventSchema struct {
	registered bool
	avro       *columns.AvroEvent // nil for JSON
	fields     []KeyField         // if keys have the schema; nil for JSON
	root       *avro.Type         // nil for JSON
	columns    rowColumns
	refused    string // why it is no schema of events
}

func refuse(format string, args ...any) (Change, error) {
	return Change{Effect: Refuse, Reason: phrase.Shorten(fmt.Sprintf(format, args...), reasonBytesMax)}, nil
}

func (r *eventReader) change(ctx context.Context, rec *record.Record) (Change, error) {
	switch {
	// Keys cannot tell such a key from one that begins with the id.
	case serde.Key(rec).Header != nil || serde.Value(rec).Header != nil:
		return refuse("a header names the schema, which upsert=debezium does not read: let the serializer put the id before the data")
	case rec.Value == nil && rec.Key == nil:
		return refuse("the tombstone has no key")
	}
	// Keys leaves out what looks like the id of a schema. Other binary keys would lose their start,
	// and different ones would count as the same.
	var key eventSchema
	if name, _, named := serde.CutRef(rec.Key); named {
		var err error
		if key, err = r.schema(ctx, name); err != nil {
			return Change{}, err
		} else if !key.registered && rec.Value == nil {
			return Change{Effect: Remove}, nil
		} else if !key.registered {
			return refuse("the key begins like the id of a schema, but schema %s is not known: use a converter for JSON or Avro for keys", name)
		}
	}
	if rec.Value == nil {
		return Change{Effect: Remove, Layout: r.layoutOf(rec.Key, &key)}, nil
	}
	event, reason, err := r.read(ctx, rec.Value)
	if err != nil {
		return Change{}, err
	} else if reason != "" {
		return refuse("the value is no event of Debezium: %s", reason)
	}
	r.source = appendSource(r.source[:0], &event)
	c := Change{Effect: Put, Source: SourceOf(r.source), SourceMillis: event.Millis}
	c.Position, c.Traits = positionOf(&event)
	c.Traits |= headerTraits(rec)
	if r.columns.shape == nil {
		r.columns = r.plain.of(event.After)
	}
	if c.Source != 0 && event.After != nil {
		c.Shape = r.columns.shape
	}
	if rec.Key != nil {
		c.Layout = r.layoutOf(rec.Key, &key)
		c.Layout.addEvent(r.source, r.columns.names)
	}
	switch op := string(event.Op); {
	case op == "t":
		c.Effect = Truncate
		return c, nil
	case op != "c" && op != "r" && op != "u" && op != "d":
		return refuse("the value is no event of Debezium: its op is %q", op)
	case rec.Key == nil && (op == "u" || op == "d"):
		return refuse("an event with op=%s needs a key: give the source table a primary key, or set message.key.columns", op)
	case op == "d":
		c.Effect = Remove
		return c, nil
	case op == "u" && len(event.Document) > 0 && changesKey(r.keyOf(rec.Key), event.Document):
		return refuse("a replace has changed the type of a number in _id, so the document has a new key: update the document to give it a row again")
	case len(event.Document) > 0:
		return r.documentChange(rec, event.Document, c)
	case op == "u" && event.After == nil && len(event.Collection) > 0:
		c.Effect, c.Traits = Remove, NoDocument
		return c, nil
	case event.After == nil:
		return refuse("the event has op=%s, and no row in %s", op, columns.RowField)
	case rec.Key == nil:
		c.Effect = Append
	case hasPlaceholder(event.After):
		c.Carries = true
	}
	c.Row = r.rowRecord(rec, c.Position)
	return c, nil
}

// layoutOf returns the layout of a key, and notes its fractions.
func (r *eventReader) layoutOf(key []byte, s *eventSchema) *KeyLayout {
	l := r.layouts.layoutOf(key, s.fields)
	r.layouts.noteFractions(l, key, s.root)
	return l
}

// headerTraits returns the traits that the headers of an event show.
func headerTraits(rec *record.Record) Traits {
	if serde.LastHeader(rec, oldKeyHeader) != nil || serde.LastHeader(rec, newKeyHeader) != nil {
		return ChangesKey
	}
	return 0
}

// documentKey has the field of a document that is its key. The event's key calls it id.
var documentKey = &KeyLayout{Fields: []KeyField{{Name: "_id"}}}

// documentChange completes the change of an event that has a document of MongoDB.
func (r *eventReader) documentChange(rec *record.Record, document []byte, c Change) (Change, error) {
	in := serde.Reader{Data: document}
	var ok bool
	if r.row.Value, ok = in.AppendPlain(r.row.Value[:0], 0); !ok || !in.JSONEnd() || r.row.Value[0] != '{' {
		return refuse("the string in %s is no document of MongoDB: %s", columns.RowField, cmp.Or(in.Reason(), "it is no object"))
	}
	if rec.Key == nil {
		c.Effect = Append
	}
	c.Row, c.rowKey = r.rowRecord(rec, c.Position), documentKey
	return c, nil
}

// rowRecord returns the record that the mode gets for the last event.
func (r *eventReader) rowRecord(rec *record.Record, position int64) *record.Record {
	r.row = record.Record{Offset: rec.Offset, Timestamp: rec.Timestamp, Key: rec.Key, Value: r.row.Value, Headers: append(r.row.Headers[:0], rec.Headers...)}
	if len(r.source) > 0 {
		r.row.Headers = append(r.row.Headers, record.Header{Key: SourceHeader, Value: r.source})
	}
	if position > 0 {
		r.position = strconv.AppendInt(r.position[:0], position, 10)
		r.row.Headers = append(r.row.Headers, record.Header{Key: PositionHeader, Value: r.position})
	}
	return &r.row
}

// read reads an event, and sets r.row.Value to the value that the mode gets for its row.
func (r *eventReader) read(ctx context.Context, value []byte) (event columns.ChangeEvent, reason string, _ error) {
	var start, end []byte // around the row
	r.columns = rowColumns{}
	if name, rest, ok := serde.CutRef(value); ok {
		s, err := r.schema(ctx, name)
		switch start, r.columns = value[:len(value)-len(rest)], s.columns; {
		case err != nil || s.refused != "":
			return event, fmt.Sprintf("schema %s: %s", name, s.refused), err
		case s.avro != nil:
			event, reason = r.events.Avro(s.avro, rest)
		default:
			event, reason = r.events.JSON(rest)
		}
	} else if schema, payload, ok := r.envelopes.Split(value); !ok {
		event, reason = r.events.JSON(value)
	} else if event, reason = r.events.JSON(payload); event.After != nil {
		if !bytes.Equal(schema, r.envelope) {
			row, err := columns.ConnectField(schema, columns.RowField)
			if err != nil && r.Envelopes {
				return event, err.Error(), nil
			}
			r.envelope, r.rowStart = bytes.Clone(schema), fmt.Appendf(nil, `{"schema":%s,"payload":`, row)
			r.envelopeColumns = filledInConnect(row).declaredColumns(columns.CompileConnect(string(row)))
		}
		if r.columns = r.envelopeColumns; r.Envelopes {
			start, end = r.rowStart, []byte("}")
		}
	}
	r.row.Value = append(append(append(r.row.Value[:0], start...), event.After...), end...)
	return event, reason, nil
}

func (r *eventReader) schema(ctx context.Context, name serde.Ref) (s eventSchema, _ error) {
	if known, ok := r.named[name]; ok {
		return known, nil
	}
	if r.Schemas == nil {
		return eventSchema{refused: "the topic's table does not use the schema registry"}, nil
	}
	written, refused, err := r.Schemas.lookUp(ctx, name)
	parts := 1
	switch s.registered, s.refused = written != nil, refused; {
	case err != nil:
		return s, err
	case refused != "":
	case written.Language == language.Avro:
		err = guard.Call(func() error {
			root, err := written.Avro()
			if err != nil {
				return err
			}
			s.fields = avroKeyFields(root)
			compiled, err := columns.CompileAvro(root)
			if err == nil {
				parts += compiled.Parts + written.Bytes()/textBytesPerPart
				s.root, s.columns = root, filledInAvro(root).declaredColumns(compiled.Field(columns.RowField))
				s.avro, err = columns.NewAvroEvent(compiled)
			}
			return err
		})
		if err != nil {
			s.refused = err.Error()
		}
	case written.Language != language.JSON:
		s.refused = fmt.Sprintf("its language is %s, and events must be in Avro or JSON", written.Language)
	default:
		if compiled, err := columns.CompileJSON(written.Text); err == nil {
			filled := filledColumns(columns.RowDefaults(written.Text))
			s.columns, parts = filled.declaredColumns(compiled.Field(columns.RowField)), parts+compiled.Parts
		}
	}
	if r.parts += parts; r.parts > schemaPartsMax {
		clear(r.named)
		r.parts = parts
	}
	r.named[name] = s
	return s, nil
}
