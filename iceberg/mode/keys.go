package mode

import (
	"cmp"
	"context"
	"errors"

	"tidewater/iceberg/columns"
	"tidewater/internal/record"
)

// keyedRows adds rows in mode auto that also have the fields of their keys. A key that does not fit
// leaves those columns null.
type keyedRows struct {
	to           *columns.Builder
	values, keys *autoRows
	key          record.Record // has the current key as its value
}

func (r *keyedRows) keyOf(rec *record.Record) *record.Record {
	r.key.Value, r.key.Headers = rec.Key, rec.Headers
	return &r.key
}

// Append implements Rows.
func (r *keyedRows) Append(ctx context.Context, partition int32, rec *record.Record) (reason string, ok bool, err error) {
	r.to.Mark()
	switch reason, ok, err = r.values.Append(ctx, partition, rec); {
	case errors.Is(err, ErrColumns):
		// The key may need columns, too, and one commit should add all. It needs a row to find out.
		r.to.AppendTombstone(partition, rec)
	case !ok:
		return reason, false, err
	}
	_, _, errKey := r.keys.Append(ctx, partition, r.keyOf(rec))
	if err = cmp.Or(errKey, err); err != nil {
		r.to.Undo()
	}
	return "", err == nil, err
}

// Wanted implements Rows.
func (r *keyedRows) Wanted() []*columns.Type { return append(r.keys.Wanted(), r.values.Wanted()...) }

// Lookahead implements Rows.
func (r *keyedRows) Lookahead() func(*record.Record) {
	value, key := r.values.Lookahead(), r.keys.Lookahead()
	return func(rec *record.Record) {
		value(rec)
		key(r.keyOf(rec))
	}
}

// HasColumn implements Rows.
func (*keyedRows) HasColumn(name string) bool { return name != columns.ColumnValue }
