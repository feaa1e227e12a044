package commit

import (
	"context"
	"errors"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
)

// errNoValues: a table cannot be made before there are values, and this is no fault.
var errNoValues = errors.New("the table is made with the first values, for its partition spec")

// firstColumns adds the columns of the log's first values to sc, until those of spec are there:
// a table is partitioned when it is created, and has no columns yet if the values bring them.
func firstColumns(ctx context.Context, cfg *Config, t *snapshot.Table, sc *ice.Schema, spec specText) (*ice.Schema, *ice.PartitionSpec, error) {
	request := translate.Request{Table: translate.Target{Schema: sc, Spec: *ice.UnpartitionedSpec}, Mode: cfg.Topic.Rows()}
	for _, s := range cfg.Sources() {
		request.Ranges = append(request.Ranges, translate.Range{Source: s, To: cfg.BucketEnd(s.ID())})
	}
	bound, why := spec.bind(sc)
	hasRecords, err := cfg.Topic.executor().Sample(ctx, translate.Config{Log: cfg.Log}, request, func(wanted []*columns.Type) bool {
		for _, one := range wanted {
			spec.declareTimes(one, "")
			if next, _, err := columns.Evolve(sc, columns.HighestFieldID(sc), one, nil); err == nil {
				sc = next
			}
		}
		bound, why = spec.bind(sc)
		return why == nil
	})
	switch {
	case err != nil:
		return nil, nil, err
	case why == nil:
		return sc, bound, nil
	case errors.Is(why, errTransform):
		return nil, nil, t.Stopped(why.Error() + "; change tidewater.iceberg.partition.spec, or fix the type with tidewater.iceberg.json.schema. " +
			`A number that is a time needs its unit there, as in {"properties": {"at": {"format": "epoch-millis"}}}`)
	case !hasRecords:
		return nil, nil, errNoValues
	}
	return nil, nil, t.Stopped(why.Error() + ": none of the first values has it; change tidewater.iceberg.partition.spec, or write such a value")
}

// declareTimes makes a timestamp of each string of plain JSON that the spec treats as a time. So a
// first value such as "unknown" cannot stop the table. prefix is the path of the struct t.
func (s specText) declareTimes(t *columns.Type, prefix string) {
	if t.OfKeys {
		prefix = columns.ColumnKeyFields + "."
	}
	for _, f := range t.Fields {
		s.declareTimes(f.Type, prefix+f.Name+".")
		for _, by := range s {
			ofDays := by.transform == "year" || by.transform == "month" || by.transform == "day"
			if !f.Inferred || by.column != prefix+f.Name || !ofDays && by.transform != "hour" {
				continue
			}
			if f.Type.Kind == columns.String || f.Type.Kind == columns.Date && !ofDays {
				f.Type.Kind = columns.Timestamp
			}
		}
	}
}
