package translate

import (
	"context"
	"errors"
	"fmt"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/mode"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// sampledBytesMax bounds the stored bytes that Sample reads, and also the bytes of their values.
const sampledBytesMax = 16 << 20

var errSlowSample = errors.New("ran out of time to find the fields of tidewater.iceberg.partition.spec in the first values; " +
	"if this repeats, check their names, or declare them in tidewater.iceberg.json.schema")

// limitedSource is a partition of which a bounded part is read.
type limitedSource struct {
	Source
	left *int
}

// Read implements Source.
func (s limitedSource) Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	if *s.left <= 0 {
		return logio.ReadResult{}, errLookedEnough
	}
	got, err := s.Source.Read(ctx, r)
	*s.left -= got.Size()
	return got, err
}

// Sample reads the first stable records of a request's ranges, and writes no files. It calls wanted
// with the types for which the table lacks columns, until that returns true. It reports whether it
// has found a record. It fails if Config.Overdue returns true first.
func Sample(ctx context.Context, cfg Config, request Request, wanted func([]*columns.Type) (enough bool)) (hasRecords bool, _ error) {
	builder, err := columns.NewBuilder(request.Table.Schema, request.Mode.Columns())
	if err != nil {
		return false, err
	}
	rows := mode.NewRows(request.Mode, builder, mode.Table{Schema: request.Table.Schema})
	seen, left := 0, sampledBytesMax
	look := func(rec *record.Record) error {
		seen += 1 + len(rec.Value)
		// Only the columns that a value requires matter here, so the row is dropped at once.
		_, _, err := rows.Append(ctx, 0, rec)
		builder.Reset()
		if err != nil && !errors.Is(err, mode.ErrColumns) {
			return err
		}
		if types := rows.Wanted(); len(types) > 0 && wanted(types) || seen > sampledBytesMax {
			return errLookedEnough
		}
		if cfg.Overdue != nil && cfg.Overdue() {
			return errSlowSample
		}
		return nil
	}
	for _, r := range request.Ranges {
		o, err := r.Source.Offsets()
		if err != nil {
			return false, fmt.Errorf("read offsets of partition %s: %w", r.Source.ID(), err)
		}
		err = SomeRecords(ctx, limitedSource{r.Source, &left}, max(r.From, o.LogStart), min(r.To, o.LastStable), look)
		if errors.Is(err, errLookedEnough) {
			break
		}
		if err != nil {
			return false, err
		}
	}
	return seen > 0, nil
}
