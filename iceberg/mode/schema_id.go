package mode

import (
	"context"
	"errors"
	"fmt"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/internal/guard"
	"tidewater/internal/phrase"
	"tidewater/internal/record"
	"tidewater/schema/avro"
	"tidewater/schema/language"
	"tidewater/schema/serde"
)

// Schemas returns the schema that is registered under a name. serde.ErrNoSchema makes dead letters
// of its values, so it must reflect all that was registered before the call. After any other error
// the round is tried again. A round asks once for most ids, since its records are older than
// itself.
type Schemas func(ctx context.Context, name serde.Ref) (*serde.Schema, error)

// lookUp returns a schema, or else the reason why its values are dead letters.
func (schemas Schemas) lookUp(ctx context.Context, name serde.Ref) (s *serde.Schema, refused string, err error) {
	switch s, err = schemas(ctx, name); {
	case errors.Is(err, serde.ErrNoSchema):
		return nil, err.Error(), nil
	case err != nil:
		return nil, "", fmt.Errorf("ask the schema registry for schema %s: %w", name, err)
	case s.TooLarge != nil:
		return s, s.TooLarge.Error(), nil
	}
	return s, "", nil
}

// schemaPartsMax bounds the parts of the schemas that are held at a time, some hundred bytes each.
const schemaPartsMax = 200_000

// SchemaID is mode value_schema_id_prefix: each value names a schema of the registry, and the
// table gets the columns of all these schemas.
type SchemaID struct {
	Schemas Schemas
	// Substitutes apply to the types of all schemas.
	Substitutes columns.Substitutes
}

// Columns implements Mode. There are none: the schemas of the values bring them.
func (m SchemaID) Columns() *columns.Type {
	return &columns.Type{Kind: columns.Struct, Substitutes: m.Substitutes}
}

// ColumnsFromValues implements Mode.
func (SchemaID) ColumnsFromValues() bool { return true }

// FitsAll implements Mode.
func (SchemaID) FitsAll() bool { return false }

func (m SchemaID) bind(to *columns.Builder, table Table) Rows {
	return &overflowRows{Rows: newSchemaIDRows(m.Schemas, to, table), to: to, table: table}
}

func newSchemaIDRows(schemas Schemas, to *columns.Builder, table Table) *schemaIDRows {
	return &schemaIDRows{schemas: schemas, rows: to, table: table, partsMax: schemaPartsMax,
		known: map[serde.Ref]*roundSchema{}, envelopes: map[string]*roundSchema{}, columns: map[string]bool{}}
}

// schemaIDRows adds values that name their schema to the rows of a table.
type schemaIDRows struct {
	schemas   Schemas
	rows      *columns.Builder
	table     Table
	known     map[serde.Ref]*roundSchema
	envelopes map[string]*roundSchema // by the text of Connect's schema
	// parts are those of known and envelopes, and partsMax is what they may be.
	parts, partsMax int
	// work is the sum of the parts of all schemas that were bound to the table.
	work int

	wanted []*columns.Type // types for which the table lacks columns
	// wantedParts are the parts of wanted. From partsMax on, further types wait for a later commit.
	wantedParts int
	wantedBytes int64 // the same for wantedBytesMax
	// columns are the names of the columns that values of the schemas seen may have.
	columns map[string]bool
}

// roundSchema is a schema that was asked for.
type roundSchema struct {
	*serde.Schema
	refused string // why no value of it fits
	// types are what values of it may be: the one of Avro under "", messages of Protocol Buffers
	// under the indexes that values name them by.
	types map[string]*typeBinding
}

// typeBinding is what is known of a type of values.
type typeBinding struct {
	plan    *columns.Plan // nil where the table cannot have its values
	refused string        // why never
	columns bool          // it can when it gets columns
}

// Wanted implements Rows.
func (r *schemaIDRows) Wanted() []*columns.Type {
	wanted := r.wanted
	r.wanted, r.wantedParts, r.wantedBytes = nil, 0, 0
	return wanted
}

// Lookahead implements Rows.
func (*schemaIDRows) Lookahead() func(*record.Record) { return nil }

// HasColumn implements Rows.
func (r *schemaIDRows) HasColumn(name string) bool { return r.columns[name] }

// Append implements Rows.
func (r *schemaIDRows) Append(ctx context.Context, partition int32, rec *record.Record) (reason string, ok bool, err error) {
	if rec.Value == nil {
		r.rows.AppendTombstone(partition, rec)
		return "", true, nil
	}
	return r.appendNamed(ctx, partition, rec, serde.Value(rec), serde.ValueHeader)
}

// appendNamed adds a row of a value whose schema is in the registry. header is the name of
// value.Header.
func (r *schemaIDRows) appendNamed(ctx context.Context, partition int32, rec *record.Record,
	value serde.Encoded, header string) (reason string, ok bool, err error) {
	name, named := value.Ref()
	switch {
	case !named && value.Header != nil:
		return "the header " + header + " does not name a schema", false, nil
	case !named:
		return "the value does not begin with the id of its schema (a zero byte and four more): " +
			"it was not written by a serializer of a schema registry", false, nil
	case r.schemas == nil:
		return fmt.Sprintf("the value names schema %s, but the topic may not use the schema registry: "+
			"a user who may read the topic _schemas must set tidewater.iceberg.mode=auto", name), false, nil
	}
	k := r.known[name]
	if k == nil {
		if k, err = r.ask(ctx, name); err != nil {
			return "", false, err
		}
	}
	if reason = k.refused; reason == "" {
		if message, payload, invalid := value.Payload(k.Language); invalid != nil {
			reason = invalid.Error()
		} else {
			reason, ok, err = r.add(ctx, partition, rec, k, message, payload)
		}
	}
	if reason != "" {
		reason = fmt.Sprintf("schema %s: %s", name, phrase.Shorten(reason, reasonBytesMax))
	}
	return reason, ok, err
}

// languageConnect is the language of the schema of an envelope. No registry has it.
const languageConnect = "CONNECT"

// appendEnvelope adds a row of a value that has its schema with it (serde.Envelopes).
func (r *schemaIDRows) appendEnvelope(ctx context.Context, partition int32, rec *record.Record,
	schema, payload []byte,
) (reason string, ok bool, err error) {
	if len(schema) > serde.SchemaBytesMax {
		return fmt.Sprintf("its schema has %d bytes, the limit is %d", len(schema), serde.SchemaBytesMax), false, nil
	}
	if reason, ok, err = r.add(ctx, partition, rec, r.envelope(schema), nil, payload); reason != "" {
		reason = "payload: " + phrase.Shorten(reason, reasonBytesMax)
	}
	return reason, ok, err
}

func (r *schemaIDRows) envelope(schema []byte) *roundSchema {
	k := r.envelopes[string(schema)]
	if k == nil {
		k = &roundSchema{Schema: &serde.Schema{Language: languageConnect, Text: string(schema)}, types: map[string]*typeBinding{}}
		r.hold(1 + k.Bytes()/textBytesPerPart)
		r.envelopes[k.Text] = k
	}
	return k
}

// roundWorkMax ends a round that has bound many schemas to the table, which is about a second of
// work. It may do as much again to find columns.
const roundWorkMax = 100_000

// wantedMax limits the schemas whose columns one commit adds.
const wantedMax = 1000

// wantedBytesMax limits the memory of their types. The broker gets a copy of each repeated name.
const wantedBytesMax = 4 << 20

// lookAtEnvelope adds the columns of an envelope's schema to those that Wanted returns. Otherwise
// each new schema would take two commits, and any producer can make one for each record.
func (r *schemaIDRows) lookAtEnvelope(schema []byte) {
	if len(schema) > serde.SchemaBytesMax || r.work > 2*roundWorkMax || len(r.wanted) >= wantedMax {
		return
	}
	if k := r.envelope(schema); k.types[""] == nil {
		k.types[""] = r.judge(k, nil)
	}
}

// reasonBytesMax bounds a reason, which each dead letter has: a schema may have names of a
// megabyte.
const reasonBytesMax = 2000

// ask gets a schema from the registry, and keeps it for the round.
func (r *schemaIDRows) ask(ctx context.Context, name serde.Ref) (*roundSchema, error) {
	s, refused, err := r.schemas.lookUp(ctx, name)
	if err != nil {
		return nil, err
	}
	k := &roundSchema{Schema: s, refused: refused, types: map[string]*typeBinding{}}
	r.hold(1 + s.Bytes()/textBytesPerPart)
	r.known[name] = k
	return k, nil
}

// textBytesPerPart is how much text takes as much memory, once read, as a part.
const textBytesPerPart = 20

// hold makes room for parts of a schema.
func (r *schemaIDRows) hold(parts int) {
	if r.parts += parts; r.parts > r.partsMax {
		clear(r.known)
		clear(r.envelopes)
		r.parts = parts
	}
}

// add adds a row of a value of schema k.
func (r *schemaIDRows) add(ctx context.Context, partition int32, rec *record.Record, k *roundSchema,
	message serde.MessageIndexes, value []byte,
) (reason string, ok bool, err error) {
	j := k.types[string(message)]
	if j == nil {
		// This takes milliseconds in a wide table, and each record may have another schema.
		if r.table.OneRound && r.work > roundWorkMax {
			return "", false, ErrColumns
		}
		if err := ctx.Err(); err != nil {
			return "", false, err
		}
		j = r.judge(k, message)
		k.types[string(message)] = j
	}
	switch {
	case j.columns:
		return "", false, ErrColumns
	case j.plan == nil:
		return j.refused, false, nil
	}
	reason, ok = r.rows.AppendValue(partition, rec, j.plan, value)
	return reason, ok, nil
}

// judge sees whether the table can have values of a type.
func (r *schemaIDRows) judge(k *roundSchema, message serde.MessageIndexes) *typeBinding {
	j, parts := &typeBinding{}, 1
	if err := guard.Call(func() error {
		compiled, err := r.compile(k.Schema, message)
		if field := r.table.RowField; err == nil && field != "" && !r.rows.OfKeys() && k.Language != languageConnect {
			compiled, err = compiled.Field(field)
		}
		if err != nil {
			return err
		}
		parts, compiled.Type.OfKeys = compiled.Parts, r.rows.OfKeys()
		compiled.Type.Substitute(r.rows.Substitutes())
		return r.fit(j, compiled, k.Bytes())
	}); err != nil {
		j.refused = err.Error()
	}
	// A plan has a part for each column of the table, and a client may make the message's name long.
	parts += len(r.rows.Leaves()) + len(message)
	r.work += parts
	r.hold(parts)
	return j
}

// compile returns the columns for the values of a schema, or of one of its messages.
func (r *schemaIDRows) compile(s *serde.Schema, message serde.MessageIndexes) (*columns.Compiled, error) {
	switch s.Language {
	case languageConnect:
		return columns.CompileConnect(s.Text)
	case language.JSON:
		return columns.CompileJSON(s.Text)
	case language.Protobuf:
		t, err := s.Type(message)
		if err != nil {
			return nil, err
		}
		return columns.CompileProtobuf(t.Message)
	case language.Avro:
		root, err := s.Avro()
		if err != nil {
			return nil, err
		}
		compiled, err := columns.CompileAvro(root)
		if err != nil && r.rows.OfKeys() {
			// Many keys are one string or number. A record with one field has the same bytes.
			fields := []*avro.Field{{Name: "key", Type: root}}
			return columns.CompileAvro(&avro.Type{Kind: "record", Fields: fields, NonEmptyFields: fields})
		}
		return compiled, err
	}
	return nil, fmt.Errorf("its language is %s, which tables are not made of: use mode key_value for such values", s.Language)
}

// fit binds a schema to the table's columns, or notes that it needs others.
func (r *schemaIDRows) fit(j *typeBinding, a *columns.Compiled, textBytes int) (err error) {
	_, changed, err := columns.Evolve(r.table.Schema, columns.HighestFieldID(r.table.Schema), a.Type, r.table.Partitions)
	switch {
	case err != nil:
		return err
	case changed && r.table.Settled:
		return errors.New("the table lacks its columns, and has changed its own too often for more: give such values a topic of their own")
	case changed:
		j.columns = true
		// A replay continues after ErrColumns. The names and comments of a type can keep its text.
		if r.wantedParts < r.partsMax && len(r.wanted) < wantedMax && r.wantedBytes < wantedBytesMax {
			r.wantedBytes += a.Type.MemoryBytes()
			r.wanted, r.wantedParts = append(r.wanted, a.Type), r.wantedParts+a.Parts+textBytes/textBytesPerPart
		}
		return nil
	}
	for _, name := range columns.ColumnsOf(r.table.Schema, a.Type) {
		r.columns[name] = true
	}
	j.plan, err = r.rows.Plan(a)
	return err
}

// settledFields is how many fields all schemas that a table had may have: its metadata holds
// them for ever, and is read and written with each commit.
const settledFields = 100_000

// Settled reports whether a table that had these schemas may not get another for its values.
func Settled(schemas []*ice.Schema) bool {
	fields, weight := 0, int64(0)
	for _, sc := range schemas {
		fields += columns.HighestFieldID(sc)
		weight += columns.Weight(sc)
	}
	return fields > settledFields || weight > columns.HistoryWeightMax
}
