package deviation

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	icetable "github.com/apache/iceberg-go/table"
	"github.com/cespare/xxhash/v2"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/limit/turns"
)

// stateColumns returns the columns of a table on whose values the broker acts.
func stateColumns(meta icetable.Metadata) []string {
	names := []string{columns.ColumnPartition, columns.ColumnOffset, columns.ColumnOverflow}
	if snapshot.HasUpserts(meta) || columns.OfDeadLetters(meta.Schemas()) {
		names = append(names, columns.ColumnTimestamp, columns.ColumnKey, columns.ColumnHeaders)
	}
	return names
}

// countEdited returns how many rows of after are new, or have other stateColumns than in before,
// which may be nil. It reads only the files that differ, and none unless the engine has added one
// or has undone a delete. gap says that snapshots in between have expired.
func countEdited(ctx context.Context, t *snapshot.Table, before, after *icetable.Snapshot, gap bool) (int64, error) {
	from := t.Rows()
	removed, changed, err := differingParts(ctx, from.AsOf(before), from.AsOf(after))
	old, added := map[string]*scan.Part{}, false
	for _, part := range removed {
		old[part.FilePath()] = part
	}
	changed = slices.DeleteFunc(changed, func(part *scan.Part) bool { // the files of expired rounds and merges
		return gap && old[part.FilePath()] == nil && snapshot.Wrote(t.Meta.Location(), part.FilePath())
	})
	for i := 0; i < len(changed) && !added && err == nil; i++ {
		was := old[changed[i].FilePath()]
		if added = was == nil; !added {
			delete(old, was.FilePath()) // a second entry of the file adds rows
			added, err = undeletes(ctx, from, was, changed[i])
		}
	}
	if !added {
		return 0, err
	}
	for _, part := range slices.Concat(removed, changed) {
		// A count tells what a file has, so the file must be the table's own.
		if err := from.CheckOwnFiles(ctx, part); err != nil {
			return 0, err
		}
	}
	states := func(parts []*scan.Part) rowHashes {
		return func(fn func(uint64)) error { return eachState(ctx, t, parts, fn) }
	}
	var edited int64
	err = turns.JobOf(ctx).Long(ctx, func() (err error) {
		edited, err = countUnpaired(ctx, states(removed), states(changed))
		return err
	})
	return edited, err
}

// differingParts returns the parts that only before has, and those that only after has. Of the
// others it keeps only the keys in memory.
func differingParts(ctx context.Context, before, after *scan.Table) (removed, added []*scan.Part, err error) {
	const keyBytes = 100
	left, bytes := map[string]int{}, int64(0)
	reserve := func(more int64) error {
		bytes += more
		return snapshot.ReserveGathered(ctx, "manifest entries", bytes)
	}
	takeLeft := func(part *scan.Part) bool {
		key := part.Key()
		if left[key] == 0 {
			return false
		}
		left[key]--
		return true
	}
	err = before.EachPart(ctx, func(part *scan.Part) error {
		left[part.Key()]++
		return reserve(keyBytes)
	})
	if err == nil {
		added, err = after.BareParts(ctx, func(part *scan.Part) bool { return !takeLeft(part) }, reserve)
	}
	if err == nil && len(added) > 0 {
		removed, err = before.BareParts(ctx, takeLeft, reserve)
	}
	return removed, added, err
}

// undeletes reports whether a data file may have a row again that was deleted.
func undeletes(ctx context.Context, from *scan.Table, before, after *scan.Part) (bool, error) {
	if !after.KeepsEqualityDeletes(before) {
		return true, nil
	}
	was, err := snapshot.DeletedPositions(ctx, from, []*scan.Part{before})
	if err != nil {
		return false, err
	}
	now, err := snapshot.DeletedPositions(ctx, from, []*scan.Part{after})
	if err != nil {
		return false, err
	}
	const pieceRows = 1 << 14
	deleted, job, seen := now[after.FilePath()].Bitmap, turns.JobOf(ctx), 0
	defer job.Idle()
	for position := range was[before.FilePath()].Bitmap.Positions() {
		if seen++; seen%pieceRows == 0 && job.Compute(ctx) != nil {
			return false, ctx.Err()
		}
		if !deleted.Contains(position) {
			return true, nil
		}
	}
	return false, nil
}

// One pass over the files compares up to passRows rows, each of which takes passRowBytes.
const passRows, passRowBytes = 2 << 20, 12

// bucketBits is how many of a hash's high bits choose its bucket. All buckets take 1 MiB.
const bucketBits = 16

func bucketOf(hash uint64) uint64 { return hash >> (64 - bucketBits) }

// rowHashes calls fn with a hash for each of some rows. It can be called several times.
type rowHashes func(fn func(hash uint64)) error

// countUnpaired returns how many rows of after have no partner with an equal hash in before.
func countUnpaired(ctx context.Context, before, after rowHashes) (edited int64, _ error) {
	// Only rows in buckets whose sums differ need a partner. A rewrite or an update of other columns
	// has no such bucket, and a delete of a few rows has few, whatever the size of the files.
	sums, counts := make([]uint64, 1<<bucketBits), make([]int64, 1<<bucketBits)
	if err := after(func(hash uint64) { sums[bucketOf(hash)] += hash; counts[bucketOf(hash)]++ }); err != nil {
		return 0, err
	}
	if err := before(func(hash uint64) { sums[bucketOf(hash)] -= hash }); err != nil {
		return 0, err
	}
	var left int64
	for bucket, sum := range sums {
		if sum == 0 {
			counts[bucket] = 0
		}
		left += counts[bucket]
	}
	var memory turns.Reservation
	defer memory.Release()
	for end := uint64(0); left > 0; {
		// A pass can be long, so it must not hold the pool's turn. It takes the buckets that fit into
		// free memory, and at least one.
		room := memory.UpTo(ctx, min(left, passRows)*passRowBytes) / passRowBytes
		first, rows := end, int64(0)
		for ; rows < left && (rows == 0 || rows+counts[end] <= room); end++ {
			rows += counts[end]
		}
		inPass := func(bucket uint64) bool { return first <= bucket && bucket < end && counts[bucket] > 0 }
		unpaired, err := pairRows(before, after, inPass, min(rows, room))
		if err != nil {
			return 0, err
		}
		edited, left = edited+unpaired, left-rows
	}
	return edited, nil
}

// pairRows is countUnpaired for some buckets. Rows beyond room count as unpaired.
func pairRows(before, after rowHashes, inPass func(bucket uint64) bool, room int64) (unpaired int64, _ error) {
	// paired counts, at the first of equal hashes, how many of them have found a partner.
	hashes, paired := make([]uint64, 0, room), make([]int32, room)
	err := after(func(hash uint64) {
		if !inPass(bucketOf(hash)) {
			return
		}
		if unpaired++; len(hashes) < cap(hashes) {
			hashes = append(hashes, hash)
		}
	})
	if err != nil {
		return 0, err
	}
	slices.Sort(hashes)
	err = before(func(hash uint64) {
		if first, found := slices.BinarySearch(hashes, hash); found {
			if next := first + int(paired[first]); next < len(hashes) && hashes[next] == hash {
				paired[first]++
				unpaired--
			}
		}
	})
	return unpaired, err
}

// eachState calls fn with a hash of the stateColumns of each live row.
func eachState(ctx context.Context, t *snapshot.Table, parts []*scan.Part, fn func(hash uint64)) error {
	from, names := t.Rows(), stateColumns(t.Meta)
	read := func(b arrow.RecordBatch) error {
		var text []byte // can be as large as a row, so it must not outlive the reservation of the batch
		bytes, all := 0, make([]arrow.Array, len(names))
		for i, name := range names {
			if at := b.Schema().FieldIndices(name); len(at) == 1 {
				all[i] = b.Column(at[0])
			}
		}
		for row := range int(b.NumRows()) {
			text = text[:0]
			for _, values := range all {
				text = appendState(text, values, row)
			}
			bytes += len(text)
			fn(xxhash.Sum64(text))
		}
		if step := t.Config.Translate.Step; step != nil {
			return step(ctx, bytes)
		}
		return ctx.Err()
	}
	for _, part := range parts {
		if err := from.ReadPart(ctx, part, names, read); err != nil {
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
