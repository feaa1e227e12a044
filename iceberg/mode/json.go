package mode

import (
	"context"
	"fmt"
	"slices"

	"tidewater/iceberg/columns"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// JSON is mode json: values are JSON objects, and the topic's settings have their JSON Schema.
type JSON struct {
	Value *columns.Type // the compiled JSON Schema, a Struct
}

func newJSON(s *topicconfig.Iceberg, _ Schemas) (Mode, error) {
	value, err := compileSettings(s)
	return JSON{Value: value}, err
}

// compileSettings compiles the JSON Schema of a topic's settings.
func compileSettings(s *topicconfig.Iceberg) (*columns.Type, error) {
	value, err := columns.Compile(s.JSONSchema)
	if err != nil {
		return nil, fmt.Errorf("tidewater.iceberg.json.schema: %w", err)
	}
	value.Substitute(substitutes(s))
	return value, nil
}

// Columns implements Mode.
func (m JSON) Columns() *columns.Type { return m.Value }

// ColumnsFromValues implements Mode.
func (JSON) ColumnsFromValues() bool { return false }

// FitsAll implements Mode.
func (JSON) FitsAll() bool { return false }

func (m JSON) bind(to *columns.Builder, table Table) Rows {
	return &overflowRows{Rows: jsonRows{to: to, value: m.Value, table: table}, to: to, table: table}
}

type jsonRows struct {
	fixedColumns
	to    *columns.Builder
	value *columns.Type
	table Table
}

// Append implements Rows.
func (r jsonRows) Append(_ context.Context, partition int32, rec *record.Record) (reason string, ok bool, err error) {
	reason, ok = r.to.AppendJSON(partition, rec)
	return reason, ok, nil
}

// HasColumn implements Rows.
func (r jsonRows) HasColumn(name string) bool {
	return slices.Contains(columns.ColumnsOf(r.table.Schema, r.value), name)
}
