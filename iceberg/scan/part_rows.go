package scan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	ice "github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/internal/guard"
	"tidewater/internal/limit/turns"
	"tidewater/internal/tablefile"
)

// The library's scan decodes files in goroutines of its own, where a panic ends the process. So a
// broker reads rows with the functions in this file, which decode in the caller's goroutine.

// refusePanic calls fn, which decodes a user's files. It reports a panic as a malformed file.
func refusePanic(fn func() error) error {
	err := guard.Call(fn)
	if fault := (*guard.PanicError)(nil); errors.As(err, &fault) {
		err = fmt.Errorf("%w: it is malformed: %v", tablefile.ErrRefused, fault.Value)
	}
	return tablefile.CutError(err)
}

// ReadPart calls fn with all rows of a part that are not deleted, in the named columns (none is
// all). A batch is valid during the call only.
func (t *Table) ReadPart(ctx context.Context, p *Part, columns []string, fn func(b arrow.RecordBatch) error) error {
	// A wide schema takes time to copy, also for a tiny file. Only its wanted part stays in memory.
	job := turns.JobOf(ctx)
	defer job.Idle()
	if err := job.Compute(ctx); err != nil {
		return err
	}
	fields := slices.Clone(slices.DeleteFunc(t.Metadata.CurrentSchema().Fields(), func(f ice.NestedField) bool {
		return len(columns) > 0 && !slices.Contains(columns, f.Name)
	}))
	return t.inBatches(p.FilePath(), fn, func(batchRows int, fn func(arrow.RecordBatch) error) error {
		return refusePanic(func() error { return t.readPart(ctx, p, fields, batchRows, fn) })
	})
}

// PartOffsets calls fn with the partition and offset of each row of a part that is not deleted.
func (t *Table) PartOffsets(ctx context.Context, p *Part, fn func(partition int32, offset int64) error) error {
	return t.ReadPart(ctx, p, offsetColumns, func(b arrow.RecordBatch) error { return EachOffset(b, fn) })
}

// OffsetsBetween calls fn with the offset of each row of a partition in [from, to).
func (t *Table) OffsetsBetween(ctx context.Context, partition int32, from, to int64, fn func(offset int64)) error {
	return t.partsOffsets(ctx, func(p *Part) bool { return p.MayHave(partition, from, to) }, func(p int32, offset int64) error {
		if p == partition && from <= offset && offset < to {
			fn(offset)
		}
		return nil
	})
}

// partsOffsets calls PartOffsets for the wanted parts. It refuses those that the table does not
// own, because what the broker does next would reveal their offsets.
func (t *Table) partsOffsets(ctx context.Context, wanted func(*Part) bool, fn func(partition int32, offset int64) error) error {
	parts, err := t.Parts(ctx)
	for _, p := range parts {
		if err != nil || !wanted(p) {
			continue
		}
		if err = t.CheckOwnFiles(ctx, p); err == nil {
			err = t.PartOffsets(ctx, p, fn)
		}
	}
	if errors.Is(err, errForeign) {
		return fmt.Errorf("%w: %w; rewrite or remove the file with an engine", tablefile.ErrRefused, err)
	}
	return err
}

// partReader reads one data file and its delete files.
type partReader struct {
	t         *Table
	bucket    iceio.IO
	rows      *tablefile.Rows
	batchRows int
}

// readPart reads a part once.
func (t *Table) readPart(ctx context.Context, p *Part, wanted []ice.NestedField, batchRows int, fn func(arrow.RecordBatch) error) (err error) {
	roles, compared := map[string]tablefile.Role{}, map[int]bool{}
	for _, d := range p.deletes {
		if d.ContentType() == ice.EntryContentEqDeletes {
			roles[d.FilePath()] = tablefile.EqualityDeletes
			for _, id := range d.EqualityFieldIDs() {
				compared[id] = true
			}
		} else if !d.vector() {
			roles[d.FilePath()] = max(roles[d.FilePath()], tablefile.PositionDeletes)
		}
	}
	// Equality deletes may compare fields that are not wanted, or that the table no longer has. So
	// these get a batch of their own.
	views := [][]ice.NestedField{wanted}
	if len(compared) > 0 {
		keys, err := t.keyFields(slices.Sorted(maps.Keys(compared)))
		if err != nil {
			return fmt.Errorf("one of its delete files: %w", err)
		}
		views = append(views, keys)
	}
	var fill reader
	for _, f := range slices.Concat(views...) {
		fill.addFill(f, false)
	}
	rows := tablefile.NewRows(ctx, tablefile.Plan{BatchRows: batchRows, FileRows: p.Count(), RowFill: fill.rowFill, ItemFill: fill.itemFill})
	defer func() { err = cmp.Or(rows.Close(), err) }()
	r := &partReader{t: t, bucket: t.fs.RowsIO(ctx, rows, roles), rows: rows, batchRows: batchRows}
	deleted, err := r.deletes(ctx, p)
	if err != nil {
		return err
	}
	position, last := int64(0), len(views)-1
	return r.project(ctx, p, views, nil, func(b []arrow.RecordBatch) error {
		gone := deleted.in(b[last], views[last], position)
		position += b[0].NumRows()
		kept, err := Without(b[0], gone)
		if err != nil {
			return err
		}
		defer kept.Release()
		return fn(kept)
	})
}

// project calls fn with the rows of a file: a batch for each view, which is a list of columns. The
// file must have the fields with the ids in needed.
func (r *partReader) project(ctx context.Context, f ice.DataFile, views [][]ice.NestedField, needed []int, fn func([]arrow.RecordBatch) error) error {
	if err := turns.JobOf(ctx).Compute(ctx); err != nil { // the name mapping can take 10 ms for each file
		return err
	}
	meta, fields := r.t.Metadata, slices.Concat(views...)
	if err := r.t.checkEmbedded(fields); err != nil {
		return err
	}
	var schemas []*ice.Schema
	for _, view := range views {
		schemas = append(schemas, ice.NewSchema(0, view...))
	}
	mapping := meta.NameMapping()
	var stored *ice.Schema
	var byID map[int]ice.NestedField
	return r.decode(ctx, f.FilePath(), f.FileFormat(), columnsOf(fields, mapping), func(b arrow.RecordBatch) (err error) {
		if stored == nil {
			if stored, byID, err = storedSchema(b, mapping, needed); err != nil {
				return tablefile.LibraryError(err)
			}
		}
		if err := r.admit(b, fields, stored, byID); err != nil {
			return err
		}
		batches := make([]arrow.RecordBatch, len(schemas))
		for i, requested := range schemas {
			// The library gets no table properties. It would copy one for each geometry that names it.
			if batches[i], err = icetable.ToRequestedSchema(ctx, requested, stored, b, icetable.SchemaOptions{}); err != nil {
				return tablefile.LibraryError(err)
			}
			defer batches[i].Release()
		}
		return fn(batches)
	})
}

// columnsOf returns a function that reports whether a column of a file holds one of the fields. It
// uses maps, because a file can have tens of thousands of columns.
func columnsOf(fields []ice.NestedField, mapping ice.NameMapping) func(arrow.Field) bool {
	wanted, mapped := map[int]bool{}, map[string]int{}
	for _, f := range fields {
		wanted[f.ID] = true
	}
	for _, m := range slices.Backward(mapping) { // the first entry for a name wins
		for _, name := range m.Names {
			mapped[name] = m.ID()
		}
	}
	return func(column arrow.Field) bool {
		text, _ := column.Metadata.GetValue(icetable.ArrowParquetFieldIDKey)
		id, err := strconv.Atoi(text)
		// A file without field ids gets them from the table's name mapping.
		if byName, ok := mapped[column.Name]; ok && (err != nil || id <= 0) {
			id = byName
		}
		return wanted[id]
	}
}

// storedSchema returns the schema of a file's batch, and its fields by id.
func storedSchema(b arrow.RecordBatch, mapping ice.NameMapping, needed []int) (*ice.Schema, map[int]ice.NestedField, error) {
	stored, err := icetable.ArrowSchemaToIcebergWithOptions(b.Schema(), icetable.ArrowToIcebergOptions{NameMapping: mapping})
	if err != nil {
		return nil, nil, err
	}
	for _, id := range needed {
		if _, ok := stored.FindFieldByID(id); !ok {
			return nil, nil, fmt.Errorf("%w: it lacks the field with id %d", tablefile.ErrRefused, id)
		}
	}
	byID := map[int]ice.NestedField{}
	return stored, byID, indexFields(byID, stored.Fields())
}

// admit checks that a batch can be converted to the wanted fields, and reserves memory for that.
func (r *partReader) admit(b arrow.RecordBatch, wanted []ice.NestedField, stored *ice.Schema, byID map[int]ice.NestedField) error {
	var data []arrow.ArrayData
	for _, column := range b.Columns() {
		data = append(data, column.Data())
	}
	c := conversion{stored: byID}
	if err := c.checkStruct(wanted, stored.Fields(), data, int(b.NumRows())); err != nil {
		return err
	}
	return r.reserveArrays(countArrays(wanted, 1, insideTableField), c.bytes)
}

// reserveArrays reserves memory for a number of arrays, and for further bytes in them.
func (r *partReader) reserveArrays(arrays, bytes int64) error {
	if arrays > arraysMax {
		return errArrays
	}
	return r.rows.ReserveGenerated(arrays*arrayBytes + bytes)
}

// decode calls fn with the wanted columns of a Parquet file, as they are stored.
func (r *partReader) decode(ctx context.Context, location string, format ice.FileFormat, wanted func(arrow.Field) bool,
	fn func(arrow.RecordBatch) error,
) error {
	if format != ice.ParquetFile {
		return fmt.Errorf("%w: its format is %s, and only Parquet can be read", tablefile.ErrRefused, format)
	}
	body, err := r.bucket.Open(location)
	if err != nil {
		return err
	}
	defer body.Close()
	buffers := r.rows.NewAllocator(location)
	stored, err := file.NewParquetReader(body, file.WithReadProps(parquet.NewReaderProperties(buffers)))
	if err != nil || stored.NumRowGroups() == 0 {
		return tablefile.LibraryError(err)
	}
	columns, err := pqarrow.NewFileReader(stored, pqarrow.ArrowReadProperties{BatchSize: int64(r.batchRows)}, buffers)
	if err != nil {
		return tablefile.LibraryError(err)
	}
	var leaves []int
	read := slices.DeleteFunc(slices.Clone(columns.Manifest.Fields), func(f pqarrow.SchemaField) bool { return !wanted(*f.Field) })
	for _, column := range read {
		leaves = appendLeaves(leaves, column)
	}
	if err := r.reserveArrays(countArrays(read, 1, insideFileField), 0); err != nil {
		return err
	}
	if len(leaves) == 0 {
		return fmt.Errorf("%w: it has none of the columns that are needed", tablefile.ErrRefused)
	}
	batches, err := columns.GetRecordReader(ctx, leaves, nil)
	if err != nil {
		return tablefile.LibraryError(err)
	}
	defer batches.Release()
	for buffers.Next(batches) {
		// A batch may be incomplete if a read has failed. A file in memory makes no request that would
		// notice the end of ctx.
		if err := cmp.Or(r.rows.Err(), ctx.Err()); err != nil {
			return err
		}
		for _, column := range batches.RecordBatch().Columns() {
			if err := checkLongTexts(column.Data(), false); err != nil {
				return err
			}
		}
		// Casts and the library's writer run in goroutines, so they get only consistent arrays.
		if err := array.ValidateRecordFull(batches.RecordBatch()); err != nil {
			return tablefile.LibraryError(err)
		}
		if err := fn(batches.RecordBatch()); err != nil {
			return err
		}
	}
	if err := cmp.Or(r.rows.Err(), tablefile.LibraryError(batches.Err())); !errors.Is(err, io.EOF) {
		return err
	}
	return nil
}

// appendLeaves appends the numbers of a field's columns in its file.
func appendLeaves(leaves []int, f pqarrow.SchemaField) []int {
	if len(f.Children) == 0 && f.IsLeaf() {
		return append(leaves, f.ColIndex)
	}
	for _, child := range f.Children {
		leaves = appendLeaves(leaves, child)
	}
	return leaves
}

// Without returns a batch without the rows for which gone is set. The caller releases it. Arrow's
// own filter would start goroutines.
func Without(b arrow.RecordBatch, gone []bool) (arrow.RecordBatch, error) {
	if !slices.Contains(gone, true) {
		b.Retain()
		return b, nil
	}
	runs := [][2]int64{{0, 0}} // the ranges of rows that stay
	for i := range int64(len(gone)) {
		switch last := &runs[len(runs)-1]; {
		case gone[i]:
		case last[1] == i:
			last[1]++
		default:
			runs = append(runs, [2]int64{i, i + 1})
		}
	}
	var columns []arrow.Array
	defer func() { releaseAll(columns) }()
	for _, column := range b.Columns() {
		kept, err := joinRuns(column, runs)
		if err != nil {
			return nil, err
		}
		columns = append(columns, kept)
	}
	return array.NewRecordBatch(b.Schema(), columns, -1), nil
}

// joinRuns copies ranges of a column into one array. A slice has an array for each nested field, so
// only a few slices exist at a time.
func joinRuns(column arrow.Array, runs [][2]int64) (arrow.Array, error) {
	const piecesMax = 8
	var pieces []arrow.Array
	defer func() { releaseAll(pieces) }()
	for some := range slices.Chunk(runs, (len(runs)+piecesMax-1)/piecesMax) {
		if len(some) == 1 {
			pieces = append(pieces, array.NewSlice(column, some[0][0], some[0][1]))
			continue
		}
		piece, err := joinRuns(column, some)
		if err != nil {
			return nil, err
		}
		pieces = append(pieces, piece)
	}
	return array.Concatenate(pieces, memory.DefaultAllocator)
}

func releaseAll(arrays []arrow.Array) {
	for _, a := range arrays {
		a.Release()
	}
}
