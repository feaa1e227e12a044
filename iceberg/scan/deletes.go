package scan

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	ice "github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table/dv"

	"tidewater/internal/tablefile"
)

// deleteFilter holds the positions and values that the delete files of one data file remove.
type deleteFilter struct {
	positions *dv.RoaringPositionBitmap
	values    []*deletedValues
	compared  int // the ids in values
}

// deletedValues holds the rows of all equality deletes that compare the same fields.
type deletedValues struct {
	ids    []int             // sorted
	fields []ice.NestedField // from keyFields
	keys   map[string]struct{}
}

// deletes reads the delete files of a part.
func (r *partReader) deletes(ctx context.Context, p *Part) (*deleteFilter, error) {
	d := &deleteFilter{positions: dv.NewRoaringPositionBitmap()}
	for _, f := range p.deletes {
		var err error
		switch {
		case f.vector():
			var vector *dv.RoaringPositionBitmap
			vector, err = dv.ReadDV(r.bucket, f.DataFile)
			if err = tablefile.LibraryError(err); err == nil {
				err = addVector(d.positions, vector)
			}
		case f.ContentType() == ice.EntryContentPosDeletes:
			err = r.readPositions(ctx, f, p, d)
		default:
			err = r.readValues(ctx, f, d)
		}
		if err != nil {
			return nil, fmt.Errorf("delete file %s: %w", f.FilePath(), err)
		}
	}
	return d, nil
}

// joinedPositionsMax limits the positions in several deletion vectors for one data file.
const joinedPositionsMax = 1 << 20

// addVector adds a deletion vector to those of the same data file. The specification allows only
// one, but engines have written more. The caller must not use vector afterwards.
func addVector(to, vector *dv.RoaringPositionBitmap) error {
	if to.IsEmpty() { // it can still have empty runs
		*to = *vector
		return nil
	}
	if to.Cardinality()+vector.Cardinality() > joinedPositionsMax {
		return fmt.Errorf("%w: its data file has several deletion vectors, with over %d positions", tablefile.ErrRefused, joinedPositionsMax)
	}
	// The library's union copies a list of runs for each position, which can take minutes.
	joined := dv.NewRoaringPositionBitmap()
	for _, one := range []*dv.RoaringPositionBitmap{to, vector} {
		for position := range one.Positions() {
			joined.Set(position)
		}
	}
	*to = *joined
	return nil
}

// readPositions adds the rows of a position delete file that name the part.
func (r *partReader) readPositions(ctx context.Context, f *entry, p *Part, d *deleteFilter) error {
	return r.eachPosition(ctx, f.FilePath(), f.FileFormat(), func(path string, position int64) error {
		if path == p.FilePath() && position >= 0 && position < tablefile.RowsMax {
			d.positions.Set(uint64(position))
		}
		return nil
	})
}

// readValues adds the rows of an equality delete file.
func (r *partReader) readValues(ctx context.Context, f *entry, d *deleteFilter) error {
	ids := slices.Compact(slices.Sorted(slices.Values(f.EqualityFieldIDs())))
	at := slices.IndexFunc(d.values, func(v *deletedValues) bool { return slices.Equal(v.ids, ids) })
	if at < 0 {
		if d.compared += len(ids); d.compared > comparedMax {
			return errCompared
		}
		fields, err := r.t.keyFields(ids)
		if err != nil {
			return err
		}
		at, d.values = len(d.values), append(d.values, &deletedValues{ids: ids, fields: fields, keys: map[string]struct{}{}})
	}
	fields := d.values[at].fields
	return r.project(ctx, f, [][]ice.NestedField{fields}, ids, func(b []arrow.RecordBatch) error {
		eachKey(b[0], fields, ids, func(_ int, key []byte) { d.values[at].keys[string(key)] = struct{}{} })
		return nil
	})
}

// in returns which rows of a batch are deleted. The batch has the given fields, and starts at the
// given row position in its file.
func (d *deleteFilter) in(b arrow.RecordBatch, fields []ice.NestedField, position int64) []bool {
	gone := make([]bool, b.NumRows())
	for i := range gone {
		gone[i] = d.positions.Contains(uint64(position) + uint64(i))
	}
	for _, v := range d.values {
		eachKey(b, fields, v.ids, func(row int, key []byte) {
			if _, ok := v.keys[string(key)]; ok {
				gone[row] = true
			}
		})
	}
	return gone
}

// comparedMax limits the fields that the equality deletes of one data file compare. A field counts
// once for each set of fields that has it, because each set needs a pass over the rows. That work
// cannot be cancelled inside a batch.
const comparedMax = 4096

var errCompared = fmt.Errorf("%w: the equality deletes of one data file compare over %d columns together: rewrite the data file with an engine",
	tablefile.ErrRefused, comparedMax)

// keyFields returns columns that have the fields with the ids, and no others. A delete still
// applies after its field was dropped, so each field has the type of the last schema that had it.
func (t *Table) keyFields(ids []int) (fields []ice.NestedField, _ error) {
	switch {
	case len(ids) == 0:
		return nil, fmt.Errorf("%w: its manifest lists no columns to compare", tablefile.ErrRefused)
	case len(ids) > comparedMax:
		return nil, errCompared
	}
	missing := setOf(ids)
	addFrom := func(sc *ice.Schema) {
		columns := sc.Fields()
		takePaths(columns, missing, nil, func(_ int, path []int) { fields = withPath(fields, columns, path) })
	}
	// A user chooses both the ids and the schemas, so each schema gets only one pass.
	if addFrom(t.Metadata.CurrentSchema()); len(missing) > 0 {
		for _, sc := range slices.Backward(t.Metadata.Schemas()) {
			addFrom(sc)
		}
	}
	// A field that was found is still missing if its id is that of a struct in another schema.
	paths := pathsTo(fields, ids)
	for _, id := range ids {
		if paths[id] == nil {
			return nil, fmt.Errorf("%w: it compares the field with id %d, which is no primitive field of the table outside lists and maps",
				tablefile.ErrRefused, id)
		}
	}
	return fields, nil
}

func setOf(ids []int) map[int]bool {
	set := make(map[int]bool, len(ids))
	for _, id := range ids {
		set[id] = true
	}
	return set
}

// withPath adds the field at a path of columns to fields, with the structs around it.
func withPath(fields, columns []ice.NestedField, path []int) []ice.NestedField {
	from := columns[path[0]]
	at := slices.IndexFunc(fields, func(f ice.NestedField) bool { return f.ID == from.ID })
	if at < 0 {
		// Fields of different schemas may have the same name, and a file may lack a dropped one.
		f := from
		f.Name, f.Required = fmt.Sprintf("field %d", f.ID), false
		if len(path) > 1 {
			f.Type = &ice.StructType{}
		}
		at, fields = len(fields), append(fields, f)
	}
	if inner, ok := fields[at].Type.(*ice.StructType); ok && len(path) > 1 {
		inner.FieldList = withPath(inner.FieldList, from.Type.(*ice.StructType).FieldList, path[1:])
	}
	return fields
}

// pathsTo returns the indexes that lead through structs to the primitive fields with the ids.
func pathsTo(fields []ice.NestedField, ids []int) map[int][]int {
	paths := make(map[int][]int, len(ids))
	takePaths(fields, setOf(ids), nil, func(id int, path []int) { paths[id] = slices.Clone(path) })
	return paths
}

// takePaths calls fn for each primitive field outside lists and maps whose id is missing, and
// removes that id. above leads to fields. A path is valid during the call only.
func takePaths(fields []ice.NestedField, missing map[int]bool, above []int, fn func(id int, path []int)) {
	path := append(above, 0)
	for i, f := range fields {
		path[len(above)] = i
		if _, primitive := f.Type.(ice.PrimitiveType); primitive && missing[f.ID] {
			delete(missing, f.ID)
			fn(f.ID, path)
		} else if inner, ok := f.Type.(*ice.StructType); ok {
			takePaths(inner.FieldList, missing, path, fn)
		}
	}
}

// eachKey calls fn with a key for each row of a batch. Two keys are equal if the fields with the
// ids are. The key is valid during the call only.
func eachKey(b arrow.RecordBatch, fields []ice.NestedField, ids []int, fn func(row int, key []byte)) {
	// Each chain has the structs around a field, and then the field.
	chains, paths := make([][]arrow.Array, len(ids)), pathsTo(fields, ids)
	for i, id := range ids {
		path := paths[id]
		chains[i] = []arrow.Array{b.Column(path[0])}
		for level, at := range path[1:] {
			chains[i] = append(chains[i], chains[i][level].(*array.Struct).Field(at))
		}
	}
	var key []byte
	for row := range int(b.NumRows()) {
		key = key[:0]
		for _, chain := range chains {
			if slices.ContainsFunc(chain, func(a arrow.Array) bool { return a.IsNull(row) }) {
				key = append(key, 0)
				continue
			}
			value := valueBytes(chain[len(chain)-1], row)
			key = append(binary.AppendUvarint(key, uint64(len(value))+1), value...)
		}
		fn(row, key)
	}
}

// valueBytes returns a byte representation of a non-null value.
func valueBytes(a arrow.Array, row int) []byte {
	switch a := a.(type) {
	case array.ExtensionArray:
		return valueBytes(a.Storage(), row)
	case *array.Binary:
		return a.Value(row)
	}
	if t, ok := a.DataType().(arrow.FixedWidthDataType); ok && t.BitWidth() >= 8 {
		width := t.BitWidth() / 8
		return a.Data().Buffers()[1].Bytes()[(a.Data().Offset()+row)*width:][:width]
	}
	return []byte(a.ValueStr(row))
}
