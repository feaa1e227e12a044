package columns

import (
	"encoding/binary"
	"math"

	"github.com/apache/arrow-go/v18/arrow/decimal128"
)

// Canonical walks a builder's rows one by one and returns each column's value as
// canonical bytes, for comparison with the same rows read from elsewhere:
//
//	null         00
//	boolean      01, one byte
//	int, date    01, 4 bytes
//	float        01, 4 bytes (its bits)
//	long, double, time, timestamptz, timestamp   01, 8 bytes (a double's bits)
//	decimal      01, 16 bytes
//	string, binary, uuid, fixed       01, length as uvarint, bytes
//	struct       01, its fields
//	list         01, for each element 01 and the element, then 00
//	map          01, for each entry 01, the key and the value, then 00
type Canonical struct {
	// EqualFloats uses one form for floats and doubles that are equal, that of AppendDouble.
	EqualFloats bool
	// EmptyIsNull uses the form of null for a struct, list or map that has only nulls, or nothing.
	EmptyIsNull bool

	b *Builder
	// entry and value are the next indexes of each leaf.
	entry, value []int
	leaves       int // counts the values that were appended
}

// NewCanonical starts at the builder's first row. The builder must not change meanwhile.
func NewCanonical(b *Builder) *Canonical {
	return &Canonical{b: b, entry: make([]int, len(b.tree.leaves)), value: make([]int, len(b.tree.leaves))}
}

// Restart returns to the builder's first row, after its rows were replaced.
func (c *Canonical) Restart() {
	clear(c.entry)
	clear(c.value)
}

// Row calls fn for each column of the next row, in the table's order. p is valid until fn returns.
// Call it Builder.Rows times.
func (c *Canonical) Row(scratch []byte, fn func(name string, p []byte)) []byte {
	for _, f := range c.b.tree.root.fields {
		scratch = c.node(scratch[:0], f)
		fn(f.name, scratch)
	}
	return scratch
}

func (c *Canonical) def(leaf int) int16 {
	if l := c.b.tree.leaves[leaf]; l.MaxDef > 0 {
		return l.Def[c.entry[leaf]]
	}
	return 0
}

// null skips the entry of every leaf below n.
func (c *Canonical) null(n *node) {
	for i := n.lo; i < n.hi; i++ {
		c.entry[i]++
	}
}

func (c *Canonical) node(dst []byte, n *node) []byte {
	if c.def(n.lo) < n.def {
		c.null(n)
		return append(dst, 0)
	}
	dst = append(dst, 1)
	if n.leaf == nil {
		start, leaves := len(dst), c.leaves
		if dst = c.nested(dst, n); c.EmptyIsNull && c.leaves == leaves {
			return append(dst[:start-1], 0)
		}
		return dst
	}
	c.leaves++
	leaf := c.b.tree.leaves[n.lo]
	v := c.value[n.lo]
	c.value[n.lo]++
	c.entry[n.lo]++
	if n.kind == Decimal {
		return AppendDecimal(dst, leaf.Decimal(v))
	}
	switch leaf.Store {
	case Bools:
		return AppendBool(dst, leaf.Bools[v])
	case Ints:
		return binary.BigEndian.AppendUint32(dst, uint32(leaf.Ints[v]))
	case Floats:
		if c.EqualFloats {
			return AppendFloat(dst, leaf.Floats[v])
		}
		return binary.BigEndian.AppendUint32(dst, math.Float32bits(leaf.Floats[v]))
	case Doubles:
		if c.EqualFloats {
			return AppendDouble(dst, leaf.Doubles[v])
		}
		return binary.BigEndian.AppendUint64(dst, math.Float64bits(leaf.Doubles[v]))
	case Bytes:
		return AppendBytes(dst, leaf.Value(v))
	}
	return binary.BigEndian.AppendUint64(dst, uint64(leaf.Longs[v]))
}

func (c *Canonical) nested(dst []byte, n *node) []byte {
	if n.kind == Struct {
		for _, f := range n.fields {
			dst = c.node(dst, f)
		}
		return dst
	}
	if c.def(n.lo) == n.def {
		c.null(n)
		return append(dst, 0)
	}
	first := c.b.tree.leaves[n.lo]
	for {
		dst = append(dst, 1)
		if n.kind == Map {
			dst = c.node(dst, n.key)
		}
		dst = c.node(dst, n.elem)
		if e := c.entry[n.lo]; e >= len(first.Rep) || first.Rep[e] < n.rep {
			return append(dst, 0)
		}
	}
}

// AppendBool appends a canonical boolean without its mark.
func AppendBool(dst []byte, v bool) []byte {
	if v {
		return append(dst, 1)
	}
	return append(dst, 0)
}

// AppendFloat is AppendDouble for a float.
func AppendFloat(dst []byte, v float32) []byte {
	switch {
	case v != v:
		v = float32(math.NaN())
	case v == 0:
		v = 0 // without a sign
	}
	return binary.BigEndian.AppendUint32(dst, math.Float32bits(v))
}

// AppendDouble appends a double without its mark. All NaNs have one form, and so do 0.0 and -0.0,
// since engines that rewrite a file may replace one by the other.
func AppendDouble(dst []byte, v float64) []byte {
	switch {
	case v != v:
		v = math.NaN()
	case v == 0:
		v = 0 // without a sign
	}
	return binary.BigEndian.AppendUint64(dst, math.Float64bits(v))
}

// AppendDecimal appends a canonical decimal without its mark.
func AppendDecimal(dst []byte, v decimal128.Num) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(v.HighBits()))
	return binary.BigEndian.AppendUint64(dst, v.LowBits())
}

// AppendBytes appends a canonical string or binary without its mark.
func AppendBytes(dst, v []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(v)))
	return append(dst, v...)
}
