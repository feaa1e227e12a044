package columns

import (
	"fmt"
	"math"
	"strings"
	"unicode/utf8"
)

// absentMax bounds the fields that a value leaves out in its lists and maps: three bytes
// there can leave out two thousand, each of which takes room in its column.
const absentMax = 2_000_000

// pathBytesMax bounds the path in a reason: names come from the value.
const pathBytesMax = 256

// walk is one value's way into the leaves. One that fails leaves the problem and the path
// to it behind; the builder takes the row back.
type walk struct {
	leaves []*Column
	b      []byte
	i      int
	absent int // fields of the value that have none
	// symbolBytes are those of the value's enums in columns. A byte of the value can stand for a symbol
	// of any length.
	symbolBytes int

	problem string
	path    []string // innermost first
}

func (w *walk) begin(value []byte) {
	w.b, w.i, w.absent, w.symbolBytes, w.problem, w.path = value, 0, 0, 0, "", w.path[:0]
}

// reason says what went wrong in the last parse, with the path of the field.
func (w *walk) reason() string {
	if len(w.path) == 0 {
		return w.problem
	}
	var s strings.Builder
	for i := len(w.path) - 1; i >= 0 && s.Len() <= pathBytesMax; i-- {
		if i < len(w.path)-1 && !strings.HasPrefix(w.path[i], "[") {
			s.WriteString(".")
		}
		s.WriteString(w.path[i][:min(len(w.path[i]), pathBytesMax+1)])
	}
	path := s.String()
	if len(path) > pathBytesMax {
		path = strings.ToValidUTF8(path[:pathBytesMax], "") + "…"
	}
	return "field " + path + ": " + w.problem
}

func (w *walk) fail(format string, args ...any) bool {
	if w.problem == "" {
		w.problem = fmt.Sprintf(format, args...)
	}
	return false
}

func (w *walk) under(name string) bool {
	w.path = append(w.path, name)
	return false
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
		return w.fail("%d is too small for the table's partition spec", v)
	}
	if leaf.Store == Ints {
		leaf.addInt(rep, int32(v))
	} else {
		leaf.addLong(rep, v)
	}
	return true
}

// addTime adds a time of the day, in the way that its column keeps it.
func (w *walk) addTime(leaf *Column, rep int16, micros int64) bool {
	if leaf.Kind != String {
		return w.addNumber(leaf, rep, micros)
	}
	leaf.Data = appendTime(leaf.Data, micros)
	leaf.endBytes(rep)
	return true
}

func (w *walk) addText(leaf *Column, rep int16, text []byte) bool {
	if !utf8.Valid(text) {
		return w.fail("text is not UTF-8")
	}
	leaf.addBytes(rep, text)
	return true
}

// addSymbol adds a symbol of an enum.
func (w *walk) addSymbol(leaf *Column, rep int16, symbol string) bool {
	if w.symbolBytes += len(symbol); w.symbolBytes > textMax {
		return w.fail("its enum symbols have more than %d bytes", textMax)
	}
	leaf.Data = append(leaf.Data, symbol...)
	leaf.endBytes(rep)
	return true
}

// addKey adds a key to map n, whose keys are cleared before each value.
func (w *walk) addKey(n *node, rep int16, key []byte) bool {
	if !utf8.Valid(key) {
		return w.fail("a key is not UTF-8")
	}
	if _, there := n.keys[string(key)]; there {
		return w.fail("key %.40q is given twice", key)
	}
	n.keys[string(key)] = struct{}{}
	n.key.leaf.addBytes(rep, key)
	return true
}
