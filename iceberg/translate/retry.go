package translate

import (
	"context"
	"errors"
	"fmt"

	"tidewater/iceberg/mode"
	"tidewater/internal/limit/turns"
	"tidewater/internal/record"
)

// This file decodes records for a replay. Config.Proceed precedes each record, and can end the work
// after the first one. The caller then passes the remaining records again.

// Retried says what Retry has done with its records.
type Retried struct {
	// Examined counts the first records, which Retry has decided. Added has those that got a row.
	Examined int
	Added    []Position
	// Bytes is about the size of the rows.
	Bytes int64
	// Full means that the files have request.RangeBytesMax bytes of rows, chunksMax column chunks, or
	// enough table partitions.
	Full bool
}

// Retry writes data files for those of some records that fit the table. The Result has Files and
// Wanted. A record whose columns the table lacks gets no row.
func (t *Translator) Retry(ctx context.Context, request Request, records []Packed) (_ Result, out Retried, _ error) {
	w, err := newRecordWriter(&t.cfg, request.Table, request.Mode.Columns())
	if err != nil {
		return Result{}, out, fmt.Errorf("write table %s: %w", request.Table.Location, err)
	}
	defer w.memory.Release()
	rows := mode.NewRows(request.Mode, w.rows, mode.Table{Schema: request.Table.Schema, Partitions: request.Table.Partitions, Settled: request.Table.Settled})
	weight := 0
	for ; out.Examined < len(records) && !out.Full; out.Examined++ {
		partition, rec := records[out.Examined].Unpack()
		at := Position{partition, rec.Offset}
		if t.cfg.Proceed != nil && !t.cfg.Proceed(at, w.heldBytes()) && out.Examined > 0 {
			break
		}
		ok, err := w.retry(ctx, rows, partition, rec)
		if out.Full = errors.Is(err, errFull); err != nil && !out.Full {
			return Result{}, out, err
		}
		if ok {
			weight += max(mode.Weight(rec), 64) // a row costs the caller memory, however small it is
			out.Added, out.Bytes = append(out.Added, at), int64(weight+w.expansion)
			out.Full = out.Full || out.Bytes >= request.RangeBytesMax || w.chunks() >= chunksMax
		}
	}
	if err := w.reserve(ctx, 0); err != nil {
		return Result{}, out, err
	}
	if err := w.endBatch(ctx); err != nil {
		return Result{}, out, err
	}
	files, err := w.close(ctx)
	return Result{Files: files, Wanted: rows.Wanted()}, out, err
}

// retry gives a record a row if it fits. With errFull, the record has a row.
func (w *writer) retry(ctx context.Context, rows mode.Rows, partition int32, rec *record.Record) (added bool, _ error) {
	// The writer's size changes little between two checks of its limits.
	if decoded := decodeGrowth * mode.Weight(rec); decoded > lookBytes || w.records == 0 {
		if err := w.reserve(ctx, decoded); err != nil {
			return false, err
		}
	}
	if _, ok, err := rows.Append(ctx, partition, rec); errors.Is(err, mode.ErrColumns) {
		return false, nil
	} else if !ok {
		return false, err
	}
	// Each record can add a table partition with thousands of chunks.
	if w.parts != nil {
		if err := w.parts.assign(w.rows); err != nil {
			return true, err
		}
	}
	return true, w.endRecord(ctx, rec)
}

// Change has the fields of a mode.Change that a replay needs. Their size is fixed.
type Change struct {
	Effect                 mode.Effect
	Source                 mode.SourceID
	Position, SourceMillis int64
	// WholeRow means that the record has a row, which needs no values of an earlier one.
	WholeRow bool
}

// Changes returns what the first records, or all, do to a table with one row per key.
func Changes(ctx context.Context, cfg Config, u mode.Upsert, records []Packed) (changes []Change, _ error) {
	var memory turns.Reservation
	defer memory.Release()
	changeOf := mode.NewChanges(u)
	for i, packed := range records {
		partition, rec := packed.Unpack()
		if cfg.Proceed != nil && !cfg.Proceed(Position{partition, rec.Offset}, 0) && i > 0 {
			break
		}
		if err := memory.Grow(ctx, int64(decodeGrowth*mode.Weight(rec))); err != nil {
			return nil, err
		}
		c, err := changeOf(ctx, rec)
		if err != nil {
			return nil, err
		}
		changes = append(changes, Change{c.Effect, c.Source, c.Position, c.SourceMillis, c.Row != nil && !c.Carries})
	}
	return changes, nil
}
