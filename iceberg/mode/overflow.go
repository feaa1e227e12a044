package mode

import (
	"context"

	"tidewater/iceberg/columns"
	"tidewater/internal/record"
)

// overflowRows gives a table columns.ColumnOverflow with the first field that does not fit its
// column. Most tables with a schema never need it.
type overflowRows struct {
	Rows
	to    *columns.Builder
	table Table
	// wanted means that Append has asked for the column, and impossible that the table cannot get it.
	wanted, impossible bool
	reported           bool // by Wanted
}

// Append implements Rows.
func (r *overflowRows) Append(ctx context.Context, partition int32, rec *record.Record) (reason string, ok bool, err error) {
	if reason, ok, err = r.Rows.Append(ctx, partition, rec); ok || !r.to.TakeNeedsOverflow() {
		return reason, ok, err
	}
	// The table may be full, or a user may have given the name to a column of another type. Then the
	// record stays invalid, or else each round would end here.
	if !r.wanted && !r.impossible {
		_, changed, err := columns.Evolve(r.table.Schema, columns.HighestFieldID(r.table.Schema), columns.OverflowOnly(), r.table.Partitions)
		r.impossible = !changed || err != nil
	}
	if r.impossible {
		return reason, false, nil
	}
	r.wanted = true
	return "", false, ErrColumns
}

// Wanted implements Rows.
func (r *overflowRows) Wanted() []*columns.Type {
	wanted := r.Rows.Wanted()
	if r.wanted && !r.reported {
		r.reported, wanted = true, append(wanted, columns.OverflowOnly())
	}
	return wanted
}
