package columns

// A table gets a new Builder for each commit. Its columns would grow from nothing each time, and
// growing copies each value several times. So builders pass the memory of their columns on.

// recycledBytesMax bounds the memory that one builder passes on. A row group has less, unless
// single values are huge or the memory has served tables of different shapes.
const recycledBytesMax = 32 << 20

// recycled has lists of empty columns, in the order of the leaves that had them: one for a commit
// and one for a merge. A sync.Pool would often miss, since it keeps a single item where only one
// processor finds it.
var recycled = make(chan []Column, 2)

// Reuse gives an empty builder the memory that another one has recycled, if there is some.
func (b *Builder) Reuse() {
	select {
	case old := <-recycled:
		for i := range min(len(old), len(b.tree.leaves)) {
			b.tree.leaves[i].swapMemory(&old[i])
		}
	default:
	}
}

// Recycle empties the builder and passes its memory on. Values that were read from its columns
// are invalid afterwards.
func (b *Builder) Recycle() {
	b.Reset()
	old, size := make([]Column, len(b.tree.leaves)), 0
	for i, c := range b.tree.leaves {
		size += c.capacity()
		c.swapMemory(&old[i])
	}
	if size > recycledBytesMax {
		return
	}
	select {
	case recycled <- old:
	default:
	}
}

// swapMemory exchanges the slices of two empty columns.
func (c *Column) swapMemory(o *Column) {
	c.Bools, o.Bools = o.Bools[:0], c.Bools[:0]
	c.Ints, o.Ints = o.Ints[:0], c.Ints[:0]
	c.Longs, o.Longs = o.Longs[:0], c.Longs[:0]
	c.Floats, o.Floats = o.Floats[:0], c.Floats[:0]
	c.Doubles, o.Doubles = o.Doubles[:0], c.Doubles[:0]
	c.Data, o.Data = o.Data[:0], c.Data[:0]
	c.Ends, o.Ends = o.Ends[:0], c.Ends[:0]
	c.Def, o.Def = o.Def[:0], c.Def[:0]
	c.Rep, o.Rep = o.Rep[:0], c.Rep[:0]
}

// capacity returns the bytes that the column has allocated.
func (c *Column) capacity() int {
	return cap(c.Bools) + cap(c.Data) + 2*(cap(c.Def)+cap(c.Rep)) + 4*(cap(c.Ints)+cap(c.Floats)) +
		8*(cap(c.Longs)+cap(c.Doubles)+cap(c.Ends))
}

// MemoryBytes returns the part of the column's memory that has content.
func (c *Column) MemoryBytes() int {
	return len(c.Bools) + len(c.Data) + 2*(len(c.Def)+len(c.Rep)) + 4*(len(c.Ints)+len(c.Floats)) +
		8*(len(c.Longs)+len(c.Doubles)+len(c.Ends))
}

// builderSizes has the counts that a builder shares with its builder of Keys.
type builderSizes struct {
	expansion int // see TakeExpansion
	usedMax   int // the most bytes of rows that trim has found
}

// trim frees the unused memory of the columns, if it is far more than rows have ever used. Each
// refused value and each row group can leave megabytes in another column.
func (b *Builder) trim() {
	used, capacity := 0, 0
	for _, c := range b.tree.leaves {
		used, capacity = used+c.MemoryBytes(), capacity+c.capacity()
	}
	// Similar row groups stay below this limit, also in recycled memory.
	if b.sizes.usedMax = max(b.sizes.usedMax, used); capacity <= recycledBytesMax+b.sizes.usedMax*3/2 {
		return
	}
	for _, c := range b.tree.leaves {
		c.Bools, c.Ints, c.Longs = trimmed(c.Bools), trimmed(c.Ints), trimmed(c.Longs)
		c.Floats, c.Doubles, c.Data = trimmed(c.Floats), trimmed(c.Doubles), trimmed(c.Data)
		c.Ends, c.Def, c.Rep = trimmed(c.Ends), trimmed(c.Def), trimmed(c.Rep)
	}
}

// trimmed returns s, or a copy if s has more capacity than append would give it.
func trimmed[T any](s []T) []T {
	if cap(s) <= len(s)+len(s)/3 {
		return s
	}
	return append([]T(nil), s...)
}
