package snapshot

import (
	"context"
	"fmt"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/scan"
	"tidewater/internal/limit/turns"
	"tidewater/internal/tablefile"
)

// piecePartitionsMax limits the files for one piece. A user's file can have millions of partitions.
const piecePartitionsMax = 32

// encoderBytes is the memory that the library takes to write a column, however few values it has.
const encoderBytes = 40 << 10

// withoutLongBounds returns the properties that keep long values out of manifest entries. The
// library truncates the bounds of strings and binary values, but not those of fixed ones. It writes
// none for nested fields.
func withoutLongBounds(schema *ice.Schema) ice.Properties {
	const boundBytesMax = 16 // as for a binary value
	properties := ice.Properties{}
	escaped, err := ice.SanitizeColumnNames(schema) // the library looks for these names
	if err != nil {
		return properties // it fails with the same error, and writes no file
	}
	for _, f := range escaped.Fields() {
		if fixed, ok := f.Type.(ice.FixedType); ok && fixed.Len() > boundBytesMax {
			properties[icetable.MetricsModeColumnConfPrefix+"."+f.Name] = "counts"
		}
	}
	return properties
}

// pieceWriter passes rows to the Iceberg library in pieces of about bytesMax. The library keeps a
// file in memory, with a page for each column. Only its input limits their sum.
//
// The library gets one partition at a time. It would split other batches in goroutines of Arrow,
// which do not recover from a panic.
type pieceWriter struct {
	target   *icetable.Table
	schema   *ice.Schema // of target, which may copy it for each call
	layout   *arrow.Schema
	fields   int // of layout, at all depths
	bytesMax int64

	piece                  []partitionRows
	files                  []ice.DataFile
	pieceBytes, filesBytes int64
}

type partitionRows struct {
	partition partitionHash
	batches   []arrow.RecordBatch
}

// add takes over a batch, and writes the piece whenever that is full.
func (w *pieceWriter) add(ctx context.Context, b arrow.RecordBatch) error {
	defer b.Release()
	partitions, err := rowPartitions(b, w.target.Spec(), w.schema)
	if err != nil {
		return err
	}
	added, others := map[partitionHash]bool{}, make([]bool, len(partitions))
	for _, partition := range partitions {
		if added[partition] {
			continue
		}
		added[partition] = true
		for row := range others {
			others[row] = partitions[row] != partition
		}
		rows, err := scan.Without(b, others)
		if err != nil {
			return err
		}
		if err := w.addTo(ctx, partition, rows); err != nil {
			return err
		}
		if max(len(added), len(w.piece)) > piecePartitionsMax {
			return fmt.Errorf("%w: its rows are in more than %d partitions", tablefile.ErrRefused, piecePartitionsMax)
		}
	}
	return nil
}

// addTo is add for rows of one partition.
func (w *pieceWriter) addTo(ctx context.Context, partition partitionHash, b arrow.RecordBatch) error {
	// An array takes arrayBytes without its buffers. A value is in its batch, a page and a file.
	const arrayBytes, copies = 512, 3
	at := slices.IndexFunc(w.piece, func(p partitionRows) bool { return p.partition == partition })
	if at < 0 {
		at, w.piece = len(w.piece), append(w.piece, partitionRows{partition: partition})
	}
	w.piece[at].batches, w.pieceBytes = append(w.piece[at].batches, b), w.pieceBytes+arrayBytes*b.NumCols()
	for _, column := range b.Columns() {
		w.pieceBytes += int64(column.Data().SizeInBytes()) + scan.NestedBytes(column.DataType())
	}
	if err := turns.Keep(ctx, w.filesBytes+encoderBytes*int64(w.fields)+copies*w.pieceBytes); err != nil || w.pieceBytes < w.bytesMax {
		return err
	}
	return w.flush(ctx)
}

// flush writes the piece into complete files.
func (w *pieceWriter) flush(ctx context.Context) error {
	piece := w.piece
	w.piece, w.pieceBytes = nil, 0
	for _, p := range piece {
		if err := w.write(ctx, p); err != nil {
			return err
		}
	}
	return nil
}

func (w *pieceWriter) write(ctx context.Context, p partitionRows) error {
	batches := func(yield func(arrow.RecordBatch, error) bool) {
		for _, b := range p.batches {
			if !yield(b, nil) { // the library releases it
				return
			}
		}
	}
	before := len(w.files)
	// Only the clustered writer recovers from a panic while it computes partition values.
	for f, err := range icetable.WriteRecords(ctx, w.target, w.layout, batches, icetable.WithClusteredWrite(), icetable.WithRecordBatchBufferSize(1)) {
		if err != nil {
			return err
		}
		w.files = append(w.files, f)
	}
	w.filesBytes += MemoryBytes(w.files[before:])
	return ReserveGathered(ctx, "manifest entries", w.filesBytes)
}
