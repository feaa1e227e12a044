package mode

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"tidewater/iceberg/columns"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/schema/serde"
)

// Upsert says how the records of a topic replace the rows of their keys (tidewater.iceberg.upsert).
// It works with each Mode, which still decides the columns.
type Upsert interface {
	// Name returns the value of the topic property.
	Name() string
	// RowField returns Table.RowField for the rows of NewChanges.
	RowField() string
	// Keys returns a function for one caller. Its results for two keys, which are not nil, are equal
	// exactly if these name the same row. They depend on nothing else, because the keys of rows are
	// read again years later. A result is valid until the next call.
	Keys() func(key []byte) []byte
	// changes is NewChanges without the limit.
	changes() func(context.Context, *record.Record) (Change, error)
}

// NewUpsert returns the Upsert of a topic, or nil if each record adds a row.
func NewUpsert(s *topicconfig.Iceberg, registry Schemas) Upsert {
	switch s.Upsert {
	case topicconfig.UpsertKey:
		return ByKey{}
	case topicconfig.UpsertDebezium:
		d := Debezium{Envelopes: s.Mode == topicconfig.ModeAuto}
		if s.UsesRegistry() {
			d.Schemas = registry
		}
		return d
	}
	return nil
}

// Effect is what a record does to a table with one row per key.
type Effect uint8

// The effects.
const (
	// Put gives the key a new row.
	Put Effect = iota
	// Remove leaves the key without a row.
	Remove
	// Append adds a row that has no key.
	Append
	// Truncate removes the rows of all earlier changes.
	Truncate
	// Refuse makes the record invalid. If it has a key, that is left without a row. Compaction would
	// remove the key's earlier records, too.
	Refuse
)

// Change describes one record.
type Change struct {
	Effect Effect
	// Row is the record that the mode makes the row of, for Put and Append.
	Row *record.Record
	// Reason is for Refuse.
	Reason string
	// Position orders the changes of all partitions, as the source database has made them. It is 0 if
	// the record has none.
	Position int64
	// Source is the source table, and SourceMillis the time of the change there. Each is 0 if the
	// record has none.
	Source       SourceID
	SourceMillis int64
	// Carries says that the row may have placeholders for the values of the key's last row
	// (IsPlaceholder).
	Carries bool
	// Layout is that of an event's key, or nil. It stays valid, and later events add to it.
	Layout *KeyLayout
	Traits Traits
	// Shape is that of the row, if the event names its source table. It never changes.
	Shape RowShape
	// rowKey has the fields of the key, if the row has other names for them than Layout.
	rowKey *KeyLayout
}

// Traits is a set of facts about an event of Debezium.
type Traits uint8

// The traits.
const (
	// FromSnapshot marks a row that the connector has copied.
	FromSnapshot Traits = 1 << iota
	// FromBinlog marks an event of MySQL or MariaDB. Several changes of a key can share its position.
	FromBinlog
	// NoDocument marks an update from MongoDB that lacks the new document. Its effect is Remove.
	NoDocument
	// ChangesKey marks the delete and the insert that stand for a changed primary key.
	ChangesKey
	// FullSnapshot marks a row of a snapshot that is not incremental. All its rows have one position.
	FullSnapshot
	// FromCollection marks an event of MongoDB, which has no Source and no Position.
	FromCollection
)

// ByKey is tidewater.iceberg.upsert=key: the value is the key's row, and a tombstone removes it.
type ByKey struct{}

// Name implements Upsert.
func (ByKey) Name() string { return string(topicconfig.UpsertKey) }

// RowField implements Upsert.
func (ByKey) RowField() string { return "" }

// Keys implements Upsert. They are compared as compaction compares them.
func (ByKey) Keys() func([]byte) []byte { return func(key []byte) []byte { return key } }

func (ByKey) changes() func(context.Context, *record.Record) (Change, error) {
	return func(_ context.Context, rec *record.Record) (Change, error) {
		switch {
		case rec.Key == nil:
			return Change{Effect: Refuse, Reason: "the record has no key, and the table has one row per key"}, nil
		case rec.Value == nil:
			return Change{Effect: Remove}, nil
		}
		return Change{Effect: Put, Row: rec}, nil
	}
}

// UpsertFilter is a Mode whose Rows add a row only for the records that have one by Upsert. For the
// other valid records, Append reports success and adds nothing.
type UpsertFilter struct {
	Mode
	Upsert Upsert
	// Note, if not nil, gets each record that Append has decided, with the effect Refuse if its value
	// does not fit. Append returns its error.
	Note func(partition int32, rec *record.Record, c Change) error
}

// FitsAll implements Mode.
func (UpsertFilter) FitsAll() bool { return false }

func (m UpsertFilter) bind(to *columns.Builder, table Table) Rows {
	table.RowField = m.Upsert.RowField()
	return &upsertRows{Rows: limitPartitions(m.Mode.bind(to, table), to), to: to, changeOf: NewChanges(m.Upsert), note: m.Note}
}

type upsertRows struct {
	Rows
	to       *columns.Builder
	changeOf func(context.Context, *record.Record) (Change, error)
	note     func(int32, *record.Record, Change) error
	ctx      context.Context // of the last Append, which a lookahead follows
}

// Lookahead implements Rows.
func (r *upsertRows) Lookahead() func(*record.Record) {
	look := r.Rows.Lookahead()
	if look == nil {
		return nil
	}
	return func(rec *record.Record) {
		// The next round meets the error.
		if c, err := r.changeOf(r.ctx, rec); err == nil && c.Row != nil {
			look(c.Row)
		}
	}
}

// Append implements Rows.
func (r *upsertRows) Append(ctx context.Context, partition int32, rec *record.Record) (reason string, ok bool, err error) {
	r.ctx = ctx
	c, err := r.changeOf(ctx, rec)
	if err == nil && c.Row != nil {
		reason, ok, err = r.Rows.Append(ctx, partition, c.Row)
		if overflow := r.to.TakeApproximated(); ok && overflow != nil {
			// Two rows must not seem to have the same key.
			if name, found := keyFieldIn(overflow, rec.Key, cmp.Or(c.rowKey, c.Layout)); found {
				r.to.Undo()
				reason, ok = fmt.Sprintf("field %.255s: it is part of the key, and its column cannot hold it exactly; send it as text", name), false
			}
		}
		if !ok {
			c = Change{Effect: Refuse, Reason: reason}
		}
	}
	if err == nil && r.note != nil {
		err = r.note(partition, rec, c)
	}
	return c.Reason, c.Effect != Refuse && err == nil, err
}

// keyFieldIn returns a field of a key that is also a member of a row's overflow. A key without a
// layout is read as JSON.
func keyFieldIn(overflow, key []byte, layout *KeyLayout) (name string, found bool) {
	if layout == nil {
		layout = new(layoutReader).layoutOf(key, nil)
	}
	r := serde.Reader{Data: overflow}
	r.Each(func(member []byte, _ int) bool {
		if found = slices.ContainsFunc(layout.Fields, func(f KeyField) bool { return f.Name == string(member) }); found {
			name = string(member)
		}
		return !found && r.Skip(0)
	})
	return name, found
}
