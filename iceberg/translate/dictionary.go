package translate

import (
	"math/bits"
	"slices"
	"unsafe"

	"github.com/cespare/xxhash/v2"

	"tidewater/iceberg/columns"
)

// dictionary finds the distinct values of a column chunk and assigns an index to each.
type dictionary struct {
	// values holds the distinct values, in order of first occurrence.
	values columns.Column
	// indexes holds the dictionary index of each value of the column.
	indexes []uint16

	// slots is a hash table with open addressing. A slot holds a dictionary index plus 1, or 0 if it is
	// free.
	slots []uint16
	shift int
	// probes counts hash collisions. A client can choose values that always collide, so a column gets
	// no dictionary once probes exceeds probesMax.
	probes, probesMax int
}

const (
	dictionaryValuesMax = 1 << 15
	dictionaryBytesMax  = 1 << 20
	// dictionaryTrial is the number of distinct values that are always accepted. Beyond it, at least
	// half of the values so far must be repeats.
	dictionaryTrial = 8192
	// pageOverhead is the approximate size in bytes that an additional page adds.
	pageOverhead = 64
)

// build reports whether column c is smaller with a dictionary. If so, values and indexes hold the
// encoded column.
func (d *dictionary) build(c *columns.Column) bool {
	n := c.Values()
	// The hash table has more than twice as many slots as the dictionary can have values, so probe
	// sequences are short and always reach a free slot.
	size := bits.Len(uint(min(n, dictionaryValuesMax))) + 1
	d.slots = slices.Grow(d.slots[:0], 1<<size)[:1<<size]
	clear(d.slots)
	d.shift, d.probes, d.probesMax = 64-size, 0, 4*n+dictionaryTrial
	d.indexes = slices.Grow(d.indexes[:0], n)
	v := &d.values
	v.Kind, v.Type, v.Store = c.Kind, c.Type, c.Store
	v.Ints, v.Longs, v.Floats, v.Doubles, v.Data, v.Ends = v.Ints[:0], v.Longs[:0], v.Floats[:0], v.Doubles[:0], v.Data[:0], v.Ends[:0]
	ok := false
	switch c.Store {
	case columns.Ints:
		v.Ints, ok = number(d, c.Ints, v.Ints)
	case columns.Longs:
		v.Longs, ok = number(d, c.Longs, v.Longs)
	case columns.Floats: // compare bits, so that 0 and -0 differ and a NaN equals itself
		var different []int32
		different, ok = number(d, asBits[int32](c.Floats), asBits[int32](v.Floats))
		v.Floats = asBits[float32](different)
	case columns.Doubles:
		var different []int64
		different, ok = number(d, asBits[int64](c.Doubles), asBits[int64](v.Doubles))
		v.Doubles = asBits[float64](different)
	case columns.Bytes:
		ok = d.numberBytes(c)
	}
	// Compare the dictionary page plus the bit-packed indexes with the plain encoding.
	return ok && plainBytes(v)+n*d.width()/8+pageOverhead < plainBytes(c)
}

// asBits returns the same memory as values of another type of the same size.
func asBits[To, From int32 | int64 | float32 | float64](v []From) []To {
	return unsafe.Slice((*To)(unsafe.Pointer(unsafe.SliceData(v))), cap(v))[:len(v)]
}

// width is the number of bits of an index.
func (d *dictionary) width() int { return max(1, bits.Len(uint(d.values.Values()-1))) }

// enough reports whether to abandon the dictionary instead of adding another distinct value. values
// is the number of distinct values so far.
func (d *dictionary) enough(values int) bool {
	return values == dictionaryValuesMax || values > dictionaryTrial && 2*values > len(d.indexes)
}

// number appends the distinct values to into, and the index of every value to d.indexes. It returns
// false if there are too many distinct values or hash collisions.
func number[T int32 | int64](d *dictionary, values, into []T) ([]T, bool) {
	mask := uint(len(d.slots) - 1)
	for i, v := range values {
		// A repeat of the previous value needs no lookup.
		if i > 0 && v == values[i-1] {
			d.indexes = append(d.indexes, d.indexes[i-1])
			continue
		}
		// Multiplicative hashing: the top bits of the product select the first slot. Linear probing then
		// finds the value, or a free slot for it.
		h := uint64(v)
		at := uint((h ^ h>>32) * 0x9e3779b97f4a7c15 >> d.shift)
		for ; ; at++ {
			s := d.slots[at&mask]
			if s == 0 {
				if d.enough(len(into)) {
					return into, false
				}
				into = append(into, v)
				s = uint16(len(into))
				d.slots[at&mask] = s
			}
			if into[s-1] == v {
				d.indexes = append(d.indexes, s-1)
				break
			}
			if d.probes++; d.probes > d.probesMax {
				return into, false
			}
		}
	}
	return into, true
}

// numberBytes is number for values of any length.
func (d *dictionary) numberBytes(c *columns.Column) bool {
	mask, into := uint(len(d.slots)-1), &d.values
	for i := range c.Ends {
		v := c.Value(i)
		for at := uint(xxhash.Sum64(v) >> d.shift); ; at++ {
			s := d.slots[at&mask]
			if s == 0 {
				if d.enough(len(into.Ends)) || len(into.Data)+len(v) > dictionaryBytesMax {
					return false
				}
				into.Data = append(into.Data, v...)
				into.Ends = append(into.Ends, len(into.Data))
				s = uint16(len(into.Ends))
				d.slots[at&mask] = s
			}
			if string(into.Value(int(s-1))) == string(v) {
				d.indexes = append(d.indexes, s-1)
				break
			}
			if d.probes++; d.probes > d.probesMax {
				return false
			}
		}
	}
	return true
}
