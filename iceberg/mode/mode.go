package mode

import (
	"context"
	"errors"
	"fmt"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// Mode is how the records of a topic become rows of its table. It does not change; other settings
// make another Mode.
type Mode interface {
	// Columns returns a Struct of the columns that the topic's settings require, in addition to those
	// that every table has. The table is created with them, and gets those that it lacks when the
	// settings change.
	Columns() *columns.Type
	// ColumnsFromValues reports whether values can require columns for further fields (Rows.Wanted).
	ColumnsFromValues() bool
	// FitsAll reports whether every record within the limits of NewRows gets a row.
	FitsAll() bool
	// bind is NewRows without the limit.
	bind(to *columns.Builder, table Table) Rows
}

// Rows adds records to the rows of one table.
type Rows interface {
	// Append adds a row. If the value does not fit, it adds nothing and says why in reason. The
	// error is ErrColumns, or the schema registry's.
	Append(ctx context.Context, partition int32, rec *record.Record) (reason string, ok bool, err error)
	// Wanted returns the types for which Append returned ErrColumns since the last call.
	Wanted() []*columns.Type
	// Lookahead returns a function that adds the columns of a record to those that Wanted returns, and
	// adds no row. It returns nil if records that follow ErrColumns seldom bring further columns.
	Lookahead() func(*record.Record)
	// HasColumn reports whether the values appended so far can have a value in the column of that
	// name.
	HasColumn(name string) bool
}

// Table is what Rows needs to know of a table.
type Table struct {
	Schema *ice.Schema
	// Partitions names the fields of all partition specs that the table has or had: new columns have
	// other names.
	Partitions []string
	// Settled: the table gets no more columns for its values.
	Settled bool
	// OneRound: the caller can continue with new Rows. Append then also returns ErrColumns when the
	// values have had very many schemas.
	OneRound bool
	// RowField, if not empty, says that a value which names a schema has only this field of it.
	RowField string
}

// ErrColumns: the table must get columns, or wider ones, before it can have a value.
var ErrColumns = errors.New("the table lacks columns of a value's schema")

// modes makes a Mode from the topic's settings, for each mode in topicconfig.
var modes = map[topicconfig.Mode]func(s *topicconfig.Iceberg, registry Schemas) (Mode, error){
	topicconfig.ModeKeyValue: func(*topicconfig.Iceberg, Schemas) (Mode, error) { return KeyValue{}, nil },
	topicconfig.ModeAuto:     newAuto,
	topicconfig.ModeJSON:     newJSON,
	topicconfig.ModeSchemaID: func(s *topicconfig.Iceberg, registry Schemas) (Mode, error) {
		return SchemaID{Schemas: registry, Substitutes: substitutes(s)}, nil
	},
}

// New returns the mode of a topic that has a table. Modes whose values name their schema ask
// registry for it.
func New(s *topicconfig.Iceberg, registry Schemas) (Mode, error) {
	of, ok := modes[s.Mode]
	if !ok {
		return nil, fmt.Errorf("tidewater.iceberg.mode: there is no table mode %q", s.Mode)
	}
	return of(s, registry)
}

// substitutes returns the columns that a topic has chosen instead of some of Iceberg's types.
func substitutes(s *topicconfig.Iceberg) columns.Substitutes {
	chosen := columns.Substitutes{UUIDs: s.UUIDAsString, Fixed: s.FixedAsBinary}
	switch s.TimeType {
	case topicconfig.TimeAsString:
		chosen.Times = columns.String
	case topicconfig.TimeAsLong:
		chosen.Times = columns.Long
	}
	return chosen
}

// fixedColumns is embedded in the Rows of modes whose values do not bring columns.
type fixedColumns struct{}

// Wanted implements Rows.
func (fixedColumns) Wanted() []*columns.Type { return nil }

// Lookahead implements Rows.
func (fixedColumns) Lookahead() func(*record.Record) { return nil }
