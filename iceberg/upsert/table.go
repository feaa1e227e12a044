package upsert

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go/table/dv"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/internal/limit/turns"
	"tidewater/internal/record"
	"tidewater/internal/tablefile"
)

const (
	// Long work calls Table.step after stepRows rows or keys, each of which counts as rowBytes.
	stepRows, rowBytes = 16 << 10, 16
	// buildKeys is how many keys of rows are sorted and stored together, if memory is free. Each takes
	// about entryBytes.
	buildKeys, entryBytes = 256 << 10, 128
	// An index is built again if it has got goneMin entries without a row, and these are most of it.
	goneMin = 1 << 20
	// A round may find two rows for each of its keys, and duplicatesMax further ones.
	duplicatesMax = 128 << 10
)

var errDuplicates = fmt.Errorf("%w: another writer has added more than %d rows for keys that have one; delete these rows, or rebuild the table",
	tablefile.ErrRefused, duplicatesMax)

// Table is the state of one table between its rounds.
type Table struct {
	shared *IndexStore
	keyOf  func([]byte) []byte
	step   func(ctx context.Context, bytes int) error
	// salted begins with the salt. The key follows.
	salted []byte
	index  *index // nil if there is none
	gone   int64  // how many of its entries have no row
	// forgotten has the newest deletes from before the index was built (key_moves.go).
	forgotten [2]lastDelete
	// slow is the last failure of the index, until there is one again.
	slow error
	// removed has the last deletes of changed primary keys (sources.go). former has the files of those
	// that came before their inserts, because the delete or a merge may take a file out of the table.
	removed []deletedRow
	former  []*scan.Part
	// at is the table state for which removed and former are valid. A rewrite of files keeps them.
	at tableEnds
	// sharedIDs says that rows of different keys may have one id (shared_ids.go).
	sharedIDs bool
}

// tableEnds is the UUID of a table, and its Snapshot.Ends.
type tableEnds struct {
	table [16]byte
	ends  map[int32]int64
}

// advance forgets the deletes if s is not where the last round has ended. It returns the state
// after a round with these ends.
func (t *Table) advance(s Snapshot, ends map[int32]record.Offset) tableEnds {
	next := tableEnds{s.Rows.Metadata.TableUUID(), map[int32]int64{}}
	for partition, end := range t.at.ends {
		if next.table != t.at.table || s.Ends[partition] != end {
			t.removed, t.former = nil, nil
		}
	}
	maps.Copy(next.ends, s.Ends)
	for partition, end := range ends {
		next.ends[partition] = int64(end)
	}
	return next
}

// LimitRemovals calls reserve with the memory for the deletes of changed keys beyond removalsMin.
// If that fails, it forgets these, as a restart does. t may be nil.
func (t *Table) LimitRemovals(reserve func(bytes int64) bool) {
	older := 0
	if t != nil {
		older = max(len(t.removed)-removalsMin, 0)
	}
	if !reserve(int64(older)*removalBytes) && older > 0 {
		t.removed = slices.Clone(t.removed[older:])
	}
}

const saltBytes = 16

// NewTable returns a table without an index. salt is random. step is translate.Config.Step. The
// caller calls Forget at the end.
func (s *IndexStore) NewTable(u mode.Upsert, salt [2]uint64, step func(context.Context, int) error) *Table {
	return &Table{shared: s, keyOf: u.Keys(), step: step, salted: binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, salt[0]), salt[1])}
}

// hash takes a result of keyOf.
func (t *Table) hash(key []byte) keyHash {
	t.salted = append(t.salted[:saltBytes], key...)
	sum := sha256.Sum256(t.salted)
	if cap(t.salted) > 4<<10 { // do not keep the memory of a long key
		t.salted = slices.Clone(t.salted[:saltBytes])
	}
	return keyHash{binary.BigEndian.Uint64(sum[:]), binary.BigEndian.Uint64(sum[8:])}
}

// Forget drops the index. The caller must call it when the table gets rows in any other way than by
// the commits that it reports with Committed.
func (t *Table) Forget() {
	if t.index != nil {
		t.index.drop()
	}
	t.index, t.gone = nil, 0
}

// Slow returns why each round has to read the keys of all rows, or nil.
func (t *Table) Slow() error { return t.slow }

// fail drops the index after an error. No round depends on it.
func (t *Table) fail(err error) {
	t.Forget()
	t.slow = err
}

// Snapshot is the present state of a table.
type Snapshot struct {
	Rows  *scan.Table
	Now   time.Time
	Moves KeyMoves
	// Ends has the first offset of each partition that it has not passed.
	Ends map[int32]int64
	// Parts returns its data files, and Deleted the deleted rows of one of them.
	Parts   func(context.Context) ([]*scan.Part, error)
	Deleted func(context.Context, *scan.Part) (*dv.RoaringPositionBitmap, error)
}

// find returns the last records of those of the sorted keys that the table has had, sorted by key.
// A key has several only if an engine has added rows.
func (t *Table) find(ctx context.Context, s Snapshot, keys []keyHash) (found []indexEntry, _ error) {
	for some := range slices.Chunk(keys, stepRows) {
		if t.index == nil {
			break
		}
		if err := t.step(ctx, len(some)*rowBytes); err != nil {
			return nil, err
		}
		more, err := t.index.find(some)
		if found = append(found, more...); err != nil {
			t.fail(err)
		}
	}
	if t.index != nil || len(keys) == 0 {
		return found, nil
	}
	t.forgotten = s.Moves.Deletes
	return t.scan(ctx, s, keys)
}

// scan is find without an index. It builds one if there is room.
func (t *Table) scan(ctx context.Context, s Snapshot, keys []keyHash) (found []indexEntry, err error) {
	parts, err := s.Parts(ctx)
	if err != nil {
		return nil, err
	}
	rows := int64(0)
	for _, part := range parts {
		rows += part.Count()
	}
	// Until the last row is in it, the index lacks keys. So no error and no panic may leave it in t.
	building, noIndex := t.shared.newIndex(rows)
	defer func() {
		if building != nil && t.index == nil {
			building.drop()
		}
	}()
	var memory turns.Reservation
	defer memory.Release()
	readMax := int(memory.UpTo(ctx, min(max(rows, stepRows), buildKeys)*entryBytes) / entryBytes)
	var read []indexEntry
	flush := func() {
		sortByKey(read)
		rest := keys
		for _, e := range read {
			for len(rest) > 0 && rest[0].compare(e.key) < 0 {
				rest = rest[1:]
			}
			if len(rest) > 0 && rest[0] == e.key {
				found = append(found, e)
			}
		}
		if noIndex == nil {
			noIndex = building.put(read, int64(len(read)))
		}
		read = read[:0]
	}
	ids := &idCheck{ends: s.Ends, seen: map[int32]*dv.RoaringPositionBitmap{}}
	s.Rows = s.Rows.Expecting(len(parts), func(i int) string { return parts[i].FilePath() })
	for _, part := range parts {
		err := t.eachKey(ctx, s, part, ids, func(e indexEntry) error {
			if read = append(read, e); len(read) == readMax {
				flush()
			}
			if len(found) > 2*len(keys)+duplicatesMax {
				return errDuplicates
			}
			return nil
		})
		if err != nil {
			return nil, fmt.Errorf("read the keys of the rows: %w", err)
		}
	}
	t.sharedIDs = ids.shared
	if flush(); noIndex != nil {
		t.fail(noIndex)
	} else {
		t.index, t.slow = building, nil
	}
	sortByKey(found)
	return found, nil
}

func sortByKey(entries []indexEntry) {
	slices.SortFunc(entries, func(a, b indexEntry) int { return a.key.compare(b.key) })
}

var keyColumns = []string{columns.ColumnPartition, columns.ColumnOffset, columns.ColumnTimestamp, columns.ColumnKey}

var errKeyColumns = errors.New("column kafka_key or kafka_timestamp is missing or has the wrong type")

// column returns the column of a batch that has a name, or nil.
func column(b arrow.RecordBatch, name string) arrow.Array {
	if at := b.Schema().FieldIndices(name); len(at) == 1 {
		return b.Column(at[0])
	}
	return nil
}

// eachKey calls fn with each live row of a file that has a key, and adds all live rows to ids.
func (t *Table) eachKey(ctx context.Context, s Snapshot, part *scan.Part, ids *idCheck, fn func(indexEntry) error) error {
	deleted, err := s.Deleted(ctx, part)
	if err != nil {
		return err
	}
	position := uint64(0)
	return s.Rows.ReadPart(ctx, part.Whole(), keyColumns, func(b arrow.RecordBatch) error {
		keys, ok1 := column(b, columns.ColumnKey).(*array.Binary)
		times, ok2 := column(b, columns.ColumnTimestamp).(*array.Timestamp)
		if !ok1 || !ok2 {
			return errKeyColumns
		}
		row := 0
		err := scan.EachOffset(b, func(partition int32, offset int64) error {
			live := !deleted.Contains(position)
			if live {
				ids.add(RowID{partition, offset})
			}
			if live && !keys.IsNull(row) {
				e := indexEntry{key: t.hash(t.keyOf(keys.Value(row))), row: RowID{partition, offset}, millis: -1}
				if !times.IsNull(row) {
					e.millis = int64(times.Value(row)) / 1000
				}
				if err := fn(e); err != nil {
					return err
				}
			}
			row, position = row+1, position+1
			return nil
		})
		if err != nil {
			return err
		}
		return t.step(ctx, len(keys.ValueBytes())+row*rowBytes)
	})
}

// EachKey calls fn with the key of each live row of a file that has one. It is valid during the
// call.
func EachKey(ctx context.Context, from *scan.Table, part *scan.Part, fn func(key []byte)) error {
	// Another table's file, listed as an equality delete, would reveal its values by the missing keys.
	if err := from.CheckOwnFiles(ctx, part); err != nil {
		return err
	}
	return from.ReadPart(ctx, part, keyColumns, func(b arrow.RecordBatch) error {
		keys, ok := column(b, columns.ColumnKey).(*array.Binary)
		if !ok {
			return errKeyColumns
		}
		for row := range keys.Len() {
			if !keys.IsNull(row) {
				fn(keys.Value(row))
			}
		}
		return nil
	})
}

// Committed brings the index up to date, once the commit of a plan is known to be in the table.
func (t *Table) Committed(p *Plan) {
	if t.removed, t.former, t.at = p.removed, p.former, p.at; t.index == nil {
		return
	}
	if err := t.index.put(p.winners, p.added); err != nil {
		t.fail(err)
		return
	}
	// Only a new index is rid of the entries without a row.
	if t.gone += p.gone; p.truncates || t.gone > goneMin && t.gone > t.index.keys/2 {
		t.Forget()
	}
}
