package translate

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/apache/arrow-go/v18/parquet/metadata"
	pqschema "github.com/apache/arrow-go/v18/parquet/schema"
	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/mode"
	"tidewater/internal/limit/turns"
	"tidewater/internal/record"
)

// writer writes the rows of one table. It collects them in rows, and writes each full row group to
// the open file of its table partition.
type writer struct {
	cfg     *Config
	target  Target
	value   *columns.Type
	rows    *columns.Builder
	parts   *partitioner // nil when the table is not partitioned
	parquet *pqschema.Schema
	open    []*dataFile // by group
	files   []ice.DataFile
	// records and bytes count the rows since the last call of endBatch.
	records, bytes int
	expansion      int               // the sum of Builder.TakeExpansion
	groups         int               // the row groups that were written
	memory         turns.Reservation // see reserve
}

func newWriter(cfg *Config, target Target, value *columns.Type) (*writer, error) {
	w := &writer{cfg: cfg, target: target, value: value}
	var err error
	if w.rows, err = columns.NewBuilder(target.Schema, value); err != nil {
		return nil, err
	}
	w.rows.Partition(target.Spec)
	columns, err := parquetSchema(target.Schema)
	if err != nil {
		return nil, err
	}
	w.parquet = pqschema.NewSchema(columns)
	if !target.Spec.IsUnpartitioned() {
		w.parts, err = newPartitioner(target.Spec, target.Schema, w.rows.Leaves(), cfg.PartitionsMax)
	}
	return w, err
}

// newRecordWriter is newWriter for rows that come from records, which may lack any value.
func newRecordWriter(cfg *Config, target Target, value *columns.Type) (*writer, error) {
	if err := columns.CheckNulls(target.Schema, value); err != nil {
		return nil, err
	}
	return newWriter(cfg, target, value)
}

// Within a batch, the writer checks its limits after lookEvery records or lookBytes bytes. A client
// can send a batch in which every record is in a different hour, or one that decompresses to twenty
// million records.
const (
	lookEvery = 256
	lookBytes = 1 << 20
)

// errFull ends a round inside a batch.
var errFull = errors.New("the round has enough table partitions")

// endRecord calls endBatch after lookEvery records or lookBytes bytes. It then returns errFull if
// the round has reached its limit of table partitions.
func (w *writer) endRecord(ctx context.Context, rec *record.Record) error {
	w.records++
	expansion := w.rows.TakeExpansion()
	w.expansion += expansion
	w.bytes += mode.Weight(rec) + w.rows.TakeNulls() + expansion
	if w.records < lookEvery && w.bytes < lookBytes {
		return nil
	}
	if err := w.endBatch(ctx); err != nil {
		return err
	}
	if w.parts != nil && w.parts.full() {
		return errFull
	}
	return nil
}

// endBatch assigns the new rows to table partitions, and encodes the collected rows once they reach
// RowGroupBytes.
func (w *writer) endBatch(ctx context.Context) error {
	w.records, w.bytes = 0, 0
	if w.parts != nil {
		if err := w.parts.assign(w.rows); err != nil {
			return err
		}
	}
	if w.rows.Bytes() < w.cfg.RowGroupBytes {
		return nil
	}
	return w.flush(ctx)
}

// heldBytes returns the size of the rows and files in memory. A nil writer has none.
func (w *writer) heldBytes() int {
	if w == nil {
		return 0
	}
	n := w.rows.Bytes()
	for _, f := range w.open {
		if f != nil {
			n += f.heldBytes()
		}
	}
	return n
}

func (w *writer) flush(ctx context.Context) error {
	if w.rows.Rows() == 0 {
		return nil
	}
	if w.parts == nil {
		if err := w.group(ctx, 0, nil, w.rows); err != nil {
			return err
		}
		w.rows.Reset()
		return nil
	}
	// Split the rows into one builder per table partition that has any. Each builder becomes a row
	// group of that partition's file.
	into := make([]*columns.Builder, len(w.parts.tuples))
	for _, g := range w.parts.rows {
		if into[g] == nil {
			var err error
			if into[g], err = columns.NewBuilder(w.target.Schema, w.value); err != nil {
				return err
			}
		}
	}
	w.rows.Split(w.parts.rows, into)
	w.parts.restart()
	for g, b := range into {
		if b == nil {
			continue
		}
		if err := w.group(ctx, g, w.parts.tuples[g], b); err != nil {
			return err
		}
	}
	return nil
}

// group writes a row group to the open file of table partition g.
func (w *writer) group(ctx context.Context, g int, tuple map[int]any, rows *columns.Builder) error {
	for len(w.open) <= g {
		w.open = append(w.open, nil)
	}
	if w.open[g] == nil {
		name := w.target.Location + "/data/" + w.cfg.Name() + ".parquet"
		w.open[g] = newDataFile(name, w.parquet, tuple, len(rows.Leaves()))
	}
	w.groups++
	if err := w.open[g].write(rows); err != nil {
		return fmt.Errorf("encode data file %s: %w", w.open[g].name, err)
	}
	if err := w.cfg.Step(ctx, rows.Bytes()); err != nil {
		return err
	}
	if w.open[g].heldBytes() >= w.cfg.FileBytes {
		return w.finish(ctx, g)
	}
	return nil
}

func (w *writer) finish(ctx context.Context, g int) error {
	f := w.open[g]
	w.open[g] = nil
	defer f.body.release()
	df, err := f.close(w)
	if err != nil {
		return fmt.Errorf("encode data file %s: %w", f.name, err)
	}
	if err := w.cfg.FS.WriteStream(ctx, f.name, f.body.stream()); err != nil {
		return fmt.Errorf("upload data file: %w", err)
	}
	w.files = append(w.files, df)
	return nil
}

// close uploads the remaining rows and returns all files.
func (w *writer) close(ctx context.Context) ([]ice.DataFile, error) {
	if err := w.flush(ctx); err != nil {
		return nil, err
	}
	for g := range w.open {
		if w.open[g] != nil {
			if err := w.finish(ctx, g); err != nil {
				return nil, err
			}
		}
	}
	return w.files, nil
}

// dataFile is a Parquet file that is encoded in memory, because the store accepts only whole
// objects.
type dataFile struct {
	name    string
	tuple   map[int]any
	body    fileBuffer
	parquet *metadata.FileMetaDataBuilder
	metrics *columnMetrics
	rows    int64
	splits  []int64
	// footerBytes counts the column names and statistics, which the footer repeats for each row group.
	footerBytes int
}

// heldBytes returns the memory that the file takes when it is closed. The footer is then in its
// builder, in a buffer that doubles, and in the body.
func (f *dataFile) heldBytes() int { return f.body.size + 4*f.footerBytes }

const parquetMagic = "PAR1"

func newDataFile(name string, parquet *pqschema.Schema, tuple map[int]any, leaves int) *dataFile {
	f := &dataFile{name: name, tuple: tuple, metrics: newMetrics(leaves), parquet: metadata.NewFileMetadataBuilder(parquet, writerProperties, nil)}
	_, _ = f.body.Write([]byte(parquetMagic)) // body.Write never fails
	return f
}

// write adds one row group.
func (f *dataFile) write(rows *columns.Builder) error {
	// The manifest lists where each row group starts, so that engines can split the file.
	f.splits = append(f.splits, f.body.Tell())
	number, group := len(f.splits)-1, f.parquet.AppendRowGroup()
	chunks := chunkWriters.Get().(*chunkWriter)
	defer chunks.release()
	for i, c := range rows.Leaves() {
		// A fault of ours must stop the table before it commits an unreadable file.
		if err := c.Check(rows.Rows()); err != nil {
			return err
		}
		chunk := group.NextColumnChunk()
		different, err := chunks.write(&f.body, chunk, c, number, i)
		if err != nil {
			return fmt.Errorf("column %v: %w", c.Path, err)
		}
		f.metrics.add(i, c, different)
		f.metrics.sizes[c.FieldID] += chunk.TotalCompressedSize()
		for _, name := range c.Path {
			f.footerBytes += len(name)
		}
		if s := chunk.Contents().MetaData.Statistics; s != nil {
			f.footerBytes += len(s.MinValue) + len(s.MaxValue)
		}
	}
	f.rows += int64(rows.Rows())
	group.SetNumRows(rows.Rows())
	return group.Finish(0, int16(number))
}

// close writes the footer, and returns the file's entry for a manifest.
func (f *dataFile) close(w *writer) (ice.DataFile, error) {
	footer, err := f.parquet.Finish()
	if err != nil {
		return nil, err
	}
	size, err := footer.WriteTo(&f.body, nil)
	if err != nil {
		return nil, err
	}
	// A Parquet file ends with the footer's length and the magic bytes.
	_, _ = f.body.Write(append(binary.LittleEndian.AppendUint32(nil, uint32(size)), parquetMagic...))
	m := f.metrics
	m.finish(w.rows.Leaves())
	b, err := ice.NewDataFileBuilder(w.target.Spec, ice.EntryContentData, f.name, ice.ParquetFile, f.tuple, nil, nil, f.rows, f.body.Tell())
	if err != nil {
		return nil, err
	}
	return b.ColumnSizes(m.sizes).ValueCounts(m.values).NullValueCounts(m.nulls).NaNValueCounts(m.nans).
		LowerBoundValues(m.lower).UpperBoundValues(m.upper).SplitOffsets(f.splits).Build(), nil
}
