package columns

import (
	"math"

	"tidewater/schema/serde"
)

// kindSet is a set of Kinds.
type kindSet uint32

const allKinds = kindSet(math.MaxUint32)

func (k kindSet) has(one Kind) bool { return k&(1<<one) != 0 }

// jsonShape says which columns hold a JSON value exactly.
type jsonShape struct {
	// lists is the number of arrays around the value's innermost parts.
	lists int
	// kinds are those that hold all of these parts. It is allKinds if there are only nulls and empty
	// arrays, and empty if the parts differ, as in [1, "a"] and [1, [2]].
	kinds kindSet
	// fraction means that a number is written with a point or an exponent.
	fraction bool
}

// fits reports whether a column holds the value. The column has that many lists around a kind.
func (s jsonShape) fits(lists int, inner Kind) bool {
	if s.kinds == allKinds {
		return s.lists <= lists && inner != Map
	}
	return s.lists == lists && s.kinds.has(inner)
}

// shape returns the shape of the value at the cursor, and leaves the cursor where it was.
func (p *jsonWalk) shape() (jsonShape, bool) {
	switch p.Peek() {
	case '"':
		return jsonShape{kinds: 1 << String}, true
	case '{':
		return jsonShape{kinds: 1 << Struct}, true
	}
	s, at := jsonShape{kinds: allKinds}, p.At
	ok := p.addShape(&s, 0)
	p.At = at
	return s, ok
}

// addShape reads the value at the cursor, which is inside that many arrays, and adds it to s.
func (p *jsonWalk) addShape(s *jsonShape, lists int) bool {
	var holders kindSet
	switch p.Peek() {
	case 'n':
		return p.Literal("null")
	case '[':
		if lists >= serde.NestingMax {
			return p.Fail("nested deeper than %d levels", serde.NestingMax)
		}
		if lists >= s.lists && s.kinds != allKinds {
			s.kinds = 0 // other parts are less deep
		}
		s.lists = max(s.lists, lists+1)
		return p.Each(func([]byte, int) bool { return p.addShape(s, lists+1) })
	case '"':
		holders = 1 << String
	case '{':
		holders = 1 << Struct
	case 't', 'f':
		holders = 1 << Bool
	default:
		var d serde.Number
		if !p.Number(&d) {
			return false
		}
		s.fraction = s.fraction || !d.Plain()
		s.add(kindsOfNumber(&d), lists)
		return true
	}
	s.add(holders, lists)
	return p.Skip(lists)
}

func (s *jsonShape) add(holders kindSet, lists int) {
	if s.kinds &= holders; lists != s.lists {
		s.kinds = 0
	}
}

// isMoment reports whether the value at the cursor is a string that a column of dates or times
// holds. No value brings such a column, but a schema may have.
func (p *jsonWalk) isMoment(k Kind) (ok bool) {
	if k != Timestamp && k != Date && k != Time || p.Peek() != '"' {
		return false
	}
	at := p.At
	text, _ := p.Text()
	switch p.At = at; k {
	case Date:
		_, ok = parseDate(text)
	case Time:
		_, ok = parseTime(text)
	default:
		_, ok = parseDateTime(text)
	}
	return ok
}

// kindsOfNumber returns the kinds that hold the number exactly.
func kindsOfNumber(d *serde.Number) (k kindSet) {
	if _, ok := d.ExactLong(); ok {
		k |= 1 << Long
	}
	if _, ok := d.ExactDouble(); ok {
		k |= 1 << Double
	}
	return k
}
