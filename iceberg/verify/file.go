package verify

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/scan"
)

// dataFile pairs a file's manifest entry with what its rows contain. Engines use the entry to skip
// the file, or to compute count, min and max without reading it.
type dataFile struct {
	scan.File
	tableKind tableKind
	tuple     map[int]any // by partition field id
	rows      int64
	columns   map[int]*column // by field id
	// exact is set if each row is read exactly once, so that the counts must match.
	exact bool
}

// column is a leaf column of a file, with its metrics from the manifest and from its rows.
type column struct {
	name                   string
	lower, upper           []byte // nil when the manifest has none
	lowerFound, upperFound bool   // a row has the value of the bound
	values, nulls, nans    count
	text                   bool // text bounds may be truncated, and then match no row
	reported               bool // a hidden row was reported; one per column is enough
}

// count holds a count from the manifest (listed, valid if known) and from the rows (found).
type count struct {
	listed, found int64
	known         bool
}

func countOf(listed map[int]int64, id int) count {
	n, ok := listed[id]
	return count{listed: n, known: ok}
}

// none reports whether the manifest says that the count is zero.
func (c *count) none() bool { return c.known && c.listed == 0 }

// listed reads the manifests of both tables. It reports whether the rows can be read: all files
// exist and have the table's column types.
func (v *verifier) listed(ctx context.Context) (bool, error) {
	whole := true
	for where, t := range v.places() {
		if t == nil {
			continue
		}
		files, deletes, err := t.Files(ctx)
		if err != nil {
			return false, err
		}
		t = t.Expecting(len(files), func(i int) string { return files[i].FilePath() })
		for i := range files {
			f := &dataFile{File: files[i], tableKind: tableKind(where), exact: !deletes, tuple: files[i].Partition(), columns: map[int]*column{}}
			if other := v.files[f.FilePath()]; other != nil {
				other.exact = false // its rows are read, and found, twice
				continue
			}
			v.files[f.FilePath()] = f
			size, ok, err := t.Size(ctx, &f.File)
			if err != nil {
				return false, fmt.Errorf("look for %s: %w", f.FilePath(), err)
			}
			if !ok {
				whole = false
				v.ofFile(Gone, f, "is listed in a manifest but missing from the bucket")
			} else if size != f.FileSizeBytes() {
				v.ofFile(Miscounted, f, fmt.Sprintf("has %d bytes, but its manifest says %d", size, f.FileSizeBytes()))
			}
			v.inRanges(f)
			if !ok {
				continue
			}
			right, err := v.inside(ctx, t, f)
			if err != nil {
				return false, err
			}
			whole = whole && right
		}
	}
	return whole, nil
}

// ofFile records a difference that concerns a whole file.
func (v *verifier) ofFile(k Kind, f *dataFile, detail string) {
	v.differ(k, -1, -1, fmt.Sprintf("file %s of the %s %s", f.FilePath(), f.tableKind, detail))
}

// inRanges checks that the partition bounds in the manifest list cover the file's partition values.
// Otherwise engines skip its manifest.
func (v *verifier) inRanges(f *dataFile) {
	for i := range min(len(f.Ranges), f.Spec.NumFields()) {
		r, field := f.Ranges[i], f.Spec.Field(i)
		value := plain(f.tuple[field.FieldID])
		if isNaN(value) {
			continue // bounds exclude NaN
		}
		// Missing bounds mean that the manifest has only nulls.
		if value == nil && !r.ContainsNull ||
			value != nil && (r.LowerBound == nil || order(value, *r.LowerBound) < 0 || r.UpperBound == nil || order(value, *r.UpperBound) > 0) {
			v.ofFile(Hidden, f, fmt.Sprintf("has %s = %v, which is outside the partition bounds of its manifest in the manifest list", field.Name, value))
		}
	}
}

// fileRows checks a batch against the manifest entry of its file.
func (v *verifier) fileRows(location string, b *batch) error {
	f := v.files[location]
	f.rows += b.NumRows()
	leaves := map[int]leaf{}
	for _, field := range v.places()[b.tableKind].Metadata.CurrentSchema().Fields() {
		if at := b.Schema().FieldIndices(field.Name); len(at) == 1 {
			addLeaves(leaves, field, field.Name, []arrow.Array{b.Column(at[0])})
		}
	}
	for _, id := range slices.Sorted(maps.Keys(leaves)) {
		l := leaves[id]
		v.inBounds(f, b, id, &l)
	}
	for _, field := range f.Spec.Fields() {
		l, ok := leaves[field.SourceID()]
		if _, unknown := field.Transform.(ice.UnknownTransform); !ok || unknown {
			continue
		}
		if err := v.inPartition(f, b, field, &l); err != nil {
			return err
		}
	}
	return nil
}

func isNaN(v any) bool {
	d, ok := v.(float64)
	return ok && math.IsNaN(d)
}

// inPartition checks that rows have the file's value of a partition field.
func (v *verifier) inPartition(f *dataFile, b *batch, field ice.PartitionField, l *leaf) error {
	want := plain(f.tuple[field.FieldID])
	for i := range int(b.NumRows()) {
		got, err := transformed(field.Transform, l.typ, l.value(i))
		if err != nil {
			return fmt.Errorf("partition field %s: %w", field.Name, err)
		}
		if got != want && !(isNaN(got) && isNaN(want)) {
			v.differ(Misplaced, b.partitions.Value(i), b.offsets.Value(i),
				fmt.Sprintf("%s is %v, but the row is in file %s of the %s, whose partition value is %v", field.Name, got, f.FilePath(), f.tableKind, want))
			return nil
		}
	}
	return nil
}

// inBounds checks that the file's manifest entry allows every value of a leaf column. Otherwise
// engines may skip the file.
func (v *verifier) inBounds(f *dataFile, b *batch, id int, l *leaf) {
	c := f.columns[id]
	if c == nil {
		c = &column{name: l.name, lower: f.LowerBoundValues()[id], upper: f.UpperBoundValues()[id],
			values: countOf(f.ValueCounts(), id), nulls: countOf(f.NullValueCounts(), id), nans: countOf(f.NaNValueCounts(), id)}
		f.columns[id] = c
	}
	for i := range int(b.NumRows()) {
		if c.rulesOut(l, i) && !c.reported {
			c.reported = true
			v.differ(Hidden, b.partitions.Value(i), b.offsets.Value(i),
				fmt.Sprintf("the manifest entry for file %s of the %s excludes this row's value in column %s, so queries may miss the row",
					f.FilePath(), f.tableKind, l.name))
		}
	}
}

// rulesOut reports whether the manifest excludes the value of row i. It also counts the row.
func (c *column) rulesOut(l *leaf, i int) bool {
	if l.null(i) {
		c.nulls.found++
		return c.nulls.none()
	}
	if c.values.known && c.nulls.known && c.values.listed == c.nulls.listed {
		return true
	}
	if c.lower == nil && c.upper == nil && !c.nans.known {
		return false
	}
	value := l.value(i)
	if isNaN(value) {
		c.nans.found++
		return c.nans.none() // bounds exclude NaN
	}
	_, c.text = value.(string)
	var lower, upper int
	if c.lower != nil {
		lower = order(value, c.lower)
	}
	if c.upper != nil {
		upper = order(value, c.upper)
	}
	c.lowerFound, c.upperFound = c.lowerFound || lower == 0, c.upperFound || upper == 0
	return lower < 0 || upper > 0
}

// counts checks the values that engines take from manifests alone. Call it after all rows were
// read.
func (v *verifier) counts() {
	for _, location := range slices.Sorted(maps.Keys(v.files)) {
		f := v.files[location]
		if !f.exact {
			continue
		}
		if f.rows != f.Count() {
			v.ofFile(Miscounted, f, fmt.Sprintf("has %d rows, but its manifest says %d", f.rows, f.Count()))
		}
		for _, id := range slices.Sorted(maps.Keys(f.columns)) {
			v.columnCounts(f, f.columns[id])
		}
	}
}

func (v *verifier) columnCounts(f *dataFile, c *column) {
	if c.reported {
		return
	}
	c.values.found = f.rows
	for _, n := range []struct {
		of string
		count
	}{{"values", c.values}, {"nulls", c.nulls}, {"NaNs", c.nans}} {
		if n.known && n.found != n.listed {
			v.ofFile(Miscounted, f, fmt.Sprintf("has %d %s in column %s, but its manifest says %d", n.found, n.of, c.name, n.listed))
		}
	}
	if !c.text && (c.lower != nil && !c.lowerFound || c.upper != nil && !c.upperFound) {
		v.ofFile(Miscounted, f, fmt.Sprintf("has a minimum or maximum value in column %s that differs from the bound in its manifest", c.name))
	}
}
