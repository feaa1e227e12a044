package columns

import (
	"encoding/base64"
	"encoding/binary"
	"math"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/apache/arrow-go/v18/arrow/decimal128"
)

// textMax limits the text of a value, since the names of fields are repeated in each record.
const textMax = 32 << 20

// text stores a value that has no column of its own as JSON text: a record within a record of the
// same type, or something that is nested too deep for a table.
func (w *avroWalk) text(s *step, rep int16) bool {
	w.textEnd = textMax
	if s.to == nil {
		_, ok := w.json(nil, s.inner, 0)
		return ok
	}
	leaf, ok := s.to.leaf, false
	w.textEnd += len(leaf.Data)
	if leaf.Data, ok = w.json(leaf.Data, s.inner, 0); ok {
		leaf.endBytes(rep)
	}
	return ok
}

// json appends a value as JSON. A union is the value itself, bytes are base64, and times are text
// in the form of ISO 8601.
func (w *avroWalk) json(dst []byte, l *layout, depth int) ([]byte, bool) {
	if depth > nestingMax {
		return dst, w.fail("nested deeper than %d levels", nestingMax)
	}
	if len(dst) > w.textEnd {
		return dst, w.fail("its text has more than %d bytes", textMax)
	}
	switch l.wire {
	case wireText:
		return w.json(dst, l.inner, depth)
	case wireNull:
		return append(dst, "null"...), true
	case wireUnion:
		chosen, ok := w.branch(l)
		if !ok {
			return dst, false
		}
		return w.json(dst, chosen, depth+1)
	case wireRecord:
		dst = append(dst, '{')
		for i, part := range l.parts {
			if i > 0 {
				dst = append(dst, ',')
			}
			ok := false
			if dst, ok = w.json(append(appendQuoted(dst, l.names[i]), ':'), part, depth+1); !ok {
				return dst, w.under(l.names[i])
			}
		}
		return append(dst, '}'), true
	case wireArray, wireMap:
		return w.jsonBlocks(dst, l, depth)
	}
	return w.jsonScalar(dst, l)
}

// branch reads which type of a union the value has.
func (w *avroWalk) branch(l *layout) (*layout, bool) {
	n, ok := w.long()
	if ok && (n < 0 || n >= int64(len(l.parts))) {
		return nil, w.fail("the union has no type %d", n)
	}
	if !ok {
		return nil, false
	}
	return l.parts[n], true
}

func (w *avroWalk) jsonBlocks(dst []byte, l *layout, depth int) ([]byte, bool) {
	begin, end := byte('['), byte(']')
	if l.wire == wireMap {
		begin, end = '{', '}'
	}
	dst = append(dst, begin)
	for first := true; ; {
		n, ok := w.block(l)
		if !ok || n == 0 {
			return append(dst, end), ok
		}
		for ; n > 0; n-- {
			if !first {
				dst = append(dst, ',')
			}
			first = false
			if l.wire == wireMap {
				size, ok := w.long()
				if !ok {
					return dst, false
				}
				key, ok := w.take(size)
				if !ok || !utf8.Valid(key) {
					return dst, w.fail("a key is not UTF-8")
				}
				dst = append(appendQuoted(dst, string(key)), ':')
			}
			if dst, ok = w.json(dst, l.parts[0], depth+1); !ok {
				return dst, false
			}
		}
	}
}

func (w *avroWalk) jsonScalar(dst []byte, l *layout) ([]byte, bool) {
	switch l.wire {
	case wireBool:
		b, ok := w.take(1)
		return strconv.AppendBool(dst, ok && b[0] != 0), ok
	case wireFloat:
		b, ok := w.take(4)
		if !ok {
			return dst, false
		}
		return appendFloat(dst, float64(math.Float32frombits(binary.LittleEndian.Uint32(b))), 32), true
	case wireDouble:
		b, ok := w.take(8)
		if !ok {
			return dst, false
		}
		return appendFloat(dst, math.Float64frombits(binary.LittleEndian.Uint64(b)), 64), true
	case wireScaled:
		number := Column{Data: dst}
		unscaled, scale, ok := w.scaled()
		ok = ok && w.addScaled(&number, 0, unscaled, scale)
		return number.Data, ok
	case wireEnum:
		n, ok := w.long()
		if ok && (n < 0 || n >= int64(len(l.symbols))) {
			return dst, w.fail("there is no symbol %d", n)
		}
		if !ok {
			return dst, false
		}
		return appendQuoted(dst, l.symbols[n]), true
	case wireInt, wireLong:
		v, ok := w.long()
		if ok && l.micros != nil {
			v, ok = l.micros(v)
		}
		return appendWhole(dst, l.column.Kind, v), ok || w.fail("the value is outside %s", l.column.Kind)
	}
	b, ok := w.bytes(l)
	if !ok {
		return dst, false
	}
	switch l.column.Kind {
	case String, UUID, Timestamp:
		if l.wire == wireBytes {
			return appendQuoted(dst, string(b)), utf8.Valid(b) || w.fail("text is not UTF-8")
		}
	case Decimal:
		v, ok := ParseDecimal(b)
		return appendDecimalText(dst, v, l.column.Scale), ok || w.fail("a number of %d bytes is outside %s", len(b), l.column)
	}
	dst = append(dst, '"')
	return append(base64.StdEncoding.AppendEncode(dst, b), '"'), true
}

// appendWhole appends a number, or the time for which it stands.
func appendWhole(dst []byte, k Kind, v int64) []byte {
	layout := ""
	switch k {
	case Date:
		v, layout = v*microsPerDay, `"2006-01-02"`
	case Time:
		return append(appendTime(append(dst, '"'), v), '"')
	case Timestamp:
		layout = `"2006-01-02T15:04:05.999999Z"`
	case LocalTimestamp:
		layout = `"2006-01-02T15:04:05.999999"`
	default:
		return strconv.AppendInt(dst, v, 10)
	}
	return time.UnixMicro(v).UTC().AppendFormat(dst, layout)
}

// appendTime appends a time of the day as hh:mm:ss, with a fraction as needed.
func appendTime(dst []byte, micros int64) []byte {
	return time.UnixMicro(micros).UTC().AppendFormat(dst, "15:04:05.999999")
}

// appendFloat appends a number. JSON has no NaN or infinite numbers, so these are text.
func appendFloat(dst []byte, v float64, bits int) []byte {
	switch {
	case math.IsNaN(v):
		return append(dst, `"NaN"`...)
	case math.IsInf(v, 1):
		return append(dst, `"Infinity"`...)
	case math.IsInf(v, -1):
		return append(dst, `"-Infinity"`...)
	}
	return strconv.AppendFloat(dst, v, 'g', -1, bits)
}

// appendDecimalText appends all digits of a decimal.
func appendDecimalText(dst []byte, v decimal128.Num, scale int) []byte {
	n := v.BigInt()
	if n.Sign() < 0 {
		dst = append(dst, '-')
		n.Abs(n)
	}
	digits := n.String()
	for len(digits) <= scale {
		digits = "0" + digits
	}
	dst = append(dst, digits[:len(digits)-scale]...)
	if scale > 0 {
		dst = append(append(dst, '.'), digits[len(digits)-scale:]...)
	}
	return dst
}

// appendQuoted appends a JSON string.
func appendQuoted(dst []byte, s string) []byte {
	const hex = "0123456789abcdef"
	dst = append(dst, '"')
	for i := range len(s) {
		switch c := s[i]; {
		case c == '"' || c == '\\':
			dst = append(dst, '\\', c)
		case c < 0x20:
			dst = append(dst, '\\', 'u', '0', '0', hex[c>>4], hex[c&15])
		default:
			dst = append(dst, c)
		}
	}
	return append(dst, '"')
}
