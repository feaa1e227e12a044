package columns

import (
	"bytes"
	"math"
	"strconv"
)

// kinds is a set of Kinds.
type kinds uint32

const allKinds = kinds(math.MaxUint32)

func (k kinds) has(one Kind) bool { return k&(1<<one) != 0 }

// shape says which columns hold a JSON value exactly.
type shape struct {
	// lists is the number of arrays around the value's innermost parts.
	lists int
	// kinds are those that hold all of these parts. It is allKinds if there are only nulls and empty
	// arrays, and empty if the parts differ, as in [1, "a"] and [1, [2]].
	kinds kinds
	// fraction means that a number is written with a point or an exponent.
	fraction bool
}

// fits reports whether a column holds the value. The column has that many lists around a kind.
func (s shape) fits(lists int, inner Kind) bool {
	if s.kinds == allKinds {
		return s.lists <= lists && inner != Map
	}
	return s.lists == lists && s.kinds.has(inner)
}

// shape returns the shape of the value at the cursor, and leaves the cursor where it was.
func (p *parser) shape() (shape, bool) {
	switch p.space() {
	case '"':
		return shape{kinds: 1 << String}, true
	case '{':
		return shape{kinds: 1 << Struct}, true
	}
	s, at := shape{kinds: allKinds}, p.i
	ok := p.addShape(&s, 0)
	p.i = at
	return s, ok
}

// addShape reads the value at the cursor, which is inside that many arrays, and adds it to s.
func (p *parser) addShape(s *shape, lists int) bool {
	var holders kinds
	switch p.space() {
	case 'n':
		return p.literal("null")
	case '[':
		if lists >= nestingMax {
			return p.fail("nested deeper than %d levels", nestingMax)
		}
		if lists >= s.lists && s.kinds != allKinds {
			s.kinds = 0 // other parts are less deep
		}
		s.lists = max(s.lists, lists+1)
		return p.each(func([]byte, int) bool { return p.addShape(s, lists+1) })
	case '"':
		holders = 1 << String
	case '{':
		holders = 1 << Struct
	case 't', 'f':
		holders = 1 << Bool
	default:
		var d decimal
		if !p.digits(&d) {
			return false
		}
		s.fraction = s.fraction || !d.plain()
		s.add(d.holders(), lists)
		return true
	}
	s.add(holders, lists)
	return p.skip(lists)
}

func (s *shape) add(holders kinds, lists int) {
	if s.kinds &= holders; lists != s.lists {
		s.kinds = 0
	}
}

// isMoment reports whether the value at the cursor is a string that a column of dates or times
// holds. No value brings such a column, but a schema may have.
func (p *parser) isMoment(k Kind) (ok bool) {
	if k != Timestamp && k != Date && k != Time || p.space() != '"' {
		return false
	}
	at := p.i
	text, _ := p.name()
	switch p.i = at; k {
	case Date:
		_, ok = parseDate(text)
	case Time:
		_, ok = parseTime(text)
	default:
		_, ok = parseDateTime(text)
	}
	return ok
}

// plain reports whether the number is written without a point and an exponent.
func (d *decimal) plain() bool { return d.scale == 0 && d.exponent == 0 }

// holders returns the kinds that hold the number exactly.
func (d *decimal) holders() (k kinds) {
	if _, ok := d.exactLong(); ok {
		k |= 1 << Long
	}
	if _, ok := d.exactDouble(); ok {
		k |= 1 << Double
	}
	return k
}

func (d *decimal) exactLong() (int64, bool) {
	if d.scale > 0 && d.exponent == 0 && d.text[len(d.text)-1]-'1' <= 8 {
		return 0, false // a fraction that ends in 1 to 9; integer would allocate to find that
	}
	v, problem := d.integer()
	return v, problem == ""
}

// wholeDoubleMax is the number up to which a double holds every whole number.
const wholeDoubleMax = 1 << 53

// exactDouble returns the number as a double, if printing that double gives the same digits.
// So 0.1 fits, as does every number that a program has printed from a double. The id
// 9007199254740993 and an amount with 20 digits do not.
func (d *decimal) exactDouble() (float64, bool) {
	const digitsKept, normalMin = 1e15, 0x1p-1022 // a double keeps any 15 digits, unless it is subnormal
	if d.plain() && (!d.exact || d.mantissa > wholeDoubleMax) || len(d.text) > textShortMax {
		return 0, false
	}
	v, err := d.float()
	if err != nil {
		return 0, false
	}
	if d.plain() || d.exact && d.mantissa < digitsKept && (d.mantissa == 0 || math.Abs(v) >= normalMin) {
		return v, true
	}
	// Some programs print the fewest digits that identify a double, and others a fixed number of them.
	var written, printed, digits [32]byte
	want := significant(written[:0], d.text)
	for _, precision := range []int{-1, len(want) - 1} {
		if bytes.Equal(want, significant(digits[:0], strconv.AppendFloat(printed[:0], v, 'e', precision, 64))) {
			return v, true
		}
	}
	return 0, false
}

// significant appends the digits of a number, without its exponent and the zeros at both ends.
func significant(dst, number []byte) []byte {
	for _, c := range number {
		if c == 'e' || c == 'E' {
			break
		}
		if c-'0' <= 9 {
			dst = append(dst, c)
		}
	}
	return bytes.Trim(dst, "0")
}
