package scan

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	ice "github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/columns"
	"tidewater/internal/tablefile"
)

// GroupsMax limits the distinct values in CountBy; more is an error.
const GroupsMax = 100_000

// Table is a table at its current snapshot.
type Table struct {
	Ident    catalog.Ident
	Metadata icetable.Metadata
	fs       tablefs.FS
}

// Open loads the table from the catalog.
func Open(ctx context.Context, c catalog.Catalog, fs tablefs.FS, ident catalog.Ident) (*Table, error) {
	t, err := c.LoadTable(ctx, ident)
	if err != nil {
		return nil, fmt.Errorf("load table %s: %w", ident, err)
	}
	return At(fs, ident, t.Metadata), nil
}

// At returns a Table for metadata that the caller has already loaded.
func At(fs tablefs.FS, ident catalog.Ident, meta icetable.Metadata) *Table {
	return &Table{Ident: ident, Metadata: meta, fs: fs}
}

// snapshotOverride is a table's metadata with another snapshot as the current one.
type snapshotOverride struct {
	icetable.Metadata
	snapshot *icetable.Snapshot
}

func (e snapshotOverride) CurrentSnapshot() *icetable.Snapshot { return e.snapshot }

// AsOf returns the rows that the table had in a snapshot, with the columns that it has now.
func (t *Table) AsOf(s *icetable.Snapshot) *Table {
	return At(t.fs, t.Ident, snapshotOverride{t.Metadata, s})
}

// FS returns the bucket that has the table's files.
func (t *Table) FS() tablefs.FS { return t.fs }

// Expecting returns the table for a loop over n files: see tablefs.ReadAhead.Expect.
func (t *Table) Expecting(n int, location func(i int) string) *Table {
	ahead := t.fs.ReadAhead()
	ahead.Expect(n, location)
	return At(ahead.FS, t.Ident, t.Metadata)
}

// projection returns the columns that must be read to return the wanted ones. iceberg-go 0.7.0
// finds a filter's columns by their position in the whole schema. So with a filter, all columns up
// to the last needed one are read, in schema order.
func (t *Table) projection(filter ice.BooleanExpression, wanted []string) ([]string, error) {
	if len(wanted) == 0 {
		return nil, nil
	}
	if filter == nil {
		// iceberg-go 0.7.0 fails on a file that has none of the selected columns. Every file has this
		// column.
		return append([]string{columns.ColumnPartition}, wanted...), nil
	}
	sc := t.Metadata.CurrentSchema()
	bound, err := ice.BindExpr(sc, filter, true)
	if err != nil {
		return nil, fmt.Errorf("scan %s: filter %s: %w", t.Ident, filter, err)
	}
	ids, err := ice.ExtractFieldIDs(bound)
	if err != nil {
		return nil, fmt.Errorf("scan %s: filter %s: %w", t.Ident, filter, err)
	}
	last := -1
	var names []string
	for i, f := range sc.Fields() {
		names = append(names, f.Name)
		if slices.Contains(wanted, f.Name) || contains(f, ids) {
			last = i
		}
	}
	return names[:last+1], nil
}

// contains reports whether field f or a part of it has one of the ids.
func contains(f ice.NestedField, ids []int) bool {
	inside, err := ice.IndexByID(ice.NewSchema(0, f))
	return err != nil || slices.ContainsFunc(ids, func(id int) bool { _, ok := inside[id]; return ok })
}

// narrow returns the wanted columns of a batch. The caller releases the result.
func narrow(b arrow.RecordBatch, wanted []string) (arrow.RecordBatch, error) {
	if len(wanted) == 0 || len(wanted) == int(b.NumCols()) {
		b.Retain()
		return b, nil
	}
	var fields []arrow.Field
	var columns []arrow.Array
	for _, name := range wanted {
		c := column(b, name)
		if c == nil {
			return nil, fmt.Errorf("no column %s", name)
		}
		fields = append(fields, b.Schema().Field(b.Schema().FieldIndices(name)[0]))
		columns = append(columns, c)
	}
	return array.NewRecordBatch(arrow.NewSchema(fields, nil), columns, b.NumRows()), nil
}

// scan returns a scan for planning. Rows are read by a reader.
func (t *Table) scan(filter ice.BooleanExpression, columns []string) *icetable.Scan {
	return t.scanOf(t.fs.IO, filter, columns)
}

func (t *Table) scanOf(bucket func(context.Context) iceio.IO, filter ice.BooleanExpression, columns []string, opts ...icetable.ScanOption) *icetable.Scan {
	open := func(ctx context.Context) (iceio.IO, error) { return bucket(ctx), nil }
	ident := append(append([]string{}, t.Ident.Namespace...), t.Ident.Name)
	opts = append(opts, icetable.WithMaxConcurrency(1))
	if len(columns) > 0 {
		opts = append(opts, icetable.WithSelectedFields(columns...))
	}
	if filter != nil {
		opts = append(opts, icetable.WithRowFilter(filter))
	}
	return icetable.New(ident, t.Metadata, "", open, nil).Scan(opts...)
}

// Batches calls fn, file by file, with the rows that match filter (nil matches all) as Arrow
// batches of the named columns (none selects all). file is the data file's location. A batch is
// valid only during the call. A broker must not call Batches, because a panic in the goroutines of
// the library's scan ends the process.
func (t *Table) Batches(ctx context.Context, filter ice.BooleanExpression, columns []string, fn func(file string, b arrow.RecordBatch) error) error {
	if t.Metadata.CurrentSnapshot() == nil {
		return nil
	}
	r, err := t.reader(filter, columns)
	if err != nil {
		return err
	}
	s := t.scan(filter, r.read)
	defer s.Close()
	tasks, err := s.PlanFiles(ctx)
	if err != nil {
		return fmt.Errorf("plan scan of %s: %w", t.Ident, err)
	}
	// Planning is concurrent, so sort the files to get a deterministic order.
	slices.SortFunc(tasks, func(a, b icetable.FileScanTask) int { return cmp.Compare(a.File.FilePath(), b.File.FilePath()) })
	r.t = t.Expecting(len(tasks), func(i int) string { return tasks[i].File.FilePath() })
	for _, task := range tasks {
		if err := r.file(ctx, task, func(b arrow.RecordBatch) error { return fn(task.File.FilePath(), b) }); err != nil {
			return err
		}
	}
	return nil
}

// Count returns the number of rows that match filter.
func (t *Table) Count(ctx context.Context, filter ice.BooleanExpression) (int64, error) {
	var n int64
	err := t.Batches(ctx, filter, []string{columns.ColumnOffset}, func(_ string, b arrow.RecordBatch) error {
		n += b.NumRows()
		return nil
	})
	return n, err
}

// MaxOffsets returns the highest kafka_offset of each kafka_partition, among those that count.
func (t *Table) MaxOffsets(ctx context.Context, counts func(partition int32, offset int64) bool) (map[int32]int64, error) {
	out := map[int32]int64{}
	err := t.partsOffsets(ctx, func(*Part) bool { return true }, func(partition int32, offset int64) error {
		if have, ok := out[partition]; (!ok || offset > have) && counts(partition, offset) {
			out[partition] = offset
		}
		if len(out) > GroupsMax {
			return fmt.Errorf("%w: the table has rows of more than %d partitions", tablefile.ErrRefused, GroupsMax)
		}
		return nil
	})
	return out, err
}

// Offsets calls fn with the partition and offset of each row that matches filter, in file order.
func (t *Table) Offsets(ctx context.Context, filter ice.BooleanExpression, fn func(file string, partition int32, offset int64) error) error {
	return t.Batches(ctx, filter, offsetColumns, func(file string, b arrow.RecordBatch) error {
		return EachOffset(b, func(partition int32, offset int64) error { return fn(file, partition, offset) })
	})
}

var offsetColumns = []string{columns.ColumnPartition, columns.ColumnOffset}

// EachOffset calls fn with partition and offset of each row of a batch.
func EachOffset(b arrow.RecordBatch, fn func(partition int32, offset int64) error) error {
	partitions, ok1 := column(b, columns.ColumnPartition).(*array.Int32)
	offsets, ok2 := column(b, columns.ColumnOffset).(*array.Int64)
	if !ok1 || !ok2 {
		return fmt.Errorf("one of the columns %v is missing or has the wrong type", offsetColumns)
	}
	for i := range int(b.NumRows()) {
		if err := fn(partitions.Value(i), offsets.Value(i)); err != nil {
			return err
		}
	}
	return nil
}

// Between returns a filter for one partition's offsets in [from, to).
func Between(partition int32, from, to int64) ice.BooleanExpression {
	e := ice.NewAnd(
		ice.EqualTo(ice.Reference(columns.ColumnPartition), partition),
		ice.GreaterThanEqual(ice.Reference(columns.ColumnOffset), from))
	if to == math.MaxInt64 {
		return e
	}
	return ice.NewAnd(e, ice.LessThan(ice.Reference(columns.ColumnOffset), to))
}

func column(b arrow.RecordBatch, name string) arrow.Array {
	at := b.Schema().FieldIndices(name)
	if len(at) != 1 {
		return nil
	}
	return b.Column(at[0])
}

// Group is one distinct value and how many rows have it.
type Group struct {
	Value string // as text; "null" for null
	Null  bool
	Count int64
}
