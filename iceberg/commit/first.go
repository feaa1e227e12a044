package commit

import (
	"context"
	"errors"
	"fmt"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// firstBytesMax is how much of a topic's log is looked through for the columns that its table is
// to be partitioned by: so many bytes as they lie there, and so many of values.
const firstBytesMax = 16 << 20

// errNoValues: a table cannot be made before there are values, and this is no fault.
var errNoValues = errors.New("the table is made with the first values, for its partition spec")

// errEnough ends a look at the log.
var errEnough = errors.New("enough was read")

// limitedSource is a partition of which a bounded part is read.
type limitedSource struct {
	translate.Source
	left *int
}

// Read implements translate.Source.
func (s limitedSource) Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	if *s.left <= 0 {
		return logio.ReadResult{}, errEnough
	}
	got, err := s.Source.Read(ctx, r)
	for _, b := range got.Batches {
		*s.left -= len(b)
	}
	return got, err
}

// firstColumns adds the columns of the log's first values to sc, until those of spec are there:
// a table is partitioned when it is created, and has no columns yet if the values bring them.
func firstColumns(ctx context.Context, cfg *Config, t *snapshot.Table, sc *ice.Schema, spec specText) (*ice.Schema, *ice.PartitionSpec, error) {
	builder, err := columns.NewBuilder(sc, cfg.Topic.Mode.Columns())
	if err != nil {
		return nil, nil, err
	}
	rows := mode.NewRows(cfg.Topic.Rows(), builder, mode.Table{Schema: sc})
	bound, why := spec.bind(sc)
	seen, left := 0, firstBytesMax
	look := func(rec *record.Record) error {
		seen += 1 + len(rec.Value)
		// Only the columns that a value requires matter here, so the row is dropped at once.
		_, _, err := rows.Append(ctx, 0, rec)
		builder.Reset()
		if err != nil && !errors.Is(err, mode.ErrColumns) {
			return err
		}
		for _, one := range rows.Wanted() {
			if next, _, err := columns.Evolve(sc, sc.HighestFieldID(), one, nil); err == nil {
				sc = next
			}
			bound, why = spec.bind(sc)
		}
		if why == nil || seen > firstBytesMax {
			return errEnough
		}
		return nil
	}
	for _, s := range cfg.Sources() {
		end := cfg.BucketEnd(s.ID())
		o, err := s.Offsets()
		if err != nil {
			return nil, nil, fmt.Errorf("read offsets of partition %s: %w", s.ID(), err)
		}
		err = translate.SomeRecords(ctx, limitedSource{s, &left}, o.LogStart, min(o.LastStable, end), look)
		if errors.Is(err, errEnough) {
			break
		}
		if err != nil {
			return nil, nil, err
		}
	}
	switch {
	case why == nil:
		return sc, bound, nil
	case errors.Is(why, errTransform):
		return nil, nil, t.Stopped(why.Error() + "; change tidewater.iceberg.partition.spec, or fix the type with tidewater.iceberg.json.schema")
	case seen == 0:
		return nil, nil, errNoValues
	}
	return nil, nil, t.Stopped(why.Error() + ": none of the first values has it; change tidewater.iceberg.partition.spec, or write such a value")
}
