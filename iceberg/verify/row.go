package verify

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	ice "github.com/apache/iceberg-go"
	"github.com/cespare/xxhash/v2"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/record"
)

// tableKind says which table holds a record. It is part of the record's hash.
type tableKind byte

const (
	inTable tableKind = 1
	inDead  tableKind = 2
	dropped tableKind = 3
	// replaced is for a valid record that has no row in a table with one row per key.
	replaced tableKind = 4
	// unchecked is for a record whose row is not compared.
	unchecked tableKind = 5
)

func (p tableKind) String() string {
	return [...]string{"", "table", "dead-letter table", "nowhere", "nowhere", "table"}[p]
}

// sum is a 128-bit hash of a row; sums add up.
type sum [2]uint64

func (s *sum) add(t sum) { s[0] += t[0]; s[1] += t[1] }

// rowHasher turns records and rows into hashes of their columns. Columns that are
// null are left out, so that a column added later does not change old rows.
type rowHasher struct {
	rows    mode.Rows // of table
	invalid translate.Action
	table   *columns.Builder
	dead    *columns.Builder // nil without dead letters
	walk    map[tableKind]*columns.Canonical
	row     []byte
	scratch []byte
	second  *xxhash.Digest
	// inferred is set in mode auto. There, [] and {} are null in a row that is older than their
	// column.
	inferred bool
	values   arrowValues
	content  []byte
}

func newRowHasher(cfg *Config) (*rowHasher, error) {
	return newRowHasherFor(cfg, snapshot.Schema(cfg.Table.Metadata))
}

// newRowHasherFor returns a rower for a table that has the schema sc.
func newRowHasherFor(cfg *Config, sc *ice.Schema) (*rowHasher, error) {
	r := &rowHasher{invalid: cfg.Invalid, walk: map[tableKind]*columns.Canonical{}, second: xxhash.New()}
	r.inferred = cfg.Mode.Columns().Overflow
	r.values.emptyIsNull = r.inferred
	var err error
	if r.table, err = newBuilder(sc, cfg.Mode.Columns()); err != nil {
		return nil, err
	}
	r.table.Partition(cfg.Table.Metadata.PartitionSpec())
	r.walk[inTable] = r.canonical(r.table)
	// A field that has no column must be in ColumnOverflow.
	r.rows = mode.NewRows(cfg.Mode, r.table, mode.Table{Schema: sc, Settled: r.inferred})
	// A record that should be a dead letter is also missing if there is no table for it.
	if letters := columns.DeadLetterSchema(); cfg.Dead != nil || cfg.Invalid == translate.DeadLetter {
		if cfg.Dead != nil {
			letters = cfg.Dead.Metadata.CurrentSchema()
		}
		if r.dead, err = newBuilder(letters, columns.DeadLetterValue()); err != nil {
			return nil, fmt.Errorf("table of dead letters: %w", err)
		}
		r.walk[inDead] = r.canonical(r.dead)
	}
	return r, nil
}

// newBuilder returns a builder for the rows of records.
func newBuilder(sc *ice.Schema, value *columns.Type) (*columns.Builder, error) {
	if err := columns.CheckNulls(sc, value); err != nil {
		return nil, err
	}
	return columns.NewBuilder(sc, value)
}

func (r *rowHasher) canonical(b *columns.Builder) *columns.Canonical {
	c := columns.NewCanonical(b)
	c.EqualFloats, c.EmptyIsNull = true, r.inferred
	return c
}

// judge returns where the record belongs under the current schema. If that is not the table, it
// also returns the reason.
func (r *rowHasher) judge(ctx context.Context, partition int32, rec *record.Record) (tableKind, string, error) {
	r.table.Reset() // so that the record is the builder's one row, if it fits
	reason, ok, err := r.rows.Append(ctx, partition, rec)
	switch {
	case errors.Is(err, mode.ErrColumns):
		reason = err.Error()
	case ok || err != nil:
		return inTable, "", err
	}
	if r.invalid == translate.Drop || r.dead == nil {
		return dropped, reason, nil
	}
	r.asDead(partition, rec)
	return inDead, reason, nil
}

func (r *rowHasher) asDead(partition int32, rec *record.Record) {
	r.dead.Reset()
	rec = mode.DeadLetter(rec)
	if r.dead.TakesDeadLetters() != nil {
		r.dead.AppendKeyValue(partition, rec) // the reason column was dropped; it is not compared anyway
		return
	}
	r.dead.AppendDeadLetter(partition, rec, "")
}

// columns calls fn for each non-null column of the row that judge or asDead built for p.
func (r *rowHasher) columns(p tableKind, fn func(name string, v []byte)) {
	w := r.walk[p]
	w.Restart()
	r.scratch = w.Row(r.scratch, func(name string, v []byte) {
		if p != inDead || name != columns.ColumnReason {
			r.unlessNull(name, v, fn)
		}
	})
}

// logSum returns the hash of the row that judge built for p.
func (r *rowHasher) logSum(p tableKind) sum {
	r.row = append(r.row[:0], byte(p))
	r.columns(p, r.column)
	return r.sum()
}

func (r *rowHasher) column(name string, v []byte) {
	r.row = binary.AppendUvarint(r.row, uint64(len(name)))
	r.row = append(r.row, name...)
	r.row = append(r.row, v...)
}

func (r *rowHasher) sum() sum {
	r.second.ResetWithSeed(0x7469646577617465)
	_, _ = r.second.Write(r.row)
	return sum{xxhash.Sum64(r.row), r.second.Sum64()}
}

// batch is an Arrow batch with its partition and offset columns.
type batch struct {
	arrow.RecordBatch
	tableKind  tableKind
	partitions *array.Int32
	offsets    *array.Int64
}

// columnsOf calls fn for each non-null column of row i of a batch.
func (r *rowHasher) columnsOf(b *batch, i int, fn func(name string, v []byte)) error {
	for c := range int(b.NumCols()) {
		name := b.ColumnName(c)
		if b.tableKind == inDead && name == columns.ColumnReason || b.Column(c).IsNull(i) {
			continue
		}
		var err error
		if r.scratch, err = r.values.append(r.scratch[:0], b.Column(c), i); err != nil {
			return err
		}
		r.unlessNull(name, r.scratch, fn)
	}
	return nil
}

// unlessNull calls fn for a canonical value that is not null. For ColumnOverflow, it passes on only
// the content of the text.
func (r *rowHasher) unlessNull(name string, v []byte, fn func(name string, v []byte)) {
	if v[0] == 0 {
		return
	}
	if name == columns.ColumnOverflow && r.inferred {
		_, n := binary.Uvarint(v[1:])
		if r.content = columns.AppendContent(r.content[:0], v[1+n:]); len(r.content) == 0 {
			return
		}
		v = columns.AppendBytes(nil, r.content)
	}
	fn(name, v)
}

func (r *rowHasher) tableSum(b *batch, i int) (sum, error) {
	r.row = append(r.row[:0], byte(b.tableKind))
	err := r.columnsOf(b, i, r.column)
	return r.sum(), err
}

// writable returns the names of the columns that can be compared.
func writable(sc *ice.Schema) []string {
	var names []string
	for _, f := range sc.Fields() {
		if columns.Writable(f.Type) {
			names = append(names, f.Name)
		}
	}
	return names
}
