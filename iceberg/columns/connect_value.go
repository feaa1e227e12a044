package columns

import (
	"encoding/base64"
	"strconv"

	"tidewater/schema/serde"
)

// encoded reads the value at the cursor into n, a column whose values have an Encoding.
func (p *jsonWalk) encoded(n *node, rep int16) bool {
	at, ok := p.At, false
	switch n.encoding {
	case asFloat:
		ok = p.connectFloat(n, rep)
	case asBase64:
		var b []byte
		if b, ok = p.base64(); ok {
			n.leaf.addBytes(rep, b)
		}
	case asUUID:
		var id [16]byte
		if ok = parseUUID(&id, p.quoted()); ok {
			n.leaf.addUUID(rep, id)
		}
	case asScaled:
		ok = p.scaled(n.leaf, rep)
	default:
		var v int64
		if v, ok = p.integer(); ok {
			return p.addCount(n, rep, v)
		}
	}
	if !ok {
		p.At = at
		return p.Fail("expected %s, found %s", n.kind, p.found())
	}
	return true
}

// quoted reads the string at the cursor. It returns nil for any other value.
func (p *jsonWalk) quoted() []byte {
	if p.Peek() != '"' {
		return nil
	}
	if text, ok := p.Text(); ok {
		return text
	}
	return nil
}

func (p *jsonWalk) base64() ([]byte, bool) {
	if p.Peek() != '"' {
		return nil, false
	}
	text, ok := p.Text()
	b, err := base64.StdEncoding.AppendDecode(nil, text)
	return b, ok && err == nil
}

func (p *jsonWalk) integer() (int64, bool) {
	var d serde.Number
	if c := p.Peek(); c != '-' && c-'0' > 9 || !p.Number(&d) {
		return 0, false
	}
	return d.ExactLong()
}

// addCount adds a whole number, a date, a time or a moment.
func (p *jsonWalk) addCount(n *node, rep int16, v int64) bool {
	switch n.encoding {
	case asNanos:
		v, _ = serde.Nanos.Micros(v) // it cannot overflow
	case asMillis:
		micros, ok := serde.Millis.Micros(v)
		if !ok {
			return p.Fail("%d milliseconds are outside %s", v, n.kind)
		}
		v = micros
	}
	switch {
	case n.encoding == asInteger && v != int64(int32(v)):
		return p.Fail("%d is outside int", v)
	case n.kind != Time && n.format != TimeOfDay:
		return p.addNumber(n.leaf, rep, v)
	case v < 0 || v >= microsPerDay:
		return p.Fail("%d microseconds are no time of the day", v)
	}
	return p.addTime(n.leaf, rep, v)
}

func (p *jsonWalk) connectFloat(n *node, rep int16) bool {
	var v float64
	var ok bool
	if c := p.Peek(); c == '"' {
		v, ok = serde.NonFinite(p.quoted())
	} else if d := (serde.Number{}); (c == '-' || c-'0' <= 9) && p.Number(&d) {
		var err error
		if n.single {
			v, err = strconv.ParseFloat(string(d.Text), 32)
		} else {
			v, err = d.Float()
		}
		ok = err == nil
	}
	switch {
	case ok && n.kind == Float:
		n.leaf.addFloat(rep, float32(v))
	case ok:
		n.leaf.addDouble(rep, v)
	}
	return ok
}

// scaled reads an object with the members scale and value.
func (p *jsonWalk) scaled(leaf *Column, rep int16) bool {
	var scale int64
	var unscaled []byte
	members := 0
	ok := p.Peek() == '{' && p.Each(func(name []byte, _ int) (ok bool) {
		switch members++; string(name) {
		case "scale":
			scale, ok = p.integer()
		case "value":
			unscaled, ok = p.base64()
		}
		return ok
	})
	return ok && members == 2 && len(unscaled) > 0 && p.addScaled(leaf, rep, unscaled, scale)
}

// addScaled adds the text of a number. unscaled is its digits in big-endian two's complement, and
// scale of them are after the point.
func (w *walk) addScaled(leaf *Column, rep int16, unscaled []byte, scale int64) (ok bool) {
	if leaf.Data, ok = w.AppendDecimal(leaf.Data, unscaled, scale); ok {
		leaf.endBytes(rep)
	}
	return ok
}
