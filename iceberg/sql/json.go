package sql

import (
	"fmt"
	"math"
	"strings"
	"unicode/utf8"

	"tidewater/iceberg/columns"
)

// jsonText is the text of a struct, a list or a map. A map is an object, with its keys as text.
//
// It stops growing soon after bytesMax. The whole text can be hundreds of times larger than the
// record, because each item of a list repeats the names of its fields.
type jsonText struct {
	bytes    []byte
	bytesMax int
}

// full leaves room for one more character, which shows that the text was cut.
func (j *jsonText) full() bool { return len(j.bytes) > j.bytesMax+utf8.UTFMax }

func (j *jsonText) add(text string) {
	if !j.full() {
		j.bytes = append(j.bytes, text...)
	}
}

// comma precedes item n of a list or an object, counted from 0.
func (j *jsonText) comma(n int) {
	if n > 0 {
		j.add(",")
	}
}

func (j *jsonText) quote(text string) {
	j.add(`"`)
	for _, r := range text {
		switch {
		case j.full():
			return
		case r == '"' || r == '\\':
			j.bytes = append(j.bytes, '\\', byte(r))
		case r < ' ' && strings.ContainsRune("\b\t\n\f\r", r):
			j.bytes = append(j.bytes, '\\', "btn fr"[r-'\b'])
		case r < ' ':
			j.bytes = fmt.Appendf(j.bytes, `\u%04X`, r)
		default:
			j.bytes = utf8.AppendRune(j.bytes, r)
		}
	}
	j.add(`"`)
}

// value adds a value of any type. JSON has no numbers for NaN and the infinities, so these
// are text.
func (j *jsonText) value(t valueType, v *value) {
	switch {
	case j.full():
	case !v.set:
		j.add("null")
	case t.isNested() || t.kind == columns.Bool || t.isExactNumber() || t.isFloat() && !math.IsNaN(v.float) && !math.IsInf(v.float, 0):
		j.add(t.text(v, j.bytesMax))
	default:
		j.quote(t.text(v, j.bytesMax))
	}
}

// key turns the value that begins at byte from into the key of an object.
func (j *jsonText) key(from int) {
	if !j.full() && j.bytes[from] != '"' {
		text := string(j.bytes[from:])
		j.bytes = j.bytes[:from]
		j.quote(text)
	}
	j.add(":")
}
