package mode

import (
	"context"

	"tidewater/iceberg/columns"
	"tidewater/internal/record"
)

// KeyValue is mode key_value: the value's bytes are one column.
type KeyValue struct{}

// Columns implements Mode.
func (KeyValue) Columns() *columns.Type { return columns.KeyValue() }

// ColumnsFromValues implements Mode.
func (KeyValue) ColumnsFromValues() bool { return false }

// FitsAll implements Mode.
func (KeyValue) FitsAll() bool { return true }

func (KeyValue) bind(to *columns.Builder, _ Table) Rows { return keyValueRows{to: to} }

type keyValueRows struct {
	fixedColumns
	to *columns.Builder
}

// Append implements Rows.
func (r keyValueRows) Append(_ context.Context, partition int32, rec *record.Record) (reason string, ok bool, err error) {
	r.to.AppendKeyValue(partition, rec)
	return "", true, nil
}

// HasColumn implements Rows.
func (r keyValueRows) HasColumn(name string) bool { return name == columns.ColumnValue }
