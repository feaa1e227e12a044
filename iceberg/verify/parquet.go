package verify

import (
	"bytes"
	"cmp"
	"context"
	"fmt"

	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/arrow-go/v18/parquet/metadata"
	pqschema "github.com/apache/arrow-go/v18/parquet/schema"
	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/scan"
)

// groupBatch is the number of values read from a column at a time. With a delta encoding, each
// value may be as large as a page.
const groupBatch = 32

// inside checks a data file's own metadata. Engines interpret values by the file's schema, and skip
// row groups by their statistics. It reports whether the column types match the table.
func (v *verifier) inside(ctx context.Context, t *scan.Table, f *dataFile) (right bool, _ error) {
	err := t.Parquet(ctx, &f.File, func(r *file.Reader) (err error) {
		right, err = v.columns(t, f, r)
		return err
	})
	return right, err
}

// columns implements inside for an open file.
func (v *verifier) columns(t *scan.Table, f *dataFile, r *file.Reader) (bool, error) {
	columns, current := r.MetaData().Schema, t.Metadata.CurrentSchema()
	right := true
	for i := range columns.NumColumns() {
		c := columns.Column(i)
		field, ok := current.FindFieldByID(int(c.SchemaNode().FieldID()))
		if ok && !sameValues(field.Type, c.LogicalType()) {
			v.ofFile(Mistyped, f, fmt.Sprintf("stores column %s as %s, but its type in the table is %s", c.Path(), c.LogicalType(), field.Type))
			right = false
		}
	}
	for g := range r.NumRowGroups() {
		for i := range columns.NumColumns() {
			ok, err := inStatistics(r.RowGroup(g), i)
			if err != nil {
				return false, fmt.Errorf("read column %s of %s: %w", columns.Column(i).Path(), f.FilePath(), err)
			}
			if !ok {
				v.ofFile(Hidden, f, fmt.Sprintf("has wrong statistics for column %s in row group %d, so queries may miss rows; "+
					"rewrite the file with an engine", columns.Column(i).Path(), g))
			}
		}
	}
	return right, nil
}

// sameValues reports whether a column's logical type matches the table's type. It checks the types
// whose bytes are ambiguous: timestamps and decimals.
func sameValues(t ice.Type, in pqschema.LogicalType) bool {
	switch t := t.(type) {
	case ice.TimestampTzType:
		l, ok := in.(pqschema.TimestampLogicalType)
		return !ok || l.IsAdjustedToUTC()
	case ice.TimestampType:
		l, ok := in.(pqschema.TimestampLogicalType)
		return !ok || !l.IsAdjustedToUTC()
	case ice.DecimalType:
		l, ok := in.(pqschema.DecimalLogicalType)
		return ok && int(l.Scale()) == t.Scale() && int(l.Precision()) <= t.Precision()
	}
	return true
}

// inStatistics reports whether the statistics of column i of a row group cover its values and have
// the correct null count.
func inStatistics(g *file.RowGroupReader, i int) (bool, error) {
	chunk, err := g.MetaData().ColumnChunk(i)
	if err != nil {
		return false, err
	}
	said, err := chunk.Statistics()
	if err != nil || said == nil {
		return err == nil, err
	}
	r, err := g.Column(i)
	if err != nil {
		return false, err
	}
	defer r.Close()
	by := r.Descriptor().SortOrder()
	switch r := r.(type) {
	case *file.BooleanColumnChunkReader:
		return within(said, by, r.ReadBatch, func(a, b bool) int { return cmp.Compare(number(a), number(b)) })
	case *file.Int32ColumnChunkReader:
		if by == pqschema.SortUNSIGNED {
			return within(said, by, r.ReadBatch, func(a, b int32) int { return cmp.Compare(uint32(a), uint32(b)) })
		}
		return within(said, by, r.ReadBatch, cmp.Compare)
	case *file.Int64ColumnChunkReader:
		if by == pqschema.SortUNSIGNED {
			return within(said, by, r.ReadBatch, func(a, b int64) int { return cmp.Compare(uint64(a), uint64(b)) })
		}
		return within(said, by, r.ReadBatch, cmp.Compare)
	case *file.Float32ColumnChunkReader:
		return within(said, by, r.ReadBatch, orderFloats)
	case *file.Float64ColumnChunkReader:
		return within(said, by, r.ReadBatch, orderFloats)
	case *file.ByteArrayColumnChunkReader:
		return within(said, by, r.ReadBatchInPage, func(a, b parquet.ByteArray) int { return orderBytes(by, a, b) })
	case *file.FixedLenByteArrayColumnChunkReader:
		return within(said, by, r.ReadBatchInPage, func(a, b parquet.FixedLenByteArray) int { return orderBytes(by, a, b) })
	}
	return true, nil // not an Iceberg type
}

// within reads a column chunk batch by batch and reports whether its statistics cover it.
//
// Statistics are bounds, not exact values: writers truncate long strings, pad decimals, and write
// -0.0 for 0.0. So they are compared in the column's sort order, never as raw bytes.
func within[T any](said metadata.TypedStatistics, by pqschema.SortOrder,
	read func(int64, []T, []int16, []int16) (int64, int, error), order func(a, b T) int,
) (bool, error) {
	values, def, rep := make([]T, groupBatch), make([]int16, groupBatch), make([]int16, groupBatch)
	limits, limited := said.(interface {
		Min() T
		Max() T
	})
	limited = limited && said.HasMinMax() && by != pqschema.SortUNKNOWN
	// Writers omit a very long bound, which then reads as empty.
	lower, upper := limited && len(said.EncodeMin()) > 0, limited && len(said.EncodeMax()) > 0
	nulls := int64(0)
	for {
		n, got, err := read(groupBatch, values, def, rep)
		if err != nil {
			return false, err
		}
		if n == 0 {
			return !said.HasNullCount() || nulls == said.NullCount(), nil
		}
		nulls += n - int64(got)
		for _, v := range values[:got] {
			if lower && order(v, limits.Min()) < 0 || upper && order(v, limits.Max()) > 0 {
				return false, nil
			}
		}
	}
}

func number(b bool) int {
	if b {
		return 1
	}
	return 0
}

// orderFloats compares numbers. NaN compares equal to everything, because statistics exclude NaN
// values and a NaN bound excludes nothing.
func orderFloats[T float32 | float64](a, b T) int {
	if a != a || b != b {
		return 0
	}
	return cmp.Compare(a, b)
}

// orderBytes compares strings byte by byte, and decimals (sort order signed) as numbers.
func orderBytes(by pqschema.SortOrder, a, b []byte) int {
	if by == pqschema.SortUNSIGNED {
		return bytes.Compare(a, b)
	}
	x, okX := columns.ParseDecimal(a)
	y, okY := columns.ParseDecimal(b)
	if !okX || !okY {
		return 0 // more than 38 digits: Iceberg has no such type
	}
	return x.Cmp(y)
}
