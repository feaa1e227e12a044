package columns

import (
	"encoding/base64"
	"math"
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
	case asDigits:
		if c := p.Peek(); c == '-' || c-'0' <= 9 {
			return p.verbatim(n.leaf, rep)
		}
		if unscaled, ok := p.base64(); ok && len(unscaled) > 0 {
			return p.addScaled(n.leaf, rep, unscaled, int64(n.scale))
		}
	case asNarrower:
		return p.narrower(n, rep)
	case asEpoch:
		return p.epoch(n, rep)
	default:
		if c := p.Peek(); c == '-' || c-'0' <= 9 {
			return p.count(n, rep)
		}
	}
	return ok || p.mismatch(n, rep, at)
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

// count reads a whole number, a date, a time or a moment.
func (p *jsonWalk) count(n *node, rep int16) bool {
	var d serde.Number
	if !p.Number(&d) {
		return false
	}
	count, whole := d.ExactLong()
	if !whole {
		rounded, _ := d.Scaled(0)
		count = nearestLong(rounded)
	}
	unit, kind := serde.Micros, n.kind
	if n.format == TimeOfDay {
		kind = Time
	}
	switch n.encoding {
	case asNanos:
		unit = serde.Nanos
	case asMillis:
		unit = serde.Millis
	}
	v, exact := nearestCount(count, unit, kind)
	if n.encoding == asInteger && v != int64(int32(v)) {
		v, exact = min(max(v, math.MinInt32), math.MaxInt32), false
	}
	switch {
	case !(whole && exact) && !p.keepExact(p.At-len(d.Text), "is outside "+n.kind.String()):
		return false
	case kind == Time:
		return p.addTime(n.leaf, rep, v)
	}
	return p.addNumber(n.leaf, rep, v)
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
		ok = err == nil || p.keepExact(p.At-len(d.Text), "is outside "+n.kind.String()) // v is infinite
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
	from := len(leaf.Data)
	if leaf.Data, ok = w.AppendDecimal(leaf.Data, unscaled, scale); ok {
		leaf.endBytes(rep)
	}
	return ok && w.countText(len(leaf.Data)-from)
}
