package upsert

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// All indexes are in one Pebble database:
//
//	key     id of the index (8) │ hash (16)
//	value   partition │ offset │ timestamp, each a varint │ flags

// The flags stand for indexEntry.gone and indexEntry.complete.
const flagGone, flagComplete = 1, 2

// batchKeys bounds the keys of one write, so that it fits into a memtable.
const batchKeys = 16 << 10

var errBudgetExceeded = errors.New("the key indexes have no room on the disk")

// keyHash is the first 128 bits of a salted SHA-256 of a key. Producers do not know the salt, so
// they cannot choose keys that collide.
type keyHash [2]uint64

func (h keyHash) compare(o keyHash) int {
	if h[0] != o[0] {
		return cmp.Compare(h[0], o[0])
	}
	return cmp.Compare(h[1], o[1])
}

// RowID names a row by its record.
type RowID struct {
	Partition int32
	Offset    int64
}

func (r RowID) compare(o RowID) int {
	if r.Partition != o.Partition {
		return cmp.Compare(r.Partition, o.Partition)
	}
	return cmp.Compare(r.Offset, o.Offset)
}

// indexEntry is the last record of a key.
type indexEntry struct {
	key    keyHash
	row    RowID
	millis int64 // its timestamp, -1 for none
	// gone: it has left the key without a row. The entry stays, because an older record of the key may
	// still come in another partition. In the index, row.Offset is then that of the key's last row, or
	// -1 (carry.go).
	gone bool
	// complete: no event of the key has had placeholders, or has passed values to another key. Rows do
	// not show that, so it is false for the keys that an index has read from the table.
	complete bool
}

// index maps the keys of one table to their last records.
type index struct {
	shared *IndexStore
	db     *pebble.DB // it is no longer shared.db after Free
	id     uint64
	keys   int64 // that it has reserved; it changes under shared.budget.mu
	// evicted: a smaller index has got its room. It is set before the keys are deleted.
	evicted atomic.Bool
}

func (x *index) appendKey(out []byte, h keyHash) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(out, x.id), h[0]), h[1])
}

func (x *index) bounds() (lower, upper []byte) {
	return binary.BigEndian.AppendUint64(nil, x.id), binary.BigEndian.AppendUint64(nil, x.id+1)
}

// use calls fn while the database stays open.
func (x *index) use(fn func() error) error {
	x.shared.mu.RLock()
	defer x.shared.mu.RUnlock()
	if x.shared.db != x.db {
		return errBudgetExceeded
	}
	// An eviction may have deleted keys while fn read them, so check afterwards.
	err := fn()
	if x.evicted.Load() {
		return errBudgetExceeded
	}
	return err
}

// find returns the entries of those keys that it has. The keys must be sorted: one iterator that
// only moves forward is several times faster than a Get for each.
func (x *index) find(keys []keyHash) (found []indexEntry, err error) {
	err = x.use(func() error {
		lower, upper := x.bounds()
		it, err := x.db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
		if err != nil {
			return err
		}
		var key []byte
		for _, h := range keys {
			if key = x.appendKey(key[:0], h); !it.SeekGE(key) {
				break // Close reports an error
			}
			if bytes.Equal(it.Key(), key) {
				value, err := it.ValueAndErr()
				if err != nil {
					return errors.Join(err, it.Close())
				}
				found = append(found, decodeEntry(h, value))
			}
		}
		return it.Close()
	})
	return found, err
}

func appendEntry(out []byte, e indexEntry) []byte {
	out = binary.AppendVarint(binary.AppendVarint(binary.AppendVarint(out, int64(e.row.Partition)), e.row.Offset), e.millis)
	var flags byte
	if e.gone {
		flags |= flagGone
	}
	if e.complete {
		flags |= flagComplete
	}
	return append(out, flags)
}

// decodeEntry reverses appendEntry. Pebble has checked the bytes against their checksum.
func decodeEntry(h keyHash, value []byte) indexEntry {
	var numbers [3]int64
	for i := range numbers {
		v, n := binary.Varint(value)
		numbers[i], value = v, value[n:]
	}
	return indexEntry{key: h, row: RowID{int32(numbers[0]), numbers[1]}, millis: numbers[2], gone: value[0]&flagGone != 0, complete: value[0]&flagComplete != 0}
}

// put stores entries, of which added have new keys. After an error the index must be dropped.
func (x *index) put(entries []indexEntry, added int64) error {
	return x.use(func() error {
		// Other users of the disk may free or take space while an index grows.
		if !x.shared.cfg.Room(int64(len(entries)) * KeyBytes) {
			return errBudgetExceeded
		}
		evicted, ok := x.shared.budget.reserve(x, added)
		if !ok {
			return errBudgetExceeded
		}
		if evicted != nil {
			if err := evicted.deleteKeys(); err != nil {
				return err
			}
		}
		batch := x.db.NewBatch()
		defer batch.Close()
		var key, value []byte
		for i, e := range entries {
			key, value = x.appendKey(key[:0], e.key), appendEntry(value[:0], e)
			if err := batch.Set(key, value, nil); err != nil {
				return err
			}
			if (i+1)%batchKeys == 0 || i == len(entries)-1 {
				if err := batch.Commit(pebble.NoSync); err != nil {
					return err
				}
				batch.Reset()
			}
		}
		return nil
	})
}

// drop deletes the index, and gives its room to others.
func (x *index) drop() {
	// After a failure the keys stay until the restart. No other index gets their id.
	x.shared.budget.release(x)
	_ = x.use(x.deleteKeys)
}

func (x *index) deleteKeys() error {
	lower, upper := x.bounds()
	return x.db.DeleteRange(lower, upper, pebble.NoSync)
}
