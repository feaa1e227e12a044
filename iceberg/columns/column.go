package columns

import (
	"encoding/binary"
	"math"

	"github.com/apache/arrow-go/v18/arrow/decimal128"
	ice "github.com/apache/iceberg-go"
)

// Store says which slice of a Column has its values.
type Store uint8

// The stores, with Parquet's types. Bytes is for values of variable and of fixed length.
const (
	Bools Store = iota + 1
	Ints
	Longs
	Floats
	Doubles
	Bytes
)

// StoreOf returns the store for the type of a leaf, by Iceberg's rules for Parquet.
func StoreOf(t ice.Type) Store {
	switch k, _ := KindOf(t); k {
	case Bool:
		return Bools
	case Int, Date:
		return Ints
	case Long, Time, Timestamp, LocalTimestamp:
		return Longs
	case Float:
		return Floats
	case Double:
		return Doubles
	case Decimal:
		switch p := t.(ice.DecimalType).Precision(); {
		case p <= 9:
			return Ints
		case p <= 18:
			return Longs
		}
	}
	return Bytes
}

// DecimalBytes returns how many bytes a decimal with this number of digits needs.
func DecimalBytes(precision int) int {
	return int(math.Ceil((float64(precision)*math.Log2(10) + 1) / 8))
}

// Column has the values of one leaf of a table's schema, row by row: the values without nulls, and
// Parquet's levels.
type Column struct {
	FieldID int
	Kind    Kind
	Type    ice.Type
	Store   Store
	// Path is the Parquet path below the root.
	Path           []string
	MaxDef, MaxRep int16
	// room is how far above the smallest number a Long or Int must be to fit. least is the smallest
	// Decimal that fits; nil if all do.
	room  int64
	least *decimal128.Num

	Bools   []bool
	Ints    []int32
	Longs   []int64
	Floats  []float32
	Doubles []float64
	// Data has the values of store Bytes, one after the other. Value i ends at Ends[i].
	Data []byte
	Ends []int

	// Def is empty if MaxDef is 0, and Rep if MaxRep is 0.
	Def, Rep []int16

	mark rowStart
}

// rowStart is where a row began, so that the row can be removed again.
type rowStart struct{ values, data, def, rep int }

// Values returns the number of values that are not null.
func (c *Column) Values() int {
	switch c.Store {
	case Bools:
		return len(c.Bools)
	case Ints:
		return len(c.Ints)
	case Longs:
		return len(c.Longs)
	case Floats:
		return len(c.Floats)
	case Doubles:
		return len(c.Doubles)
	}
	return len(c.Ends)
}

// Value returns value i of store Bytes. It is valid until Reset.
func (c *Column) Value(i int) []byte {
	start := 0
	if i > 0 {
		start = c.Ends[i-1]
	}
	return c.Data[start:c.Ends[i]:c.Ends[i]]
}

// Decimal returns value i of a Decimal.
func (c *Column) Decimal(i int) decimal128.Num {
	switch c.Store {
	case Ints:
		return decimal128.FromI64(int64(c.Ints[i]))
	case Longs:
		return decimal128.FromI64(c.Longs[i])
	}
	v, _ := ParseDecimal(c.Value(i))
	return v
}

// ParseDecimal decodes a big-endian number. ok is false if it has more than 128 bits.
func ParseDecimal(v []byte) (decimal128.Num, bool) {
	var wide [16]byte
	sign := byte(0)
	if len(v) > 0 && v[0] >= 0x80 {
		sign = 0xff
	}
	for len(v) > len(wide) {
		if v[0] != sign || (v[1]^sign) >= 0x80 {
			return decimal128.Num{}, false
		}
		v = v[1:]
	}
	for i := range wide[:len(wide)-len(v)] {
		wide[i] = sign
	}
	copy(wide[len(wide)-len(v):], v)
	return decimal128.New(int64(binary.BigEndian.Uint64(wide[:])), binary.BigEndian.Uint64(wide[8:])), true
}

// addDecimal adds a decimal that has no more digits than the column.
func (c *Column) addDecimal(rep int16, v decimal128.Num) {
	switch c.Store {
	case Ints:
		c.addInt(rep, int32(v.LowBits()))
	case Longs:
		c.addLong(rep, int64(v.LowBits()))
	default:
		var wide [16]byte
		size := DecimalBytes(c.Type.(ice.DecimalType).Precision())
		c.addBytes(rep, AppendDecimal(wide[:0], v)[len(wide)-size:])
	}
}

// Bytes returns the size of the column's content, about as in Parquet's plain encoding.
func (c *Column) Bytes() int {
	return len(c.Bools) + 4*len(c.Ints) + 8*len(c.Longs) + 4*len(c.Floats) + 8*len(c.Doubles) + len(c.Data) + 4*len(c.Ends) + len(c.Def)/4 + len(c.Rep)/4
}

func (c *Column) begin() {
	c.mark = rowStart{values: c.Values(), data: len(c.Data), def: len(c.Def), rep: len(c.Rep)}
}

func (c *Column) rollback() { c.truncate(c.mark) }

func (c *Column) reset() { c.truncate(rowStart{}) }

func (c *Column) truncate(m rowStart) {
	switch c.Store {
	case Bools:
		c.Bools = c.Bools[:m.values]
	case Ints:
		c.Ints = c.Ints[:m.values]
	case Longs:
		c.Longs = c.Longs[:m.values]
	case Floats:
		c.Floats = c.Floats[:m.values]
	case Doubles:
		c.Doubles = c.Doubles[:m.values]
	default:
		c.Ends = c.Ends[:m.values]
	}
	c.Data, c.Def, c.Rep = c.Data[:m.data], c.Def[:m.def], c.Rep[:m.rep]
}

func (c *Column) level(rep, def int16) {
	if c.MaxDef > 0 {
		c.Def = append(c.Def, def)
	}
	if c.MaxRep > 0 {
		c.Rep = append(c.Rep, rep)
	}
}

func (c *Column) addInt(rep int16, v int32) { c.Ints = append(c.Ints, v); c.level(rep, c.MaxDef) }
func (c *Column) addLong(rep int16, v int64) {
	c.Longs = append(c.Longs, v)
	c.level(rep, c.MaxDef)
}
func (c *Column) addFloat(rep int16, v float32) {
	c.Floats = append(c.Floats, v)
	c.level(rep, c.MaxDef)
}
func (c *Column) addDouble(rep int16, v float64) {
	c.Doubles = append(c.Doubles, v)
	c.level(rep, c.MaxDef)
}
func (c *Column) addBool(rep int16, v bool) { c.Bools = append(c.Bools, v); c.level(rep, c.MaxDef) }

func (c *Column) addBytes(rep int16, v []byte) {
	c.Data = append(c.Data, v...)
	c.Ends = append(c.Ends, len(c.Data))
	c.level(rep, c.MaxDef)
}

// endBytes ends a value whose bytes the caller has appended to Data.
func (c *Column) endBytes(rep int16) {
	c.Ends = append(c.Ends, len(c.Data))
	c.level(rep, c.MaxDef)
}

// appendFrom copies entry e from src, a column of the same leaf. If it has a value, that is value
// v. It reports whether there was one.
func (c *Column) appendFrom(src *Column, e, v int) bool {
	if src.MaxDef > 0 {
		c.Def = append(c.Def, src.Def[e])
	}
	if src.MaxRep > 0 {
		c.Rep = append(c.Rep, src.Rep[e])
	}
	if src.MaxDef > 0 && src.Def[e] < src.MaxDef {
		return false
	}
	switch c.Store {
	case Bools:
		c.Bools = append(c.Bools, src.Bools[v])
	case Ints:
		c.Ints = append(c.Ints, src.Ints[v])
	case Longs:
		c.Longs = append(c.Longs, src.Longs[v])
	case Floats:
		c.Floats = append(c.Floats, src.Floats[v])
	case Doubles:
		c.Doubles = append(c.Doubles, src.Doubles[v])
	default:
		c.Data = append(c.Data, src.Value(v)...)
		c.Ends = append(c.Ends, len(c.Data))
	}
	return true
}

// entries returns the number of levels: one per row, or more in a repeated column.
func (c *Column) entries() int {
	if c.MaxDef > 0 {
		return len(c.Def)
	}
	return c.Values()
}
