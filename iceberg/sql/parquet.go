package sql

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/metadata"

	"tidewater/iceberg/columns"
	"tidewater/internal/tablefile"
)

const (
	// tailBytes is how much of a file's end the first request reads. That is usually the whole
	// footer, or the whole file.
	tailBytes = 64 << 10
	// footerBytesMax limits a stored footer, and footerMemoryMax a decoded one.
	footerBytesMax, footerMemoryMax = 8 << 20, 64 << 20
	// readAheadBytes is shared by the columns of a row group.
	readAheadBytes = 8 << 20
	// batchValues is how many values of a column are decoded at once, and allBatchValues how many of
	// all columns.
	batchValues, allBatchValues = 1024, 256 << 10
)

// object reads a data file by ranges.
type object struct {
	ctx    context.Context
	meter  *meter
	key    string
	tailAt int64
	tail   []byte
}

func (o *object) ReadAt(p []byte, at int64) (int, error) {
	if at >= o.tailAt && at+int64(len(p)) <= o.tailAt+int64(len(o.tail)) {
		return copy(p, o.tail[at-o.tailAt:]), nil
	}
	b, err := o.meter.Get(o.ctx, o.key, at, int64(len(p)))
	if err == nil && len(b) < len(p) {
		err = io.ErrUnexpectedEOF
	}
	return copy(p, b), err
}

// pageMemory is an allocator for the pages of one row group. It panics above its limit, since an
// allocator cannot fail. source.guarded turns that into the refusal.
type pageMemory struct {
	meter           *meter
	bytes, bytesMax int
}

func (m *pageMemory) Allocate(size int) []byte { return m.Reallocate(size, nil) }
func (m *pageMemory) Free([]byte)              {}

// reserve counts bytes for a page or a decoded dictionary of any column.
func (m *pageMemory) reserve(bytes int64) error {
	if m.bytes += int(bytes); m.bytes > m.bytesMax {
		return m.meter.refuse("The query needs more than %d MiB of memory to read a file. Select fewer columns.", m.bytesMax>>20)
	}
	return nil
}

func (m *pageMemory) Reallocate(size int, old []byte) []byte {
	if err := m.reserve(int64(max(size-len(old), 0))); err != nil {
		panic(err)
	}
	b := memory.NewGoAllocator().Allocate(size)
	copy(b, old)
	return b
}

// dataFile is an open Parquet file that a committer wrote.
type dataFile struct {
	object  *object
	parquet *tablefile.Parquet
	meta    *metadata.FileMetaData
	columns []column
	bounds  bounds
	// leaves has the place of each column in the file, or -1 if the file is older than the column.
	// For a struct, a list or a map it has -1, and layouts has the places unless the file is older.
	leaves  []int
	layouts []*layout
	// whole has the statistics of the whole file.
	whole []statistics
}

// openFile reads the footer of a file. stats are those of its manifest.
func (s *source) openFile(ctx context.Context, path string, size, rows int64, columns []column, stats []statistics) (*dataFile, error) {
	key, err := s.fs.Key(path)
	if err != nil {
		return nil, err
	}
	o := &object{ctx: ctx, meter: s.meter, key: key, tailAt: max(size-tailBytes, 0)}
	if o.tail, err = s.meter.Get(ctx, key, o.tailAt, tailBytes); err != nil {
		return nil, err
	}
	// A file ends with the size of its footer, and four more bytes.
	if n := len(o.tail); n < 8 || o.tailAt+int64(n) != size || binary.LittleEndian.Uint32(o.tail[n-8:]) > footerBytesMax {
		return nil, errors.New("it does not have the size that its manifest states, or its footer is too large")
	}
	f := &dataFile{object: o, columns: columns, bounds: s.bounds, whole: stats}
	if f.parquet, err = tablefile.OpenParquet(o, size, footerMemoryMax); err != nil {
		return nil, err
	}
	if f.meta = f.parquet.Meta; f.meta.GetNumRows() != rows {
		return nil, fmt.Errorf("it has %d rows, and its manifest states %d", f.meta.GetNumRows(), rows)
	}
	return f, f.findColumns()
}

// findColumns sets leaves and layouts.
func (f *dataFile) findColumns() error {
	fields := indexFields(f.meta.Schema)
	f.leaves, f.layouts = slices.Repeat([]int{-1}, len(f.columns)), make([]*layout, len(f.columns))
	for i, c := range f.columns {
		stored, ok := fields[c.id]
		var err error
		switch {
		case c.computed():
		case !ok && c.defaulted:
			return refuseDefault(c.name)
		case !ok:
		case stored.repeat > 0 || c.whole == nil && !stored.isLeaf:
			err = errOtherType
		case c.whole == nil:
			f.leaves[i] = stored.firstLeaf
		default:
			f.layouts[i] = &layout{}
			f.layouts[i].root, err = f.layouts[i].add(c.whole, stored, fields)
		}
		if err != nil {
			return fmt.Errorf("column %s: %w", c.name, err)
		}
	}
	return nil
}

func refuseDefault(name string) error {
	return refuse("The field %s has a default for older rows, and the console does not apply defaults. Use 'tidewater sql'.", name)
}

// statistics returns what is known about the columns in a row group.
func (f *dataFile) statistics(group int) ([]statistics, error) {
	stats, g := slices.Clone(f.whole), f.meta.RowGroup(group)
	for i, c := range f.columns {
		s := &stats[i]
		if f.leaves[i] < 0 {
			*s = statistics{allNulls: f.layouts[i] == nil && !c.computed()}
			continue
		}
		chunk, err := g.ColumnChunk(f.leaves[i])
		if err != nil {
			return nil, err
		}
		got, err := chunk.Statistics()
		if err != nil || got == nil {
			continue // the file's statistics hold for each of its row groups
		}
		if got.HasNullCount() {
			s.noNulls, s.allNulls = got.NullCount() == 0, got.NullCount() == g.NumRows()
		}
		// Parquet stores small decimals as integers, and manifests store all as bytes.
		t := c.valueType
		if t.kind == columns.Decimal && chunk.Type() != parquet.Types.FixedLenByteArray {
			t = valueType{kind: columns.Long}
		}
		if !got.HasMinMax() || chunk.Type() == parquet.Types.FixedLenByteArray {
			continue
		}
		s.lower = t.decode(got.EncodeMin())
		// An empty maximum is one that was too long to store. A float has an upper bound only if
		// the manifest says that it is never NaN.
		if upper := got.EncodeMax(); len(upper) > 0 && (!c.isFloat() || s.upper.set) {
			s.upper = t.decode(upper)
		}
	}
	return stats, nil
}

// errEnough ends a scan early.
var errEnough = errors.New("enough rows")

// scan calls fn for each row of a row group. It reads the first len(r.values) columns. Their bytes
// are valid during the call.
func (f *dataFile) scan(ctx context.Context, group int, r *row, fn func() error) error {
	f.object.ctx = ctx // the file may have been opened in an earlier call
	g, leaves := f.meta.RowGroup(group), len(r.values)
	for _, l := range f.layouts[:len(r.values)] {
		if l != nil {
			leaves += len(l.leaves) - 1
		}
	}
	pages := &pageMemory{meter: f.object.meter, bytesMax: f.bounds.MemoryBytes}
	props := parquet.NewReaderProperties(pages)
	props.BufferedStreamEnabled, props.BufferSize = true, int64(readAheadBytes/max(leaves, 8))
	chunks := &chunks{file: f.parquet, group: group, props: props, memory: pages, cancelled: &r.cancelled,
		batch: min(batchValues, allBatchValues/max(leaves, 1)+1)}
	defer chunks.close()
	cursors := make([]func(*value) error, len(r.values))
	for i := range cursors {
		var err error
		switch {
		case f.layouts[i] != nil:
			cursors[i], err = f.layouts[i].open(chunks, max(f.bounds.cellBytes, f.columns[i].uncutBytes))
		case f.leaves[i] >= 0:
			var c *cursor
			c, err = chunks.open(f.leaves[i], f.columns[i].valueType)
			cursors[i] = c.read
		default:
			cursors[i] = func(v *value) error { *v = value{}; return nil }
		}
		if err != nil {
			return fmt.Errorf("column %s: %w", f.columns[i].name, err)
		}
	}
	for range g.NumRows() {
		for i, next := range cursors {
			if err := next(&r.values[i]); err != nil {
				return fmt.Errorf("column %s: %w", f.columns[i].name, err)
			}
		}
		if r.cancelled.Load() {
			break
		}
		if err := fn(); err != nil {
			return err
		}
	}
	return ctx.Err()
}
