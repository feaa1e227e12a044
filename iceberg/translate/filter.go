package translate

import (
	"context"
	"errors"
	"fmt"
	"slices"

	pqschema "github.com/apache/arrow-go/v18/parquet/schema"
	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/internal/limit/turns"
)

// ErrOtherLayout reports a data file whose rows cannot be copied, such as one that an engine wrote.
var ErrOtherLayout = errors.New("the data file was not written by a translator")

// FilterFile writes the rows of the request's only file for which keep is true into new files of
// about cfg.FileBytes. No snapshot refers to them yet. They have no columns of row lineage, so
// their rows get new ids.
//
// A user can replace the file, and its size says nothing about that of its rows or of their copy.
func FilterFile(ctx context.Context, cfg Config, request MergeRequest, keep func(partition int32, offset int64) bool) ([]ice.DataFile, error) {
	cfg.withDefaults()
	from := mergeSource{MergeFile: request.Files[0], memoryMax: 2 * groupBytesMax}
	// The largest row group is in memory as a page and in a builder. The writer reserves the rest.
	var memory turns.Reservation
	defer memory.Release()
	err := memory.Grow(ctx, int64(groupBytesMax+from.memoryMax))
	if err != nil {
		return nil, err
	}
	if from.open, err = cfg.FS.Parquet(ctx, from.Path); err != nil {
		return nil, err
	}
	if err := memory.Grow(ctx, int64(groupBytesMax+from.memoryMax)+from.open.FooterMemory); err != nil {
		return nil, err
	}
	shapes := newSchemaResolver(request.Schemas)
	id := shapes.of(from.open, from.MergeFile)
	if id == NoSchema {
		return nil, fmt.Errorf("%s: %w", from.Path, ErrOtherLayout)
	}
	sc := shapes.schemas[id]
	all, err1 := columns.NewBuilder(sc, &columns.Type{Kind: columns.Struct})
	kept, err2 := columns.NewBuilder(sc, &columns.Type{Kind: columns.Struct})
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}
	w := &writer{cfg: &cfg, target: Target{Schema: sc, Spec: request.Spec, Location: request.Location},
		rows: kept, parquet: pqschema.NewSchema(shapes.nodes[id])}
	defer w.memory.Release()
	// Filter one row group at a time: all receives its rows, and kept receives those to write.
	err = copyRows(ctx, &cfg, from, all, func(int64) error {
		defer all.Reset()
		if err := filterRows(all, kept, keep); err != nil {
			return err
		}
		return w.reservedGroup(ctx, request.Partition, 0)
	})
	if errors.Is(err, errLarge) {
		return nil, fmt.Errorf("%w: %w", ErrOtherLayout, err)
	} else if err != nil {
		return nil, err
	}
	return w.close(ctx)
}

// filterRows copies the rows for which keep returns true to another builder with the same columns.
func filterRows(from, to *columns.Builder, keep func(partition int32, offset int64) bool) error {
	var partitions []int32
	var offsets []int64
	for _, c := range from.Leaves() {
		if slices.Equal(c.Path, []string{columns.ColumnPartition}) {
			partitions = c.Ints
		} else if slices.Equal(c.Path, []string{columns.ColumnOffset}) {
			offsets = c.Longs
		}
	}
	if len(partitions) != from.Rows() || len(offsets) != from.Rows() {
		return ErrOtherLayout
	}
	return keepRows(from, to, func(row int) bool { return keep(partitions[row], offsets[row]) })
}

// keepRows is filterRows for a function of the row's number in from.
func keepRows(from, to *columns.Builder, keep func(row int) bool) error {
	stays, n := make([]bool, from.Rows()), 0
	for row := range stays {
		if stays[row] = keep(row); stays[row] {
			n++
		}
	}
	for i, c := range from.Leaves() {
		filterColumn(c, to.Leaves()[i], stays)
	}
	return to.Filled(n)
}

// filterColumn copies the entries of the rows that stay. A row begins with repetition level 0, and
// an entry has a value only at the highest definition level.
func filterColumn(from, to *columns.Column, stays []bool) {
	row, value := -1, -1
	// A required column outside lists and maps has no levels, and exactly one entry per row.
	for entry := range max(len(from.Def), len(stays)) {
		if from.MaxRep == 0 || from.Rep[entry] == 0 {
			row++
		}
		defined := from.MaxDef == 0 || from.Def[entry] == from.MaxDef
		if defined {
			value++
		}
		if !stays[row] {
			continue
		}
		if from.MaxDef > 0 {
			to.Def = append(to.Def, from.Def[entry])
		}
		if from.MaxRep > 0 {
			to.Rep = append(to.Rep, from.Rep[entry])
		}
		if defined {
			copyValue(from, to, value)
		}
	}
}

func copyValue(from, to *columns.Column, i int) {
	switch from.Store {
	case columns.Bools:
		to.Bools = append(to.Bools, from.Bools[i])
	case columns.Ints:
		to.Ints = append(to.Ints, from.Ints[i])
	case columns.Longs:
		to.Longs = append(to.Longs, from.Longs[i])
	case columns.Floats:
		to.Floats = append(to.Floats, from.Floats[i])
	case columns.Doubles:
		to.Doubles = append(to.Doubles, from.Doubles[i])
	default:
		start := 0
		if i > 0 {
			start = from.Ends[i-1]
		}
		to.Data = append(to.Data, from.Data[start:from.Ends[i]]...)
		to.Ends = append(to.Ends, len(to.Data))
	}
}
