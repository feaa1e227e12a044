package snapshot

import (
	"context"

	"github.com/apache/arrow-go/v18/arrow"
	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/internal/limit/turns"
)

// pieceWriter passes rows to the Iceberg library in pieces of about bytesMax. The library keeps a
// file for each partition in memory, with a page for each column. Only its input limits their sum.
type pieceWriter struct {
	target   *icetable.Table
	layout   *arrow.Schema
	fields   int // of layout, at all depths
	bytesMax int64

	piece                  []arrow.RecordBatch
	files                  []ice.DataFile
	pieceBytes, filesBytes int64
}

// add takes over a batch, and writes the piece if that is full.
func (w *pieceWriter) add(ctx context.Context, b arrow.RecordBatch) error {
	// An array takes arrayBytes without its buffers. A value is in its batch, a page and a file.
	const arrayBytes, copies = 512, 3
	if b.NumRows() == 0 {
		b.Release()
		return nil
	}
	w.piece, w.pieceBytes = append(w.piece, b), w.pieceBytes+arrayBytes*int64(w.fields)
	for _, column := range b.Columns() {
		w.pieceBytes += int64(column.Data().SizeInBytes())
	}
	if err := turns.Keep(ctx, copies*w.pieceBytes); err != nil || w.pieceBytes < w.bytesMax {
		return err
	}
	return w.flush(ctx)
}

// flush writes the piece into complete files.
func (w *pieceWriter) flush(ctx context.Context) error {
	piece := w.piece
	if w.piece, w.pieceBytes = nil, 0; piece == nil {
		return nil
	}
	batches := func(yield func(arrow.RecordBatch, error) bool) {
		for _, b := range piece {
			if !yield(b, nil) { // the library releases it
				return
			}
		}
	}
	before := len(w.files)
	for f, err := range icetable.WriteRecords(ctx, w.target, w.layout, batches, icetable.WithMaxWriteWorkers(1), icetable.WithRecordBatchBufferSize(1)) {
		if err != nil {
			return err
		}
		w.files = append(w.files, f)
	}
	w.filesBytes += MemoryBytes(w.files[before:])
	return ReserveGathered(ctx, "manifest entries", w.filesBytes)
}
