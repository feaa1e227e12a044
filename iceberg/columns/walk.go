package columns

import (
	"math"
	"unicode/utf8"

	"github.com/apache/arrow-go/v18/arrow/decimal128"
	ice "github.com/apache/iceberg-go"

	"tidewater/schema/serde"
)

// absentMax bounds the fields that a value leaves out in its lists and maps: three bytes
// there can leave out two thousand, each of which takes room in its column.
const absentMax = 2_000_000

// walk is one value's way into the leaves. One that fails leaves the problem and the path
// to it behind; the builder takes the row back.
type walk struct {
	serde.Reader
	leaves []*Column
	absent int // fields of the value that have none
	// textBytes are those of the value's enum symbols, decimals as text, and parts as JSON. A byte of
	// the value can stand for a name of any length.
	textBytes int
	// superseded has the start and end of each entry of a binary map whose key comes again.
	superseded map[int32]int32

	// hasOverflow means that the table has ColumnOverflow, and exact is the value's text for it.
	hasOverflow bool
	exact       []byte
	// misfit means that a field does not fit its column, and approximated that such a column has the
	// nearest value.
	misfit, approximated bool
}

func (w *walk) begin(value []byte) {
	w.Reset(value)
	w.absent, w.textBytes = 0, 0
	w.exact, w.misfit, w.approximated = w.exact[:0], false, false
}

// null makes every leaf below n null at definition level def.
func (w *walk) null(n *node, rep, def int16) {
	for _, c := range w.leaves[n.lo:n.hi] {
		c.level(rep, def)
	}
	w.absent += n.hi - n.lo
}

// addNumber adds a number to a column of whole numbers.
func (w *walk) addNumber(leaf *Column, rep int16, v int64) bool {
	least := int64(math.MinInt64)
	if leaf.Store == Ints {
		least = math.MinInt32
	}
	if v < least+leaf.room {
		return w.Fail("%d is too small for the table's partition spec", v)
	}
	if leaf.Store == Ints {
		leaf.addInt(rep, int32(v))
	} else {
		leaf.addLong(rep, v)
	}
	return true
}

// addDecimal adds a decimal that has no more digits than its column.
func (w *walk) addDecimal(leaf *Column, rep int16, v decimal128.Num) bool {
	if leaf.least != nil && v.Less(*leaf.least) {
		text, _ := w.AppendDecimal(nil, AppendDecimal(nil, v), int64(leaf.Type.(ice.DecimalType).Scale()))
		return w.Fail("%s is too small for the table's partition spec", text)
	}
	leaf.addDecimal(rep, v)
	return true
}

// addTime adds a time of the day, in the way that its column keeps it.
func (w *walk) addTime(leaf *Column, rep int16, micros int64) bool {
	if leaf.Kind != String {
		return w.addNumber(leaf, rep, micros)
	}
	leaf.Data = serde.Time.AppendTime(leaf.Data, micros)
	leaf.endBytes(rep)
	return true
}

func (w *walk) addText(leaf *Column, rep int16, text []byte) bool {
	if !utf8.Valid(text) {
		if !w.approximate("text is not UTF-8") || !w.keepText(text) {
			return false
		}
		text = appendUTF8(nil, string(text))
	}
	leaf.addBytes(rep, text)
	return true
}

// countText adds to textBytes, and fails if the value has too many.
func (w *walk) countText(bytes int) bool {
	w.textBytes += bytes
	return w.textBytes <= serde.TextBytesMax || w.failLongTexts()
}

func (w *walk) failLongTexts() bool {
	return w.Fail("its JSON texts, decimals and enum symbols have more than %d bytes; send smaller values", serde.TextBytesMax)
}

// addSymbol adds a symbol of an enum.
func (w *walk) addSymbol(leaf *Column, rep int16, symbol string) bool {
	if !w.countText(len(symbol)) {
		return false
	}
	leaf.Data = append(leaf.Data, symbol...)
	leaf.endBytes(rep)
	return true
}

// addKey adds a key to map n.
func (w *walk) addKey(n *node, rep int16, key []byte) bool {
	if !utf8.Valid(key) {
		return w.Fail("a key is not UTF-8")
	}
	n.key.leaf.addBytes(rep, key)
	return true
}

// entrySpan is where an entry of a map is in a binary value.
type entrySpan struct{ from, to int32 }

// noteEntry follows each entry of map n, whose keys are cleared before each map.
func (w *walk) noteEntry(n *node, key []byte, at entrySpan) bool {
	if earlier, there := n.keys[string(key)]; there {
		if w.superseded == nil {
			w.superseded = map[int32]int32{}
		}
		w.superseded[earlier.from] = earlier.to
	}
	n.keys[string(key)] = at
	return len(w.superseded) <= restMax || w.Fail("its maps repeat more than %d keys; send each key once", restMax)
}

// keepRepaired keeps the JSON of a part in which broken text is spelled out.
func (w *walk) keepRepaired(text []byte) bool {
	w.exact = append(w.exact, text...)
	return w.approximate("text is not UTF-8")
}
