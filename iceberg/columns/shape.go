package columns

import (
	"bytes"
	"math"

	"tidewater/schema/serde"
)

// kindSet is a set of Kinds.
type kindSet uint32

const (
	allKinds    = kindSet(math.MaxUint32)
	timeKinds   = kindSet(1<<Date | 1<<Time | 1<<Timestamp | 1<<LocalTimestamp)
	stringKinds = 1<<String | timeKinds
	numberKinds = kindSet(1<<Int | 1<<Long | 1<<Float | 1<<Double | 1<<Decimal)
	objectKinds = kindSet(1<<Struct | 1<<Map)

	timestampKinds = kindSet(1<<Timestamp | 1<<LocalTimestamp)
)

func (k kindSet) has(one Kind) bool { return k&(1<<one) != 0 }

// isTime reports whether the kind is that of a date, a time or a timestamp.
func (k Kind) isTime() bool { return timeKinds.has(k) }

// jsonShape says which columns take a JSON value. A column of times takes every string, and a
// column of doubles every number. ColumnOverflow gets those that they do not hold exactly.
type jsonShape struct {
	// lists is the number of arrays around the value's innermost parts.
	lists int
	// kinds are those that take all of these parts. It is allKinds if there are only nulls and empty
	// arrays, and empty if the parts differ, as in [1, "a"] and [1, [2]].
	kinds kindSet

	// The other fields decide the type of a new column. Only fullShape sets them.

	// fraction means that a number has a point or an exponent, and rounded that no double holds one.
	fraction, rounded bool
	texts             textForms
}

// textForms counts strings by their form. Empty ones do not count: they often stand for no time.
type textForms struct {
	times, others int
	kinds         kindSet // the forms of the times
}

// fits reports whether a column takes the value. The column has that many lists around a kind.
func (s *jsonShape) fits(lists int, inner Kind) bool {
	if s.kinds == allKinds {
		return s.lists <= lists
	}
	return s.lists == lists && s.kinds.has(inner)
}

// shape returns the shape of the value at the cursor, and leaves the cursor where it was.
func (p *jsonWalk) shape() (jsonShape, bool) {
	if p.Peek() == '{' {
		return jsonShape{kinds: objectKinds}, true
	}
	s, at := jsonShape{kinds: allKinds}, p.At
	ok := p.addShape(&s, 0, false)
	p.At = at
	return s, ok
}

// fullShape is shape for a valid value that may get a new column.
func (p *jsonWalk) fullShape() jsonShape {
	if p.Peek() == '{' {
		return jsonShape{kinds: objectKinds}
	}
	s, at := jsonShape{kinds: allKinds}, p.At
	p.addShape(&s, 0, true)
	p.At = at
	return s
}

// addShape reads the value at the cursor, which is inside that many arrays, and adds it to s.
func (p *jsonWalk) addShape(s *jsonShape, lists int, full bool) bool {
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
		return p.Each(func([]byte, int) bool { return p.addShape(s, lists+1, full) })
	case '"':
		s.add(stringKinds, lists)
		text, ok := p.Text()
		if full {
			s.texts.add(text)
		}
		return ok
	case '{':
		s.add(objectKinds, lists)
		return p.Skip(lists)
	case 't', 'f':
		s.add(1<<Bool, lists)
		return p.Skip(lists)
	}
	var d serde.Number
	if !p.Number(&d) {
		return false
	}
	if s.add(kindsOfNumber(&d), lists); full {
		_, exact := d.ExactDouble()
		s.fraction, s.rounded = s.fraction || !d.Plain(), s.rounded || !exact
	}
	return true
}

func (s *jsonShape) add(takers kindSet, lists int) {
	if s.kinds &= takers; lists != s.lists {
		s.kinds = 0
	}
}

func (t *textForms) add(text []byte) {
	if _, form := parseMoment(text); form != 0 {
		t.times, t.kinds = t.times+1, t.kinds|1<<form
	} else if len(text) > 0 {
		t.others++
	}
}

// kindsOfNumber returns the kinds that take the number. Decimal stands for wholeDecimal.
func kindsOfNumber(d *serde.Number) kindSet {
	if _, ok := d.ExactLong(); ok {
		return 1<<Long | 1<<Decimal | 1<<Double
	}
	if d.Plain() && len(bytes.TrimPrefix(d.Text, []byte("-"))) <= serde.DecimalDigitsMax {
		return 1<<Decimal | 1<<Double
	}
	return 1 << Double
}

// wholeDecimal returns the type for whole numbers beyond a long, such as unsigned ids.
func wholeDecimal() *Type { return &Type{Kind: Decimal, Precision: serde.DecimalDigitsMax} }

// merge adds the shape of another value with as many lists.
func (s *jsonShape) merge(o jsonShape) {
	s.kinds, s.fraction, s.rounded = s.kinds&o.kinds, s.fraction || o.fraction, s.rounded || o.rounded
	s.texts = textForms{s.texts.times + o.texts.times, s.texts.others + o.texts.others, s.texts.kinds | o.texts.kinds}
}

// kind returns the kind of the innermost parts of values. Times count as String.
func (s *jsonShape) kind() Kind {
	// A producer that writes 10.0 will write 10.5 later.
	if s.fraction && s.kinds.has(Double) {
		return Double
	}
	for _, k := range []Kind{Bool, Long, Decimal, Double, String} {
		if s.kinds.has(k) {
			return k
		}
	}
	return Struct
}

// newType returns the type of a new column for the innermost parts of values.
func (s *jsonShape) newType() *Type {
	// One stray value must not turn all times into text, nor one date all notes into times.
	for _, k := range []Kind{Timestamp, LocalTimestamp, Date} {
		if s.texts.kinds.has(k) && s.texts.times >= s.texts.others {
			return &Type{Kind: k}
		}
	}
	if s.kind() == Decimal {
		return wholeDecimal()
	}
	return &Type{Kind: s.kind()}
}
