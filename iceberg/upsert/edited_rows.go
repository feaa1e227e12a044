package upsert

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/cespare/xxhash/v2"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/scan"
	"tidewater/internal/limit/turns"
)

// stateColumns are the columns of a row that later rounds and the counts of deviations depend on.
var stateColumns = append(slices.Clip(keyColumns), columns.ColumnHeaders, columns.ColumnOverflow)

// One pass over the files compares about passRows rows, each of which takes passRowBytes.
const passRows, passRowBytes, passesMax = 2 << 20, 12, 128

// bucketBits is how many of a hash's high bits choose its bucket. All buckets take 1 MiB.
const bucketBits = 16

func bucketOf(hash uint64) uint64 { return hash >> (64 - bucketBits) }

// CountEdited returns how many live rows of after have no partner with equal stateColumns among the
// live rows of before. Rows beyond the limit of passesMax count, too.
func (t *Table) CountEdited(ctx context.Context, from *scan.Table, before, after []*scan.Part) (edited int64, _ error) {
	// Only rows in buckets whose sums differ need a partner. A rewrite or an update of other columns
	// has no such bucket, and a delete of a few rows has few, whatever the size of the files.
	sums, counts := make([]uint64, 1<<bucketBits), make([]int64, 1<<bucketBits)
	if err := t.eachState(ctx, from, after, func(hash uint64) { sums[bucketOf(hash)] += hash; counts[bucketOf(hash)]++ }); err != nil {
		return 0, err
	}
	if err := t.eachState(ctx, from, before, func(hash uint64) { sums[bucketOf(hash)] -= hash }); err != nil {
		return 0, err
	}
	var rows int64
	for bucket, sum := range sums {
		if sum != 0 {
			rows += counts[bucket]
		}
	}
	if rows == 0 {
		return 0, nil
	}
	// The hashes decide the pass of a row, so the passes differ a little in size.
	passes, room := uint64(min(rows/passRows+1, passesMax)), min(rows, passRows+passRows/16)
	var memory turns.Reservation
	defer memory.Release()
	if err := memory.Grow(ctx, room*passRowBytes); err != nil {
		return 0, err
	}
	// paired counts, at the first of equal hashes, how many of them have found a partner.
	hashes, paired := make([]uint64, 0, room), make([]int32, room)
	for pass := range passes {
		hashes = hashes[:0]
		clear(paired)
		err := t.eachState(ctx, from, after, func(hash uint64) {
			if hash%passes != pass || sums[bucketOf(hash)] == 0 {
				return
			}
			if edited++; len(hashes) < cap(hashes) {
				hashes = append(hashes, hash)
			}
		})
		if err != nil {
			return 0, err
		}
		slices.Sort(hashes)
		err = t.eachState(ctx, from, before, func(hash uint64) {
			if first, found := slices.BinarySearch(hashes, hash); found {
				if next := first + int(paired[first]); next < len(hashes) && hashes[next] == hash {
					paired[first]++
					edited--
				}
			}
		})
		if err != nil {
			return 0, err
		}
	}
	return edited, nil
}

// eachState calls fn with a hash of the stateColumns of each live row.
func (t *Table) eachState(ctx context.Context, from *scan.Table, parts []*scan.Part, fn func(hash uint64)) error {
	var text []byte
	read := func(b arrow.RecordBatch) error {
		bytes := 0
		for row := range int(b.NumRows()) {
			text = text[:0]
			for _, name := range stateColumns {
				text = appendState(text, column(b, name), row)
			}
			bytes += len(text)
			fn(xxhash.Sum64(text))
		}
		return t.step(ctx, bytes)
	}
	for _, part := range parts {
		if err := from.ReadPart(ctx, part, stateColumns, read); err != nil {
			return err
		}
	}
	return nil
}

// appendState appends a value of one of the stateColumns, or of a part of a header. values may be
// nil. An empty list equals null, because an engine may turn one into the other.
func appendState(dst []byte, values arrow.Array, row int) []byte {
	if values == nil || values.IsNull(row) {
		return append(dst, 0)
	}
	number := func(n int64) []byte { return binary.AppendVarint(append(dst, 1), n) }
	switch a := values.(type) {
	case *array.Int32:
		return number(int64(a.Value(row)))
	case *array.Int64:
		return number(a.Value(row))
	case *array.Timestamp:
		return number(int64(a.Value(row)))
	case *array.Binary:
		return append(number(int64(a.ValueLen(row))), a.Value(row)...)
	case *array.String:
		return append(number(int64(a.ValueLen(row))), a.Value(row)...)
	case *array.Struct:
		for i := range a.NumField() {
			dst = appendState(dst, a.Field(i), row)
		}
	case *array.List:
		for at, end := a.ValueOffsets(row); at < end; at++ {
			dst = appendState(append(dst, 1), a.ListValues(), int(at))
		}
	}
	return append(dst, 0)
}
