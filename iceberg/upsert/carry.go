package upsert

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sort"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	arrowmemory "github.com/apache/arrow-go/v18/arrow/memory"
	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
)

// A row may have placeholders for values that its update has left alone (mode.IsPlaceholder). The
// round writes its files with them. Carry then writes those files again, with the values of earlier
// rows:
//
//	table        round
//	a  B  c  ─►  A  ?  ?  ─►  ?  ?  C  ─►  ?  ?  ?      the last row gets A, B and C
//
// Only the last row of each key needs its values. The earlier ones are deleted in the same commit.

const (
	// carriedBytesMax bounds the values in memory. Each placeholder counts as carriedCost bytes more.
	// A small event can stand for a large value, so this is about the size of a round's records.
	carriedBytesMax, carriedCost = 32 << 20, 512
	// oldKeysMax bounds how many changes of a primary key a row is followed back in one round.
	oldKeysMax = 8
)

// ErrCarriesTooMuch reports that the values which a round carries do not fit into memory. A shorter
// round may fit.
var ErrCarriesTooMuch = errors.New("the unchanged values of the round's rows need too much memory")

// carry is a row that may have placeholders.
type carry struct {
	row RowID
	// from are the earlier rows that may have its values, the newest first.
	from []source
	// values has an entry for each column with a placeholder, by name.
	values map[string]*carried
}

type source struct {
	row     RowID
	inRound bool
}

// carried is the best value so far.
type carried struct {
	value arrow.Array // of one element; nil if there is none
	rank  int         // lower is better
}

// history is what a round and its table have of each key. Both are sorted by key, and events then
// by partition and offset.
type history struct {
	events  []event
	before  []entry
	oldKeys map[RowID]hash
	// truncates: the rows of before may be from before a truncate.
	truncates bool
	// steps counts the events of old keys that were looked at. Any number of records can name the same
	// old key.
	steps int
}

func (h *history) of(key hash) ([]event, []entry) {
	events := h.events[sort.Search(len(h.events), func(i int) bool { return h.events[i].key.compare(key) >= 0 }):]
	before := h.before[sort.Search(len(h.before), func(i int) bool { return h.before[i].key.compare(key) >= 0 }):]
	return events[:sort.Search(len(events), func(i int) bool { return events[i].key != key })],
		before[:sort.Search(len(before), func(i int) bool { return before[i].key != key })]
}

// carries returns the rows that need values.
func (h *history) carries() (all []*carry) {
	last := true // no later row of the key and partition has been seen
	for i, e := range slices.Backward(h.events) {
		last = last || h.events[i+1].key != e.key || h.events[i+1].row.Partition != e.row.Partition
		// The last row before a delete counts, too. A changed primary key takes its values from there.
		if last && e.carries {
			all = append(all, &carry{row: e.row, from: h.sources(e)})
		}
		last = last && e.gone
	}
	return all
}

// sources returns the rows before that of an event, up to the first that has no placeholder.
//
// The key's own rows come before those of an old key. They exist only if Connect repeats the change
// of the key after a crash, and the old key may belong to another row by then.
func (h *history) sources(e event) (from []source) {
	key, earlier := e.key, func(o event) bool { return o.row.Partition != e.row.Partition || o.row.Offset < e.row.Offset }
	for depth := range oldKeysMax {
		events, before := h.of(key)
		// The delete of an old key is part of the change of the key, so its row still counts.
		skipsDeletes, deleted := depth > 0, false
		oldKey, moved := h.oldKeys[e.row]
		moved = moved && depth == 0
		for _, o := range slices.Backward(events) {
			if depth > 0 {
				if h.steps++; h.steps > oldKeysMax*len(h.events) {
					return from
				}
			}
			if !earlier(o) || o.gone && skipsDeletes {
				continue
			}
			if deleted = o.gone; deleted {
				break
			}
			if from, skipsDeletes = append(from, source{o.row, true}), false; !o.carries {
				return from
			}
			if other, ok := h.oldKeys[o.row]; ok {
				e, oldKey, moved = o, other, true
			}
		}
		if deleted || moved && h.truncates && depth == 0 {
			before = nil
		}
		for _, old := range before {
			// A row of an old key that is newer than the change belongs to another row of the source.
			if old.row.Offset >= 0 && (!old.gone || skipsDeletes) && (depth == 0 || old.millis <= e.millis) {
				from = append(from, source{row: old.row})
			}
		}
		if !moved {
			break
		}
		position := e.position
		key, earlier = oldKey, func(o event) bool { return o.position <= position }
	}
	return from
}

// Carries reports whether rows of the round may have placeholders.
func (p *Plan) Carries() bool { return len(p.carries) > 0 }

// WriteFunc writes data files of a table. fill adds the rows, and calls next after each batch.
type WriteFunc func(fill func(rows *columns.Builder, next func() error) error) ([]ice.DataFile, error)

// carrier is the state of one Carry.
type carrier struct {
	t     *Table
	s     Snapshot
	byRow map[RowID]*carry
	// names are the columns that have placeholders, and bytes is the size of the values for them.
	names   map[string]bool
	bytes   int
	limited bool
}

// Carry returns the files of a round without placeholders, and counts the values that no earlier
// row has. Those are null. If limited is set, the error may be ErrCarriesTooMuch.
func (t *Table) Carry(ctx context.Context, s Snapshot, p *Plan, files []ice.DataFile, limited bool,
	write WriteFunc,
) (_ []ice.DataFile, lost int64, _ error) {
	c := &carrier{t: t, s: s, byRow: map[RowID]*carry{}, names: map[string]bool{}, limited: limited}
	for _, one := range p.carries {
		c.byRow[one.row] = one
	}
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
	old, err := s.Parts(ctx)
	if err == nil {
		err = c.readValues(ctx, all, true)
	}
	if err == nil {
		err = c.readValues(ctx, old, false)
	}
	if err != nil {
		return nil, 0, err
	}
	written, err := write(func(rows *columns.Builder, next func() error) error {
		for _, part := range again {
			if err := c.copyRows(ctx, part, rows, next, &lost); err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil && rowsOf(written) != rowsOf(files)-rowsOf(same) { // a safeguard, as in a merge
		err = fmt.Errorf("the files with the carried values have %d rows instead of %d", rowsOf(written), rowsOf(files)-rowsOf(same))
	}
	return append(same, written...), lost, err
}

func rowsOf(files []ice.DataFile) (n int64) {
	for _, f := range files {
		n += f.Count()
	}
	return n
}

// writable returns the names of the columns that a round writes.
func (c *carrier) writable() (names []string) {
	for _, f := range c.s.Rows.Metadata.CurrentSchema().Fields() {
		if columns.Writable(f.Type) {
			names = append(names, f.Name)
		}
	}
	return names
}

// eachBatch calls fn with the batches of a file, and the ids of their rows.
func (c *carrier) eachBatch(ctx context.Context, part *scan.Part, names []string, fn func(b arrow.RecordBatch, ids []RowID) error) error {
	var ids []RowID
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

// findPlaceholders notes the columns in which the rows of a new file need values.
func (c *carrier) findPlaceholders(ctx context.Context, part *scan.Part) (found bool, err error) {
	err = c.eachBatch(ctx, part, c.writable(), func(b arrow.RecordBatch, ids []RowID) error {
		for row, id := range ids {
			one := c.byRow[id]
			for i := 0; one != nil && i < int(b.NumCols()); i++ {
				if name := b.ColumnName(i); name != columns.ColumnKey && mode.IsPlaceholder(b.Column(i), row) {
					if one.values == nil {
						one.values = map[string]*carried{}
					}
					one.values[name], c.names[name], found = &carried{rank: 2 * len(one.from)}, true, true
					if err := c.count(carriedCost); err != nil {
						return err
					}
				}
			}
		}
		return nil
	})
	return found, err
}

// use is a carry that may take values from a row, which has this index in its sources.
type use struct {
	*carry
	index int
}

// errReadAll ends the read of a file after the last row that is needed.
var errReadAll = errors.New("all values were read")

// readValues reads the values that the files of the round, or those of the table, have for the
// placeholders.
func (c *carrier) readValues(ctx context.Context, parts []*scan.Part, inRound bool) error {
	uses := map[RowID][]use{}
	for one := range maps.Values(c.byRow) { // the ranks decide, and not the order
		for i, s := range one.from {
			// The round's own rows are read first, and may have had all values.
			if s.inRound == inRound && one.lacks(2*i) {
				uses[s.row] = append(uses[s.row], use{one, i})
			}
		}
	}
	ids := slices.SortedFunc(maps.Keys(uses), RowID.compare)
	names := append(slices.Collect(maps.Keys(c.names)), columns.ColumnPartition, columns.ColumnOffset)
	for _, part := range parts {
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
			for row, id := range ids {
				for _, u := range uses[id] {
					if err := c.offer(u, b, row, deleted.Contains(uint64(position)+uint64(row))); err != nil {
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

// lacks reports whether a row of this rank could give the carry a better value.
func (one *carry) lacks(rank int) bool {
	for v := range maps.Values(one.values) {
		if rank < v.rank {
			return true
		}
	}
	return false
}

// offer gives a carry those values of a row that are better than its own.
func (c *carrier) offer(u use, b arrow.RecordBatch, row int, deleted bool) error {
	// An engine's UPDATE leaves a deleted row with the same id.
	rank := 2 * u.index
	if deleted {
		rank++
	}
	for name, best := range u.values { // the columns are independent, so the order does not matter
		values := column(b, name)
		if rank >= best.rank || mode.IsPlaceholder(values, row) {
			continue
		}
		// A slice would keep the whole batch in memory.
		slice := array.NewSlice(values, int64(row), int64(row+1))
		value, err := array.Concatenate([]arrow.Array{slice}, arrowmemory.DefaultAllocator)
		if slice.Release(); err != nil {
			return err
		}
		*best = carried{value, rank}
		if err := c.count(int(value.Data().SizeInBytes())); err != nil {
			return err
		}
	}
	return nil
}

// count adds memory that the carrier holds.
func (c *carrier) count(bytes int) error {
	if c.bytes += bytes; c.limited && c.bytes > carriedBytesMax {
		return ErrCarriesTooMuch
	}
	return nil
}

// copyRows adds the rows of a new file to a builder, with values in place of the placeholders.
func (c *carrier) copyRows(ctx context.Context, part *scan.Part, rows *columns.Builder, next func() error, lost *int64) error {
	return c.eachBatch(ctx, part, c.writable(), func(b arrow.RecordBatch, ids []RowID) error {
		err := rows.AppendArrow(b, func(row, i int) arrow.Array {
			name := b.ColumnName(i)
			if !c.names[name] || c.byRow[ids[row]] == nil {
				return nil
			}
			switch v := c.byRow[ids[row]].values[name]; {
			case v == nil:
				return nil
			case v.value != nil:
				return v.value
			}
			*lost++
			return array.MakeArrayOfNull(arrowmemory.DefaultAllocator, b.Column(i).DataType(), 1)
		})
		if err != nil {
			return err
		}
		return next()
	})
}
