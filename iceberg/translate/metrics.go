package translate

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"unicode/utf8"

	"github.com/apache/arrow-go/v18/arrow/decimal128"

	"tidewater/iceberg/columns"
)

// boundRunes is the maximum length of a string bound, as in Iceberg's default metrics mode
// truncate(16).
const boundRunes = 16

// columnMetrics gathers a data file's column metrics by field id.
type columnMetrics struct {
	sizes, values, nulls, nans map[int]int64
	lower, upper               map[int][]byte
	bounds                     []columnBounds // by leaf
}

// columnBounds holds the minimum and maximum of a leaf column so far, in the fields that match its
// type.
type columnBounds struct {
	set      bool
	loInt    int64
	hiInt    int64
	loF, hiF float64
	loS, hiS []byte
	loD, hiD decimal128.Num
}

func newMetrics(leaves int) *columnMetrics {
	return &columnMetrics{
		sizes: map[int]int64{}, values: map[int]int64{}, nulls: map[int]int64{}, nans: map[int]int64{},
		lower: map[int][]byte{}, upper: map[int][]byte{}, bounds: make([]columnBounds, leaves),
	}
}

// add updates the metrics with leaf column i of a row group. different contains each distinct value
// of c at least once.
func (m *columnMetrics) add(i int, c, different *columns.Column) {
	n := int64(c.Values())
	entries := n
	if c.MaxDef > 0 {
		entries = int64(len(c.Def))
	}
	m.values[c.FieldID] += entries
	m.nulls[c.FieldID] += entries - n
	var numbers []float64
	if c.Store == columns.Floats || c.Store == columns.Doubles {
		// Bounds exclude NaN. Count NaNs in the whole column only if the distinct values include one.
		numbers = withoutNaN(different)
		nans := int64(0)
		if len(numbers) < different.Values() {
			nans = n - int64(len(withoutNaN(c)))
		}
		m.nans[c.FieldID] += nans
	}
	if c.MaxRep > 0 || n == 0 {
		return // the specification has no bounds inside lists and maps
	}
	m.bounds[i].add(different, numbers)
}

// withoutNaN returns the values of a Float or Double column without NaNs, which bounds exclude.
func withoutNaN(c *columns.Column) []float64 {
	if c.Store == columns.Doubles && !slices.ContainsFunc(c.Doubles, math.IsNaN) {
		return c.Doubles
	}
	numbers := make([]float64, 0, c.Values())
	for _, v := range c.Floats {
		numbers = append(numbers, float64(v))
	}
	return slices.DeleteFunc(append(numbers, c.Doubles...), math.IsNaN)
}

// add widens the bound to cover a column. For a Float or Double column, numbers holds the values
// that are not NaN.
func (b *columnBounds) add(c *columns.Column, numbers []float64) {
	switch {
	case c.Kind == columns.Decimal:
		for v := range c.Values() {
			b.decimal(c.Decimal(v))
		}
	case c.Store == columns.Bools:
		for _, v := range c.Bools {
			x := int64(0)
			if v {
				x = 1
			}
			b.int(x, x)
		}
	case c.Store == columns.Ints:
		lo, hi := extremes(c.Ints)
		b.int(int64(lo), int64(hi))
	case c.Store == columns.Longs:
		b.int(extremes(c.Longs))
	case len(numbers) > 0:
		b.double(extremes(numbers))
	case c.Kind == columns.String:
		for v := range c.Ends {
			b.bytes(c.Value(v))
		}
	}
}

func extremes[T cmp.Ordered](v []T) (lo, hi T) {
	lo, hi = v[0], v[0]
	for _, x := range v[1:] {
		lo, hi = min(lo, x), max(hi, x)
	}
	return lo, hi
}

func (b *columnBounds) int(lo, hi int64) {
	if !b.set {
		b.loInt, b.hiInt, b.set = lo, hi, true
	}
	b.loInt, b.hiInt = min(b.loInt, lo), max(b.hiInt, hi)
}

func (b *columnBounds) double(lo, hi float64) {
	if !b.set {
		b.loF, b.hiF, b.set = lo, hi, true
	}
	b.loF, b.hiF = min(b.loF, lo), max(b.hiF, hi)
}

func (b *columnBounds) decimal(v decimal128.Num) {
	if !b.set {
		b.loD, b.hiD, b.set = v, v, true
	}
	b.loD, b.hiD = decimal128.Min(b.loD, v), decimal128.Max(b.hiD, v)
}

func (b *columnBounds) bytes(v []byte) {
	// Each open file keeps its bounds. The further byte shows truncateUp that the text is longer.
	v = v[:min(len(v), boundRunes*utf8.UTFMax+1)]
	if !b.set {
		b.loS, b.hiS, b.set = bytes.Clone(v), bytes.Clone(v), true
	}
	if bytes.Compare(v, b.loS) < 0 {
		b.loS = append(b.loS[:0], v...)
	}
	if bytes.Compare(v, b.hiS) > 0 {
		b.hiS = append(b.hiS[:0], v...)
	}
}

// finish writes the bounds in Iceberg's single-value form.
func (m *columnMetrics) finish(leaves []*columns.Column) {
	for i, c := range leaves {
		b := &m.bounds[i]
		if !b.set {
			continue
		}
		lower, upper := b.encode(c.Kind)
		m.lower[c.FieldID] = lower
		if upper != nil {
			m.upper[c.FieldID] = upper
		}
	}
}

func (b *columnBounds) encode(k columns.Kind) (lower, upper []byte) {
	switch k {
	case columns.Bool:
		return []byte{byte(b.loInt)}, []byte{byte(b.hiInt)}
	case columns.Int, columns.Date:
		return le32(b.loInt), le32(b.hiInt)
	case columns.Decimal:
		return plainDecimal(b.loD), plainDecimal(b.hiD)
	case columns.Float, columns.Double:
		lo, hi := b.loF, b.hiF
		if lo == 0 {
			lo = math.Copysign(0, -1) // the specification: zero bounds cover both zeros
		}
		// -0 equals 0, so this replaces an upper bound of -0 with +0.
		if hi == 0 {
			hi = 0
		}
		if k == columns.Float {
			return le32(int64(math.Float32bits(float32(lo)))), le32(int64(math.Float32bits(float32(hi))))
		}
		return le64(math.Float64bits(lo)), le64(math.Float64bits(hi))
	case columns.String:
		return truncate(b.loS), truncateUp(b.hiS)
	}
	return le64(uint64(b.loInt)), le64(uint64(b.hiInt))
}

func le32(v int64) []byte  { return binary.LittleEndian.AppendUint32(nil, uint32(v)) }
func le64(v uint64) []byte { return binary.LittleEndian.AppendUint64(nil, v) }

// plainDecimal returns a decimal's unscaled value in the shortest big-endian two's complement form.
func plainDecimal(v decimal128.Num) []byte {
	b := columns.AppendDecimal(nil, v)
	// A leading byte is redundant if it only repeats the sign bit of the next byte.
	for len(b) > 1 && (b[0] == 0 && b[1] < 0x80 || b[0] == 0xff && b[1] >= 0x80) {
		b = b[1:]
	}
	return b
}

// truncate returns a copy of the first boundRunes runes of UTF-8 text. The result is never nil.
func truncate(s []byte) []byte {
	at := 0
	for n := 0; n < boundRunes && at < len(s); n++ {
		_, size := utf8.DecodeRune(s[at:])
		at += size
	}
	return append([]byte{}, s[:at]...)
}

// truncateUp truncates text to an upper bound, by incrementing the last rune that can be
// incremented. It returns nil if there is no such rune.
func truncateUp(s []byte) []byte {
	cut := truncate(s)
	if len(cut) == len(s) {
		return cut
	}
	for len(cut) > 0 {
		r, size := utf8.DecodeLastRune(cut)
		cut = cut[:len(cut)-size]
		next := r + 1
		if next == 0xd800 {
			next = 0xe000 // skip surrogates, which are not valid in UTF-8
		}
		if next <= utf8.MaxRune {
			return utf8.AppendRune(cut, next)
		}
	}
	return nil
}
