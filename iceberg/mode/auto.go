package mode

import (
	"context"

	"tidewater/iceberg/columns"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/schema/serde"
)

// Auto is mode auto: each value decides how it is read.
//
//	a header or the first bytes name a schema   the registry has the schema, as in SchemaID
//	{"schema": …, "payload": …}                 the value has its schema, from Kafka Connect
//	any other JSON object                       its fields become columns (columns.Inferred)
type Auto struct {
	// Schemas is nil if the topic may not use the registry.
	Schemas Schemas
	// Fixed has the fields of plain JSON whose types the topic's settings name. It is a Struct, and has
	// Overflow set.
	Fixed *columns.Type
	// Keys reads keys in the same way, into columns.ColumnKeyFields.
	Keys bool
}

func newAuto(s *topicconfig.Iceberg, registry Schemas) (Mode, error) {
	m := Auto{Fixed: &columns.Type{Kind: columns.Struct}, Keys: s.KeyFields}
	if s.JSONSchema != "" {
		var err error
		if m.Fixed, err = compileSettings(s); err != nil {
			return nil, err
		}
	}
	m.Fixed.Overflow, m.Fixed.Substitutes = true, substitutes(s)
	if s.UsesRegistry() {
		m.Schemas = registry
	}
	return m, nil
}

// Columns implements Mode.
func (m Auto) Columns() *columns.Type { return m.Fixed }

// ColumnsFromValues implements Mode.
func (Auto) ColumnsFromValues() bool { return true }

// FitsAll implements Mode.
func (Auto) FitsAll() bool { return false }

func (m Auto) bind(to *columns.Builder, table Table) Rows {
	values := m.newRows(to, table, serde.ValueHeader)
	if !m.Keys {
		return values
	}
	return &keyedRows{to: to, values: values, keys: m.newRows(to.Keys(), table, serde.KeyHeader)}
}

func (m Auto) newRows(to *columns.Builder, table Table, header string) *autoRows {
	return &autoRows{header: header, named: newSchemaIDRows(m.Schemas, to, table), plain: to.Infer(table.Settled), table: table}
}

type autoRows struct {
	header    string // may name the schema
	named     *schemaIDRows
	envelopes serde.Envelopes
	plain     *columns.Inferred
	table     Table
	// reported and checked are plain.Changes at the last call of Wanted and of canGrow. grows is the
	// answer of the latter.
	reported, checked int
	grows             bool
}

// encoded returns a record's value with the header that may name its schema. In the rows of keys,
// rec.Value is the key.
func (r *autoRows) encoded(rec *record.Record) serde.Encoded {
	return serde.Encoded{Data: rec.Value, Header: serde.LastHeader(rec, r.header)}
}

// Append implements Rows.
func (r *autoRows) Append(ctx context.Context, partition int32, rec *record.Record) (reason string, ok bool, err error) {
	if value := r.encoded(rec); value.HasSchema() {
		return r.named.appendNamed(ctx, partition, rec, value, r.header)
	}
	if schema, payload, ok := r.envelopes.Split(rec.Value); ok {
		return r.named.appendEnvelope(ctx, partition, rec, schema, payload)
	}
	reason, ok, lacks := r.plain.Append(partition, rec)
	switch {
	case !lacks:
		return reason, ok, nil
	case r.canGrow():
		return "", false, ErrColumns
	}
	reason, ok = r.plain.AppendAsIs(partition, rec)
	return reason, ok, nil
}

// canGrow reports whether the wanted columns change the table. Users can give a table any columns.
// If those hid a wanted one, each round would end at the same record.
func (r *autoRows) canGrow() bool {
	if changes := r.plain.Changes(); changes != r.checked {
		_, changed, err := columns.Evolve(r.table.Schema, columns.HighestFieldID(r.table.Schema), r.plain.Wanted(), r.table.Partitions)
		r.checked, r.grows = changes, changed && err == nil
	}
	return r.grows
}

// Lookahead implements Rows.
func (r *autoRows) Lookahead() func(*record.Record) {
	return func(rec *record.Record) {
		if r.encoded(rec).HasSchema() {
			return
		}
		if schema, _, ok := r.envelopes.Split(rec.Value); ok {
			r.named.lookAtEnvelope(schema)
		} else {
			r.plain.Look(rec)
		}
	}
}

// Wanted implements Rows.
func (r *autoRows) Wanted() []*columns.Type {
	wanted := r.named.Wanted()
	if changes := r.plain.Changes(); changes != r.reported && r.canGrow() {
		r.reported, wanted = changes, append(wanted, r.plain.Wanted())
	}
	return wanted
}

// HasColumn implements Rows. Plain JSON can have a value for nearly any column.
func (r *autoRows) HasColumn(name string) bool {
	return name != columns.ColumnValue && name != columns.ColumnKeyFields
}
