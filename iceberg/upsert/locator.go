package upsert

import (
	"cmp"
	"context"
	"math/bits"
	"slices"
	"sort"

	"tidewater/iceberg/scan"
	"tidewater/internal/limit/turns"
)

// A locator maps the row ids of one data file to their positions. Our files have the rows of a
// partition in the order of their offsets, so a block of 24 bytes describes up to 64 of them:
//
//	offsets     128 129 130 131 132 …     window 2, bits 1 0 1 1 0 …
//	positions    40      41  42           position 40, plus the bits below the offset's
//
// Rows in any other order take more blocks, at worst one each.

const (
	blockBytes = 24
	// blocksMax bounds a locator. A file that needs more is read again for each commit.
	blocksMax = 1 << 20
)

type locatorBlock struct {
	window    int64 // the offsets divided by 64
	bits      uint64
	partition int32
	position  uint32 // of the first row; tablefile.RowsMax is lower than its limit
}

func (b locatorBlock) first() RowID { return RowID{b.partition, b.window << 6} }

type locator []locatorBlock

// add appends the next row of the file.
func (l locator) add(position int64, id RowID) locator {
	window, bit := id.Offset>>6, uint64(1)<<(id.Offset&63)
	if n := len(l) - 1; n >= 0 && l[n].partition == id.Partition && l[n].window == window && l[n].bits < bit {
		l[n].bits |= bit
		return l
	}
	return append(l, locatorBlock{window: window, bits: bit, partition: id.Partition, position: uint32(position)})
}

func (l locator) sort() {
	slices.SortFunc(l, func(a, b locatorBlock) int {
		return cmp.Or(a.first().compare(b.first()), cmp.Compare(a.position, b.position))
	})
}

// find calls found with the position of each row that has one of the ids. Both l and ids are
// sorted.
func (l locator) find(ids []RowID, found func(position int64)) {
	// Either side may be much longer than the other, so each leaps to where the other is.
	for len(l) > 0 && len(ids) > 0 {
		b, window := l[0], RowID{ids[0].Partition, ids[0].Offset &^ 63}
		switch order := b.first().compare(window); {
		case order < 0:
			l = l[sort.Search(len(l), func(i int) bool { return l[i].first().compare(window) >= 0 }):]
		case order > 0:
			ids = ids[sort.Search(len(ids), func(i int) bool { return ids[i].compare(b.first()) >= 0 }):]
		default:
			// The ids stay, since the next block may be of the same window.
			for i := 0; i < len(ids) && ids[i].Partition == b.partition && ids[i].Offset>>6 == b.window; i++ {
				if bit := uint64(1) << (ids[i].Offset & 63); b.bits&bit != 0 {
					found(int64(b.position) + int64(bits.OnesCount64(b.bits&(bit-1))))
				}
			}
			l = l[1:]
		}
	}
}

// mayHave reports whether the bounds of a file allow a row with one of the sorted ids.
func mayHave(part *scan.Part, ids []RowID) bool {
	for len(ids) > 0 {
		n := sort.Search(len(ids), func(i int) bool { return ids[i].Partition > ids[0].Partition })
		if part.MayHave(ids[0].Partition, ids[0].Offset, ids[n-1].Offset+1) {
			return true
		}
		ids = ids[n:]
	}
	return false
}

// locate calls found with the position of each row of a file that has one of the sorted ids,
// whether or not the row is deleted.
func (t *Table) locate(ctx context.Context, from *scan.Table, part *scan.Part, ids []RowID, found func(position int64)) error {
	if !mayHave(part, ids) {
		return nil
	}
	key := "locator " + part.FilePath()
	if l, ok := t.shared.cache.get(key).(locator); ok {
		l.find(ids, found)
		return nil
	}
	var l locator
	var memory turns.Reservation
	defer memory.Release()
	whole := true
	err := from.PartPositions(ctx, part, func(position int64, partition int32, offset int64) error {
		if l = l.add(position, RowID{partition, offset}); len(l) > blocksMax {
			l.sort()
			l.find(ids, found)
			l, whole = l[:0], false
		}
		if position%stepRows == 0 {
			// The cache gets a copy.
			return cmp.Or(memory.Grow(ctx, 2*blockBytes*int64(cap(l))), t.step(ctx, stepRows*rowBytes))
		}
		return nil
	})
	if err != nil {
		return err
	}
	l.sort()
	l.find(ids, found)
	if whole {
		t.shared.cache.put(key, slices.Clone(l), len(l)*blockBytes)
	}
	return nil
}
