package translate

import (
	"context"
	"errors"
	"fmt"

	"tidewater/iceberg/mode"
	"tidewater/internal/record"
)

// ErrEnough is what the function add of Retry returns when the files have enough rows.
var ErrEnough = errors.New("the files have enough rows")

// AddFunc gives a record another try. added reports that it has got a row, also with ErrEnough.
type AddFunc func(partition int32, rec *record.Record) (added bool, err error)

// Retry writes data files for those of some records that fit the table. The records do not come
// from the log: each passes them to add, and returns add's first error. add returns ErrEnough after
// request.RangeBytesMax bytes of rows, or chunksMax column chunks. The result has Files and Wanted.
// A record whose columns the table lacks gets no row.
func (t *Translator) Retry(ctx context.Context, request Request, each func(add AddFunc) error) (Result, error) {
	w, err := newWriter(&t.cfg, request.Table, request.Mode.Columns())
	if err != nil {
		return Result{}, fmt.Errorf("write table %s: %w", request.Table.Location, err)
	}
	defer w.memory.Release()
	rows := mode.NewRows(request.Mode, w.rows, mode.Table{Schema: request.Table.Schema, Partitions: request.Table.Partitions, Settled: request.Table.Settled})
	left := request.RangeBytesMax
	err = each(func(partition int32, rec *record.Record) (bool, error) {
		// The writer's size changes little between two checks of its limits.
		if decoded := decodeGrowth * mode.Weight(rec); decoded > lookBytes || w.records == 0 {
			if err := w.reserve(ctx, decoded); err != nil {
				return false, err
			}
		}
		_, ok, err := rows.Append(ctx, partition, rec)
		if errors.Is(err, mode.ErrColumns) {
			return false, nil
		}
		if !ok {
			return false, err
		}
		// A row costs its caller memory, however small it is.
		left -= int64(max(mode.Weight(rec), 64))
		// Each record can add a table partition with thousands of chunks.
		if w.parts != nil {
			if err := w.parts.assign(w.rows); err != nil {
				return true, err
			}
		}
		if err = w.endRecord(ctx, rec); errors.Is(err, errFull) || err == nil && (left <= int64(w.expansion) || w.chunks() >= chunksMax) {
			err = ErrEnough
		}
		return true, err
	})
	if err != nil && !errors.Is(err, ErrEnough) {
		return Result{}, err
	}
	if err := w.reserve(ctx, 0); err != nil {
		return Result{}, err
	}
	if err := w.endBatch(ctx); err != nil {
		return Result{}, err
	}
	files, err := w.close(ctx)
	return Result{Files: files, Wanted: rows.Wanted()}, err
}
