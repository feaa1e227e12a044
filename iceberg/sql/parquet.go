package sql

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/arrow-go/v18/parquet/metadata"

	"tidewater/iceberg/columns"
	"tidewater/internal/tablefile"
)

const (
	// tailBytes is how much of a file's end the first request reads. That is usually the whole
	// footer, or the whole file.
	tailBytes = 64 << 10
	// footerBytesMax limits a footer, which takes about footerGrowth times its size in memory.
	footerBytesMax, footerGrowth = 8 << 20, 6
	// readAheadBytes is shared by the columns of a row group.
	readAheadBytes = 8 << 20
	// batchValues is how many values of a column are decoded at once.
	batchValues = 1024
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

func (m *pageMemory) Reallocate(size int, old []byte) []byte {
	if m.bytes += max(size-len(old), 0); m.bytes > m.bytesMax {
		m.meter.refusal = refuse("The query needs more than %d MiB of memory to read a file. Select fewer columns.", m.bytesMax>>20)
		panic(m.meter.refusal)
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
	// leaves has the place of each column in the file, or -1 if the file is older than the column.
	leaves []int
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
	f := &dataFile{object: o, columns: columns, whole: stats}
	if f.parquet, err = tablefile.OpenParquet(o, size); err != nil {
		return nil, err
	}
	if f.meta = f.parquet.Meta; f.meta.GetNumRows() != rows {
		return nil, fmt.Errorf("it has %d rows, and its manifest states %d", f.meta.GetNumRows(), rows)
	}
	byID := map[int]int{}
	for i := range f.meta.Schema.NumColumns() {
		if leaf := f.meta.Schema.Column(i); leaf.MaxRepetitionLevel() == 0 {
			byID[int(leaf.SchemaNode().FieldID())] = i
		}
	}
	for _, c := range columns {
		leaf, ok := byID[c.id]
		if !ok && c.defaulted {
			return nil, refuse("The column %s has a default for older rows, and the console does not apply defaults.", c.name)
		}
		if !ok {
			leaf = -1
		}
		f.leaves = append(f.leaves, leaf)
	}
	return f, nil
}

// statistics returns what is known about the columns in a row group.
func (f *dataFile) statistics(group int) ([]statistics, error) {
	stats, g := slices.Clone(f.whole), f.meta.RowGroup(group)
	for i, c := range f.columns {
		s := &stats[i]
		if f.leaves[i] < 0 {
			*s = statistics{allNulls: true}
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
func (f *dataFile) scan(ctx context.Context, group int, r *row, memoryBytes int, fn func() error) error {
	f.object.ctx = ctx // the file may have been opened in an earlier call
	props := parquet.NewReaderProperties(&pageMemory{meter: f.object.meter, bytesMax: memoryBytes})
	props.BufferedStreamEnabled, props.BufferSize = true, int64(readAheadBytes/max(len(r.values), 8))
	g := f.meta.RowGroup(group)
	cursors := make([]func(*value) error, len(r.values))
	for i := range cursors {
		if cursors[i] = readNull; f.leaves[i] < 0 {
			continue
		}
		chunk, err := f.parquet.Column(group, f.leaves[i], props)
		if err != nil {
			return err
		}
		defer chunk.Close()
		if cursors[i], err = newCursor(chunk, f.columns[i], int(min(g.NumRows(), batchValues))); err != nil {
			return err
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

func readNull(v *value) error {
	*v = value{}
	return nil
}

// newCursor returns a function that reads the next value of a column chunk. Texts are not copied:
// one long value in a dictionary can be the value of a million rows.
func newCursor(chunk file.ColumnChunkReader, c column, batch int) (func(*value) error, error) {
	switch r := chunk.(type) {
	case *file.BooleanColumnChunkReader:
		return cursor(chunk, batch, r.ReadBatch, boolValue), nil
	case *file.Int32ColumnChunkReader:
		return cursor(chunk, batch, r.ReadBatch, func(n int32) value { return exactValue(int64(n)) }), nil
	case *file.Int64ColumnChunkReader:
		return cursor(chunk, batch, r.ReadBatch, exactValue), nil
	case *file.Float32ColumnChunkReader:
		return cursor(chunk, batch, r.ReadBatch, func(f float32) value { return floatValue(float64(f)) }), nil
	case *file.Float64ColumnChunkReader:
		return cursor(chunk, batch, r.ReadBatch, floatValue), nil
	case *file.ByteArrayColumnChunkReader:
		return cursor(chunk, batch, r.ReadBatchInPage, func(b parquet.ByteArray) value { return bytesValue(b) }), nil
	case *file.FixedLenByteArrayColumnChunkReader:
		return cursor(chunk, batch, r.ReadBatchInPage, func(b parquet.FixedLenByteArray) value {
			if c.kind == columns.Decimal {
				return c.decode(b)
			}
			return bytesValue(b)
		}), nil
	}
	return nil, fmt.Errorf("column %s has the Parquet type %s", c.name, chunk.Type())
}

func cursor[T any](chunk file.ColumnChunkReader, batch int, read func(int64, []T, []int16, []int16) (int64, int, error),
	convert func(T) value,
) func(*value) error {
	// Parquet has a level for each row, and a value only for the rows with the highest level.
	present, allValues, allLevels := chunk.Descriptor().MaxDefinitionLevel(), make([]T, batch), make([]int16, batch)
	var values []T
	var levels []int16
	return func(v *value) error {
		if len(levels) == 0 {
			rows, n, err := read(int64(batch), allValues, allLevels, nil)
			if err != nil || rows == 0 {
				return cmp.Or(err, chunk.Err(), io.ErrUnexpectedEOF)
			}
			values, levels = allValues[:n], allLevels[:rows]
		}
		if levels[0] == present {
			*v, values = convert(values[0]), values[1:]
		} else {
			*v = value{}
		}
		levels = levels[1:]
		return nil
	}
}
