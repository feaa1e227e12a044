package upsert

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	arrowmemory "github.com/apache/arrow-go/v18/arrow/memory"
	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/translate"
	"tidewater/internal/limit/turns"
	"tidewater/internal/objstore"
)

// A row may have placeholders for values that its update has left alone (mode.IsPlaceholder). The
// round writes its files with them. Carry then writes those files again, with the values of earlier
// rows:
//
//	table        round
//	a  B  c  ─►  A  ?  ?  ─►  ?  ?  C  ─►  ?  ?  ?      the last row gets A, B and C
//
// Only the last row of each key needs its values. The earlier ones are deleted in the same commit.
// sources.go says which rows may give a value.

// carriedBytesMax bounds the values in memory. Each placeholder counts as carriedCost bytes more. A
// small event can stand for a large value, so this is about the size of a round's records.
const carriedBytesMax, carriedCost = 32 << 20, 1024

// A file that Carry adds to a round counts as addedFileCost bytes, and columnCost for each column.
const addedFileCost, columnCost = 32 << 10, 200

// overflowFieldsMax limits the placeholders in a row's overflow that get values. Others stay lost.
const overflowFieldsMax = 2000

// valuesHeader is the last header but one of a row that has values from a later position than its
// own. It has that position as text.
const valuesHeader = "__debezium.values.lsn"

// ErrCarriesTooMuch reports that the values which a round carries do not fit into memory. A shorter
// round may fit.
var ErrCarriesTooMuch = errors.New("the unchanged values of the round's rows need too much memory")

// partialRow is a row that may have placeholders.
type partialRow struct {
	row RowID
	// from are the earlier rows that may have its values, the newest first.
	from []valueSource
	// values has an entry for each field with a placeholder, by name.
	values map[string]*carriedValue
}

// carriedValue is the best value so far.
type carriedValue struct {
	column string      // of the field; empty if it has none
	value  arrow.Array // of one element; nil for null
	exact  []byte      // its member of the overflow, or nil
	rank   int         // twice the index of its source, plus 1 for a deleted row; lower is better
	ahead  int64       // the position in the source as of which it is right
}

// lost reports whether no earlier row has the value. Debezium never leaves a null out.
func (v *carriedValue) lost() bool { return v.value == nil && v.exact == nil }

func (v *carriedValue) bytes() int {
	if v.value == nil {
		return len(v.exact)
	}
	return len(v.exact) + int(v.value.Data().SizeInBytes())
}

// Carries reports whether rows of the round may have placeholders.
func (p *Plan) Carries() bool { return p.hasCarries }

// WriteFunc writes data files of a table. fill adds the rows, and calls next after each batch.
type WriteFunc func(fill func(rows *columns.Builder, next func() error) error) ([]ice.DataFile, error)

// valueCarrier is the state of one Carry.
type valueCarrier struct {
	t     *Table
	s     Snapshot
	byRow map[RowID]*partialRow
	// fieldOf has the field of each column of values, and columnOf the last column of each field.
	fieldOf, columnOf map[string]string
	// names are the columns that have placeholders, and bytes is the size of the values for them.
	names   map[string]bool
	bytes   int
	sources int // of all partial rows
	limited bool
	memory  turns.Reservation
}

// Carry returns the files of a round without placeholders, and counts the values that no earlier
// row has. Those are null. sc is the table's schema with its notes. If limited is set, the error
// may be ErrCarriesTooMuch.
func (t *Table) Carry(ctx context.Context, s Snapshot, p *Plan, files []ice.DataFile, sc *ice.Schema, limited bool,
	write WriteFunc,
) (_ []ice.DataFile, lost int64, _ error) {
	c := &valueCarrier{t: t, s: s, byRow: map[RowID]*partialRow{}, names: map[string]bool{}, limited: limited}
	defer c.memory.Release()
	defer func() { p.carries = nil }() // the plan outlives the reservation for their values
	c.fieldOf, c.columnOf = columns.FieldNames(sc)
	for _, one := range p.carries {
		c.byRow[one.row] = one
		c.sources += len(one.from)
	}
	// First find the placeholders. A file without any stays as it is, but may have values for the
	// others.
	var same []ice.DataFile
	var all, again []*scan.Part
	for _, f := range files {
		part := scan.NewPart(f)
		found, err := c.findPlaceholders(ctx, part)
		if err != nil {
			return nil, 0, err
		}
		if all = append(all, part); found {
			again = append(again, part)
		} else {
			same = append(same, f)
		}
	}
	if len(again) == 0 {
		return files, 0, nil
	}
	// Then read the values. The rows of the round come first, because they often have all of them, and
	// the files of the table then need not be opened.
	old, err := s.Parts(ctx)
	if err == nil {
		err = c.readValues(ctx, all, true)
	}
	if err == nil {
		err = c.readValues(ctx, old, false)
	}
	for i := 0; err == nil && i < len(t.former); i++ {
		if err = c.readValues(ctx, t.former[i:i+1], false); errors.Is(err, objstore.ErrNotFound) {
			err = nil // no snapshot keeps the file
		}
	}
	if err != nil {
		return nil, 0, err
	}
	for _, one := range p.carries {
		for v := range maps.Values(one.values) {
			if v.lost() {
				lost++
			}
		}
	}
	// Last, write the files with placeholders again. Their first versions stay orphans.
	written, err := c.rewrite(ctx, again, write)
	if err == nil && rowsOf(written) != rowsOf(files)-rowsOf(same) { // a safeguard, as in a merge
		err = fmt.Errorf("the files with the carried values have %d rows instead of %d", rowsOf(written), rowsOf(files)-rowsOf(same))
	}
	return append(same, written...), lost, err
}

// rewrite writes the rows of each file with their values. They stay in one table partition, unless
// that depends on a carried value. Then each row may need a file of its own.
func (c *valueCarrier) rewrite(ctx context.Context, parts []*scan.Part, write WriteFunc) (written []ice.DataFile, _ error) {
	for _, part := range parts {
		files, err := write(func(rows *columns.Builder, next func() error) error { return c.copyRows(ctx, part, rows, next) })
		if c.limited && errors.Is(err, translate.ErrManyPartitions) {
			return nil, ErrCarriesTooMuch
		}
		if err == nil && len(files) > 1 {
			err = c.count(ctx, (len(files)-1)*(addedFileCost+columnCost*len(files[0].ValueCounts())))
		}
		if err != nil {
			return nil, err
		}
		written = append(written, files...)
	}
	return written, nil
}

func rowsOf(files []ice.DataFile) (n int64) {
	for _, f := range files {
		n += f.Count()
	}
	return n
}

// writable returns the names of the columns that a round writes.
func (c *valueCarrier) writable() (names []string) {
	for _, f := range c.s.Rows.Metadata.CurrentSchema().Fields() {
		if columns.Writable(f.Type) {
			names = append(names, f.Name)
		}
	}
	return names
}

// eachBatch calls fn with the batches of a file, and the ids of their rows.
func (c *valueCarrier) eachBatch(ctx context.Context, part *scan.Part, names []string, fn func(b arrow.RecordBatch, ids []RowID) error) error {
	var ids []RowID
	// Whole includes the deleted rows, so that a caller can count positions.
	return c.s.Rows.ReadPart(ctx, part.Whole(), names, func(b arrow.RecordBatch) error {
		ids = ids[:0]
		err := scan.EachOffset(b, func(partition int32, offset int64) error { ids = append(ids, RowID{partition, offset}); return nil })
		if err == nil {
			err = fn(b, ids)
		}
		if err != nil {
			return err
		}
		return c.t.step(ctx, len(ids)*rowBytes*len(names))
	})
}

// findPlaceholders notes the fields for which the rows of a new file need values.
func (c *valueCarrier) findPlaceholders(ctx context.Context, part *scan.Part) (found bool, err error) {
	err = c.eachBatch(ctx, part, c.writable(), func(b arrow.RecordBatch, ids []RowID) error {
		for row, id := range ids {
			one := c.byRow[id]
			if one == nil {
				continue
			}
			one.values = map[string]*carriedValue{}
			need := func(field, column string) {
				// This rank is worse than that of every source, so the first value that is found wins over it.
				one.values[field], c.names[column], found = &carriedValue{column: column, rank: 2 * len(one.from)}, true, true
			}
			eachMember(column(b, columns.ColumnOverflow), row, func(field string, value []byte) {
				if mode.IsPlaceholderJSON(value) && len(one.values) < overflowFieldsMax {
					need(field, c.columnOf[field])
				}
			})
			for i, values := range b.Columns() {
				if !mode.IsPlaceholder(values, row) {
					continue
				}
				if field, ok := c.fieldOf[b.ColumnName(i)]; ok {
					need(field, b.ColumnName(i))
				}
			}
			bytes := 0
			for field := range maps.Keys(one.values) {
				bytes += carriedCost + len(field) // a name in the overflow has any length
			}
			if err := c.count(ctx, bytes); err != nil {
				return err
			}
		}
		return nil
	})
	return found, err
}

// valueRequest is a partial row that may take values from a row, which has this index in its
// sources.
type valueRequest struct {
	*partialRow
	index int
}

// errReadAll ends the read of a file after the last row that is needed.
var errReadAll = errors.New("all values were read")

// readValues reads the values that the files of the round, or those of the table, have for the
// placeholders.
func (c *valueCarrier) readValues(ctx context.Context, parts []*scan.Part, inRound bool) error {
	// An engine may have given rows of other keys the same id, so the key must match, too.
	requests := map[RowID]map[keyHash][]valueRequest{}
	for one := range maps.Values(c.byRow) { // the ranks decide, and not the order
		for i, s := range one.from {
			// The round's own rows are read first, and may have had all values.
			if s.inRound == inRound && one.lacks(2*i) {
				if requests[s.row] == nil {
					requests[s.row] = map[keyHash][]valueRequest{}
				}
				requests[s.row][s.key] = append(requests[s.row][s.key], valueRequest{one, i})
			}
		}
	}
	ids := slices.SortedFunc(maps.Keys(requests), RowID.compare)
	names := append(slices.Collect(maps.Keys(c.names)), columns.ColumnPartition, columns.ColumnOffset, columns.ColumnKey,
		columns.ColumnHeaders, columns.ColumnOverflow)
	for _, part := range parts {
		// The locator gives the positions without a read of the values, which may be large. So a file is
		// skipped, or read only up to its last needed row.
		last := int64(-1)
		if err := c.t.locate(ctx, c.s.Rows, part, ids, func(position int64) { last = max(last, position) }); err != nil {
			return err
		} else if last < 0 {
			continue
		}
		deleted, err := c.s.Deleted(ctx, part)
		if err != nil {
			return err
		}
		position := int64(0)
		err = c.eachBatch(ctx, part, names, func(b arrow.RecordBatch, ids []RowID) error {
			defer turns.JobOf(ctx).Idle()
			for row, id := range ids {
				if requests[id] == nil {
					continue
				}
				for _, u := range requests[id][c.t.hashAt(column(b, columns.ColumnKey), row)] {
					if err := c.offer(ctx, u, b, row, deleted.Contains(uint64(position)+uint64(row))); err != nil {
						return err
					}
				}
			}
			if position += int64(len(ids)); position > last {
				return errReadAll
			}
			return nil
		})
		if err != nil && !errors.Is(err, errReadAll) {
			return err
		}
	}
	return nil
}

// lacks reports whether a row of this rank could give the partial row a better value.
func (one *partialRow) lacks(rank int) bool {
	for v := range maps.Values(one.values) {
		if rank < v.rank {
			return true
		}
	}
	return false
}

// offer gives a partial row those values of a row that are better than its own.
func (c *valueCarrier) offer(ctx context.Context, u valueRequest, b arrow.RecordBatch, row int, deleted bool) error {
	// Any number of partial rows can ask the same large row.
	if err := turns.JobOf(ctx).Compute(ctx); err != nil {
		return err
	}
	// An engine's UPDATE leaves a deleted row with the same id. The live one must win.
	rank := 2 * u.index
	if deleted {
		rank++
	}
	s := u.from[u.index]
	// For a row of the table, only its headers say as of which position in the source its values are
	// right. Outside the bounds of sources.go, they belong to another version of the row.
	if !s.inRound {
		headers, ok := column(b, columns.ColumnHeaders).(*array.List)
		if !ok {
			return errHeaders
		}
		position := sourcePosition(headers, row)
		ahead := max(position, headerNumber(headers, row, 2, valuesHeader))
		if s.ahead = max(s.ahead, ahead); position < s.positionMin || ahead > s.aheadMax {
			return nil
		}
	}
	exact, bytes := map[string][]byte{}, 0
	eachMember(column(b, columns.ColumnOverflow), row, func(field string, value []byte) {
		if u.values[field] != nil {
			exact[field] = value
		}
	})
	for field, best := range u.values { // the fields are independent, so the order does not matter
		values := column(b, best.column)
		// An earlier row of the round may have a placeholder itself. A source behind it has the value.
		if rank >= best.rank || values != nil && mode.IsPlaceholder(values, row) || mode.IsPlaceholderJSON(exact[field]) {
			continue
		}
		*best = carriedValue{column: best.column, exact: slices.Clone(exact[field]), rank: rank, ahead: s.ahead}
		if values != nil && values.IsValid(row) {
			// A slice would keep the whole batch in memory.
			slice := array.NewSlice(values, int64(row), int64(row+1))
			value, err := array.Concatenate([]arrow.Array{slice}, arrowmemory.DefaultAllocator)
			if slice.Release(); err != nil {
				return err
			}
			best.value, bytes = value, bytes+int(scan.NestedBytes(value.DataType()))
		}
		bytes += best.bytes()
	}
	if err := u.checkSize(); err != nil {
		return err
	}
	return c.count(ctx, bytes)
}

// checkSize bounds one row. Each event can add a large value to it, so the limit for a record does
// not. A null in place of the value would be wrong, so the table waits for an operator.
func (one *partialRow) checkSize() error {
	bytes := 0
	for v := range maps.Values(one.values) {
		bytes += v.bytes()
	}
	if bytes <= carriedBytesMax {
		return nil
	}
	return fmt.Errorf("the event at offset %d of partition %d leaves more than %d MiB of its row unchanged, which is too large for a table: "+
		"exclude the large columns in the connector, and take a snapshot into a new topic", one.row.Offset, one.row.Partition, carriedBytesMax>>20)
}

// count adds memory that the carrier holds.
func (c *valueCarrier) count(ctx context.Context, bytes int) error {
	if c.bytes += bytes; c.limited && c.bytes > carriedBytesMax {
		return ErrCarriesTooMuch
	}
	// All values may belong to one batch, whose rows are built before the writer can reserve them.
	return c.memory.Grow(ctx, 3*int64(c.bytes)+sourceBytes*int64(c.sources))
}

// copyRows adds the rows of a new file to a builder, with values in place of the placeholders.
func (c *valueCarrier) copyRows(ctx context.Context, part *scan.Part, rows *columns.Builder, next func() error) error {
	return c.eachBatch(ctx, part, c.writable(), func(b arrow.RecordBatch, ids []RowID) error {
		// The function returns the replacement for one cell, or nil to keep the cell.
		err := rows.AppendArrow(b, func(row, i int) arrow.Array {
			name, one := b.ColumnName(i), c.byRow[ids[row]]
			if one == nil {
				return nil
			}
			if headers, ok := b.Column(i).(*array.List); ok && name == columns.ColumnHeaders {
				return one.headers(headers, row)
			}
			if overflows, ok := b.Column(i).(*array.String); ok && name == columns.ColumnOverflow {
				return one.overflow(overflows, row)
			}
			switch v := one.values[c.fieldOf[name]]; {
			case v == nil || v.column != name:
				return nil
			case v.value != nil:
				return v.value
			}
			// A placeholder would look like data, so write null.
			return array.MakeArrayOfNull(arrowmemory.DefaultAllocator, b.Column(i).DataType(), 1)
		})
		if err != nil {
			return err
		}
		return next()
	})
}

// headers returns the headers of the partial row with valuesHeader, or nil if it needs none.
func (one *partialRow) headers(all *array.List, row int) arrow.Array {
	ahead := int64(0)
	for v := range maps.Values(one.values) {
		ahead = max(ahead, v.ahead)
	}
	if position := sourcePosition(all, row); position == 0 || ahead <= position {
		return nil
	}
	// sourcePosition has checked the types.
	list := array.NewBuilder(arrowmemory.DefaultAllocator, all.DataType()).(*array.ListBuilder)
	defer list.Release()
	pairs := list.ValueBuilder().(*array.StructBuilder)
	add := func(name string, value []byte, valid bool) {
		pairs.Append(true)
		pairs.FieldBuilder(0).(*array.StringBuilder).Append(name)
		pairs.FieldBuilder(1).(*array.BinaryBuilder).AppendValues([][]byte{value}, []bool{valid})
	}
	list.Append(true)
	names, values := headerArrays(all)
	from, to := all.ValueOffsets(row)
	for i := int(from); i < int(to); i++ {
		// Both headers are found by their distance from the end, and the row's position must stay last.
		if i == int(to)-1 {
			add(valuesHeader, strconv.AppendInt(nil, ahead, 10), true)
		}
		add(names.Value(i), values.Value(i), values.IsValid(i))
	}
	return list.NewArray()
}
