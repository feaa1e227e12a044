package translate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/file"
	pqschema "github.com/apache/arrow-go/v18/parquet/schema"
	ice "github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table/dv"

	"tidewater/iceberg/columns"
	"tidewater/internal/tablefile"
)

// Merging writes the rows of several small data files into one. Rows are copied column by column as
// Parquet stores them, with their levels, so no value is converted on the way.
//
// Files are merged only if they have the same columns, and the merged file gets exactly these. A
// column that the table got later is missing in it, as it is in the sources, so engines read the
// same values (null, or the column's default) from both. Only the columns of row lineage are added
// (lineage.go). Deleted rows are left out.

// groupBytesMax bounds the row groups that can be merged, in memory. Small files written here have
// much smaller ones. The footer does not say how large a row group gets: a megabyte can hold a
// million references to one long value. So the limit is checked while values are copied.
const groupBytesMax = 64 << 20

// finalGroupBytesMax is groupBytesMax for a file with deleted rows, which may be a final one.
const finalGroupBytesMax = 160 << 20

// finalGroupFactor is how many times Config.RowGroupBytes a row group of a final file has. Readers
// built on Arrow scan row groups of a million narrow rows much faster than those of 300,000, since
// they need fewer page faults (bench/README.md, "Scans of a table after a day"). Only one merge
// runs at a time, so it may take more memory than each table's translator.
const finalGroupFactor = 5

var errLarge = errors.New("the row group needs too much memory")

// MergeFile is a data file to merge. Only a file without Deleted and Lineage can travel as JSON.
type MergeFile struct {
	Path        string
	Bytes, Rows int64 // according to its manifest
	// Deleted has the positions of the rows to leave out, all below Rows. It is nil if there are none.
	Deleted *dv.RoaringPositionBitmap `json:"-"`
	// Lineage is nil if the rows have no ids, as before format version 3.
	Lineage *Lineage `json:"-"`
}

// Live returns the number of rows that are not deleted.
func (f MergeFile) Live() int64 {
	if f.Deleted == nil {
		return f.Rows
	}
	return f.Rows - f.Deleted.Cardinality()
}

// groupBytesMax returns the limit for one of the file's row groups.
func (f MergeFile) groupBytesMax() int {
	if f.Deleted != nil {
		return finalGroupBytesMax
	}
	return groupBytesMax
}

// keptOpenBytesMax is the size up to which a file stays in memory from the check of its columns
// until its rows are copied. That halves the requests for the files of quiet tables.
const keptOpenBytesMax = 32 << 10

// keptFootersBytesMax limits the decoded footers of all these files together.
const keptFootersBytesMax = 16 << 20

// mergeSource is a file whose columns were checked.
type mergeSource struct {
	MergeFile
	open *tablefile.Parquet // nil if the file has to be opened again
	// memoryMax limits Builder.MemoryBytes. It is 0 in a worker, whose process has a limit.
	memoryMax int
}

// UnreadableError says which file could not be merged.
type UnreadableError struct {
	Path string
	Err  error
}

func (e *UnreadableError) Error() string { return fmt.Sprintf("merge data file %s: %v", e.Path, e.Err) }
func (e *UnreadableError) Unwrap() error { return e.Err }

// MergeRequest says which files become one.
type MergeRequest struct {
	// Schemas are the table's current and earlier schemas. A file is merged only if its columns match
	// one of them.
	Schemas []*ice.Schema
	Spec    ice.PartitionSpec
	// Partition has the files' partition values by partition field id.
	Partition map[int]any
	Location  string // of the table
	// Files lists the files in the order in which their rows are written.
	Files []MergeFile
	// Final says that the merged file is expected to be too large for further merges. It then gets
	// larger row groups, which a further merge may refuse.
	Final bool
}

// NoSchema is the schema id of files that cannot be merged.
const NoSchema = -1

// Merged is the result of a merge.
type Merged struct {
	// File is nil if there are no Sources, or if all their rows are deleted.
	File ice.DataFile
	// Sources are the files whose live rows were copied to File, in that order. They are two or more
	// with the same columns, one with deleted rows, or none.
	Sources []string
	// Schemas has the id of the schema whose columns a file has, NoSchema if there is none.
	Schemas map[string]int
}

// MergeFiles groups the files by their columns and merges the largest group. No snapshot refers to
// the new file yet. cfg is not changed, so a Translator may use it meanwhile.
func MergeFiles(ctx context.Context, cfg Config, request MergeRequest) (Merged, error) {
	cfg.withDefaults()
	out := Merged{Schemas: map[string]int{}}
	shapes := newSchemaResolver(request.Schemas)
	byShape := map[int][]mergeSource{}
	most, footersBytes := NoSchema, int64(0)
	files := cfg.FS.ReadAhead()
	files.Expect(len(request.Files), func(i int) string { return request.Files[i].Path })
	// Find the schema of each file from its footer. most is the schema with the most files so far.
	for _, f := range request.Files {
		r, err := files.Parquet(ctx, f.Path)
		if err != nil {
			return out, &UnreadableError{f.Path, err}
		}
		// The plan has bounded the new file, which stays in memory, by the sizes in the manifests.
		if r.Size() > f.Bytes {
			return out, &UnreadableError{f.Path, fmt.Errorf("it has %d bytes, but its manifest says %d", r.Size(), f.Bytes)}
		}
		id, one := shapes.of(r, f), mergeSource{MergeFile: f}
		if r.Size() <= keptOpenBytesMax && footersBytes+r.FooterMemory <= keptFootersBytesMax {
			one.open, footersBytes = r, footersBytes+r.FooterMemory
		}
		out.Schemas[f.Path] = id
		byShape[id] = append(byShape[id], one)
		if id != NoSchema && (most == NoSchema || len(byShape[id]) > len(byShape[most])) {
			most = id
		}
	}
	if most == NoSchema || len(byShape[most]) == 1 && byShape[most][0].Deleted == nil {
		return out, nil
	}
	var err error
	if out.File, err = merge(ctx, cfg, &request, shapes.schemas[most], byShape[most]); err != nil {
		return out, err
	}
	for _, f := range byShape[most] {
		out.Sources = append(out.Sources, f.Path)
	}
	return out, nil
}

// schemaMatcher finds the schema that a file was written with.
type schemaMatcher struct {
	schemas map[int]*ice.Schema
	ids     []int // the newest first: two schemas may have the same columns
	nodes   map[int]*pqschema.GroupNode
}

func newSchemaResolver(schemas []*ice.Schema) *schemaMatcher {
	s := &schemaMatcher{schemas: map[int]*ice.Schema{}, nodes: map[int]*pqschema.GroupNode{}}
	for i := range schemas {
		sc := schemas[len(schemas)-1-i]
		node, err := parquetSchema(sc)
		if err != nil || columns.HighestFieldID(sc) >= ice.LastUpdatedSequenceNumberFieldID { // a reserved id
			continue // no file was written with it
		}
		s.schemas[sc.ID], s.nodes[sc.ID] = sc, node
		s.ids = append(s.ids, sc.ID)
	}
	return s
}

// of returns the id of the schema whose columns the file has: names, field ids and types. Other
// files, such as an engine's with its own layout of lists, are left as they are.
func (s *schemaMatcher) of(r *tablefile.Parquet, f MergeFile) int {
	for g := range r.Meta.NumRowGroups() {
		if r.Meta.RowGroup(g).TotalByteSize() > int64(f.groupBytesMax()) {
			return NoSchema
		}
	}
	for _, id := range s.ids {
		if sameColumns(s.nodes[id], r.Meta.Schema.Root()) && (f.Lineage == nil || !hasLineageName(s.schemas[id])) {
			return id
		}
	}
	return NoSchema
}

// sameColumns compares the columns of a schema and of a file. It ignores the names of the roots,
// and the file's columns of row lineage.
func sameColumns(schema, file *pqschema.GroupNode) bool {
	n := file.NumFields()
	if storesLineage(file) {
		n -= lineageColumns
	}
	if schema.NumFields() != n {
		return false
	}
	for i := range n {
		if !schema.Field(i).Equals(file.Field(i)) {
			return false
		}
	}
	return true
}

// merge writes the live rows of files, which all have the columns of sc, into one file. It returns
// nil if there are none.
func merge(ctx context.Context, cfg Config, request *MergeRequest, sc *ice.Schema, files []mergeSource) (ice.DataFile, error) {
	if slices.ContainsFunc(files, func(f mergeSource) bool { return f.Lineage != nil }) {
		sc = ice.SchemaWithRowLineage(sc)
	}
	rows, err1 := columns.NewBuilder(sc, &columns.Type{Kind: columns.Struct})
	unfiltered, err2 := columns.NewBuilder(sc, &columns.Type{Kind: columns.Struct})
	node, err3 := parquetSchema(sc)
	if err := cmp.Or(err1, err2, err3); err != nil {
		return nil, err
	}
	rows.Reuse()
	defer rows.Recycle()
	cfg.FileBytes = math.MaxInt // the caller bounds the sources
	w := &writer{cfg: &cfg, target: Target{Schema: sc, Spec: request.Spec, Location: request.Location}, rows: rows, parquet: pqschema.NewSchema(node)}
	if request.Final {
		cfg.RowGroupBytes *= finalGroupFactor
	}
	// The row groups of the sources are gathered until they have the wanted size.
	flush := func(atLeast int) error {
		if rows.Rows() == 0 || rows.Bytes() < atLeast {
			return ctx.Err() // many sources can pass without a write, if their rows are deleted
		}
		if err := w.group(ctx, 0, request.Partition, rows); err != nil {
			return err
		}
		rows.Reset()
		return ctx.Err()
	}
	var want int64
	for _, f := range files {
		into, next := rows, func(int64) error { return flush(cfg.RowGroupBytes) }
		if f.Deleted != nil {
			into, next = unfiltered, func(position int64) error {
				defer unfiltered.Reset()
				// Make room first. Otherwise large row groups would grow with each merge.
				if err := flush(cfg.RowGroupBytes - unfiltered.Bytes()); err != nil {
					return err
				}
				if err := keepRows(unfiltered, rows, func(row int) bool { return !f.Deleted.Contains(uint64(position) + uint64(row)) }); err != nil {
					return err
				}
				return flush(cfg.RowGroupBytes)
			}
		}
		if err := copyRows(ctx, &cfg, f, into, next); err != nil {
			return nil, err
		}
		want += f.Live()
	}
	if err := flush(0); err != nil {
		return nil, err
	}
	out, err := w.close(ctx)
	if err != nil || len(out) == 0 && want == 0 {
		return nil, err
	}
	// A safeguard: no row may be lost or doubled by a merge, whatever the cause.
	if len(out) != 1 || out[0].Count() != want {
		return nil, fmt.Errorf("merge %d data files: the merged file does not have their %d rows", len(files), want)
	}
	return out[0], nil
}

// copyRows adds all rows of a file to the builder. After each row group it calls next with the
// position of the group's first row in the file.
func copyRows(ctx context.Context, cfg *Config, f mergeSource, rows *columns.Builder, next func(position int64) error) (err error) {
	r := f.open
	if r == nil {
		if r, err = cfg.FS.Parquet(ctx, f.Path); err != nil {
			return &UnreadableError{f.Path, err}
		}
	}
	position := int64(0)
	for g := range r.Meta.NumRowGroups() {
		if err := copyGroup(r, g, f, position, rows); err != nil {
			return &UnreadableError{f.Path, fmt.Errorf("row group %d: %w", g, err)}
		}
		if err := next(position); err != nil {
			return err
		}
		position += r.Meta.RowGroup(g).NumRows()
	}
	if position != f.Rows {
		return &UnreadableError{f.Path, fmt.Errorf("it has %d rows, but its manifest says %d", position, f.Rows)}
	}
	return nil
}

// copyGroup adds row group g of a file to the builder. Its first row has the given position.
func copyGroup(r *tablefile.Parquet, g int, f mergeSource, position int64, rows *columns.Builder) error {
	n := r.Meta.RowGroup(g).NumRows()
	// Each row takes 8 bytes for its offset alone.
	if n < 0 || n > f.Rows-position || n > int64(f.groupBytesMax()/8) {
		return fmt.Errorf("it has %d rows, which is more than its manifest says or than fit into memory", n)
	}
	// The builder may still hold rows of earlier row groups, so limit only what this one adds.
	left, memoryLeft := f.groupBytesMax(), cmp.Or(f.memoryMax, math.MaxInt)-rows.MemoryBytes()
	for i, c := range rows.Leaves() {
		// room runs for each page, so it must not visit the other columns.
		end, memoryEnd := c.Bytes()+left, c.MemoryBytes()+memoryLeft
		room := func() int { return min(end-c.Bytes(), memoryEnd-c.MemoryBytes()) }
		var err error
		if ice.IsMetadataColumn(c.FieldID) {
			err = copyLineage(r, g, i, f.Lineage, position, c)
		} else {
			err = copyChunk(r, g, i, c, int64(f.groupBytesMax()), room)
		}
		if err != nil {
			return fmt.Errorf("column %v: %w", c.Path, err)
		}
		left, memoryLeft = end-c.Bytes(), memoryEnd-c.MemoryBytes()
	}
	// The columns were filled directly, so the builder does not have the row count yet.
	return rows.Filled(int(n))
}

// copyChunk adds column i of row group g to c. bytesMax limits each page, and also the stored chunk
// together with its decoded dictionary.
func copyChunk(r *tablefile.Parquet, g, i int, c *columns.Column, bytesMax int64, room func() int) error {
	props := parquet.NewReaderProperties(nil)
	props.MaxUncompressedPageSize = bytesMax
	reserve := func(bytes int64) error {
		if bytesMax -= bytes; bytesMax < 0 {
			return errLarge
		}
		return nil
	}
	if err := reserve(r.Meta.RowGroups[g].Columns[i].MetaData.TotalCompressedSize); err != nil {
		return err
	}
	from, err := r.Column(g, i, props, reserve)
	if err != nil {
		return err
	}
	start := len(c.Rep)
	if err := copyColumn(from, c, room); err != nil {
		return err
	}
	if len(c.Rep) > start && c.Rep[start] != 0 {
		return errors.New("it begins inside a row")
	}
	return nil
}

// copyColumn adds the values and levels of a column chunk to a column of the same type. room
// returns how many more bytes the rows may take.
func copyColumn(from file.ColumnChunkReader, c *columns.Column, room func() int) error {
	switch r := from.(type) {
	case *file.BooleanColumnChunkReader:
		return copyValues(r, r.ReadBatch, c, room, func(v []bool) error { c.Bools = append(c.Bools, v...); return nil })
	case *file.Int32ColumnChunkReader:
		return copyValues(r, r.ReadBatch, c, room, func(v []int32) error { c.Ints = append(c.Ints, v...); return nil })
	case *file.Int64ColumnChunkReader:
		return copyValues(r, r.ReadBatch, c, room, func(v []int64) error { c.Longs = append(c.Longs, v...); return nil })
	case *file.Float32ColumnChunkReader:
		return copyValues(r, r.ReadBatch, c, room, func(v []float32) error { c.Floats = append(c.Floats, v...); return nil })
	case *file.Float64ColumnChunkReader:
		return copyValues(r, r.ReadBatch, c, room, func(v []float64) error { c.Doubles = append(c.Doubles, v...); return nil })
	case *file.ByteArrayColumnChunkReader:
		// ReadBatch would copy the values first, and a few thousand long ones do not fit into memory.
		return copyValues(r, r.ReadBatchInPage, c, room, func(values []parquet.ByteArray) error { return addBytes(c, values, room()) })
	case *file.FixedLenByteArrayColumnChunkReader:
		return copyValues(r, r.ReadBatchInPage, c, room, func(values []parquet.FixedLenByteArray) error { return addBytes(c, values, room()) })
	}
	return fmt.Errorf("no reader for %T", from)
}

func addBytes[T ~[]byte](c *columns.Column, values []T, room int) error {
	before := len(c.Data)
	for _, v := range values {
		if len(c.Data)-before+len(v) > room {
			return errLarge
		}
		c.Data = append(c.Data, v...)
		c.Ends = append(c.Ends, len(c.Data))
	}
	return nil
}

// copyBatch is how many entries of a column are copied at once.
const copyBatch = 4096

func copyValues[T any](from file.ColumnChunkReader, read func(int64, []T, []int16, []int16) (int64, int, error), c *columns.Column,
	room func() int, add func([]T) error,
) error {
	values, def, rep := make([]T, copyBatch), make([]int16, copyBatch), make([]int16, copyBatch)
	for {
		// entries counts levels, which include nulls. got counts only the values.
		entries, got, err := read(copyBatch, values, def, rep)
		// The library only stores the error of a page, and a later read would overwrite it.
		if err = cmp.Or(err, from.Err()); err != nil || entries == 0 {
			return err
		}
		// The writer finds values by their levels. Beyond them, c's buffers have those of other tables.
		if c.MaxDef > 0 && columns.CountLevel(def[:entries], c.MaxDef) != got {
			return errors.New("its levels and its values differ in number")
		}
		if err := add(values[:got]); err != nil {
			return err
		}
		clear(values[:got]) // an old text would keep the buffer of its page
		if c.MaxDef > 0 {
			c.Def = append(c.Def, def[:entries]...)
		}
		if c.MaxRep > 0 {
			c.Rep = append(c.Rep, rep[:entries]...)
		}
		if room() < 0 {
			return errLarge
		}
	}
}
