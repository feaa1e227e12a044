package translate

import (
	"context"
	"errors"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/internal/limit/turns"
)

// ErrManyPartitions reports that fewer rows must be written at once. One row never causes it.
var ErrManyPartitions = errors.New("the rows are in too many table partitions")

// WriteAnyRows is WriteRows for rows of any table partitions. The error may be ErrManyPartitions.
func (t *Translator) WriteAnyRows(ctx context.Context, target Target, fill func(rows *columns.Builder, next func() error) error) ([]ice.DataFile, error) {
	w, err := t.newReservedWriter(ctx, target)
	if err != nil {
		return nil, err
	}
	defer w.memory.Release()
	err = fill(w.rows, func() error {
		if err := w.reserve(ctx, 0); err != nil {
			return err
		}
		if w.parts == nil {
			return w.endBatch(ctx)
		}
		// A flush opens a file for each partition, so count and reserve those of the new rows first.
		if err := w.parts.assign(w.rows); err != nil {
			return err
		}
		if len(w.parts.tuples) > 1 && (w.parts.full() || w.chunks() > chunksMax) {
			return ErrManyPartitions
		}
		if err := w.reserve(ctx, 0); err != nil {
			return err
		}
		return w.endBatch(ctx)
	})
	if err != nil {
		return nil, err
	}
	return w.close(ctx)
}

// WriteRows writes data files of one table partition, with rows that do not come from the log. fill
// adds the rows to a builder for the target's schema, and calls next after each batch. partition
// has the partition values by field id. No snapshot refers to the files yet.
func (t *Translator) WriteRows(ctx context.Context, target Target, partition map[int]any,
	fill func(rows *columns.Builder, next func() error) error,
) ([]ice.DataFile, error) {
	spec := target.Spec
	target.Spec = *ice.UnpartitionedSpec // the writer needs no partitioner
	w, err := t.newReservedWriter(ctx, target)
	if err != nil {
		return nil, err
	}
	defer w.memory.Release()
	w.target.Spec = spec
	if err := fill(w.rows, func() error { return w.reservedGroup(ctx, partition, t.cfg.RowGroupBytes) }); err != nil {
		return nil, err
	}
	if err := w.reservedGroup(ctx, partition, 0); err != nil {
		return nil, err
	}
	return w.close(ctx)
}

// newReservedWriter reserves the memory of the columns before it builds them, because many tables
// can wait for memory at once. The caller releases the writer's memory.
func (t *Translator) newReservedWriter(ctx context.Context, target Target) (w *writer, err error) {
	var memory turns.Reservation
	if err = memory.Grow(ctx, 2*chunkBytes*int64(columns.CountFields(new(target.Schema.AsStruct())))); err == nil {
		w, err = newWriter(&t.cfg, target, &columns.Type{Kind: columns.Struct})
	}
	if err != nil {
		memory.Release()
		return nil, err
	}
	w.memory = memory
	return w, nil
}

// reservedGroup reserves the memory of a writer for one table partition. It then writes the rows as
// a row group, if they have atLeast bytes.
func (w *writer) reservedGroup(ctx context.Context, partition map[int]any, atLeast int) error {
	if err := w.reserve(ctx, 0); err != nil || w.rows.Rows() == 0 || w.rows.Bytes() < atLeast {
		return err
	}
	defer w.rows.Reset()
	if err := w.group(ctx, 0, partition, w.rows); err != nil || w.open[0] == nil || w.chunks() < chunksMax {
		return err
	}
	w.groups = 0 // a finished file keeps no chunks
	return w.finish(ctx, 0)
}
