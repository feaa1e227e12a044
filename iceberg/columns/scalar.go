package columns

import (
	"math"

	ice "github.com/apache/iceberg-go"

	"tidewater/schema/serde"
)

// number reads the number at the cursor into a Long, a Double or a Decimal.
func (p *jsonWalk) number(n *node, rep int16) bool {
	var d serde.Number
	switch {
	case !p.Number(&d):
		return false
	case n.kind == Double:
		return p.double(n, rep, &d)
	case n.kind == Decimal:
		return p.decimal(n, rep, &d)
	}
	v, problem := d.Integer()
	if problem == "" {
		return p.addNumber(n.leaf, rep, v)
	}
	rounded, _ := d.Scaled(0)
	return p.keepExact(p.At-len(d.Text), problem) && p.addNumber(n.leaf, rep, nearestLong(rounded))
}

// double adds the number before the cursor. A schema that declares a double accepts its rounding.
func (p *jsonWalk) double(n *node, rep int16, d *serde.Number) bool {
	if n.absent {
		if v, ok := d.ExactDouble(); ok {
			n.leaf.addDouble(rep, v)
			return true
		}
	}
	v, err := d.Float() // infinite after an error
	n.leaf.addDouble(rep, v)
	return err == nil && !n.absent || p.keepExact(p.At-len(d.Text), "is outside double")
}

// decimal adds the number before the cursor.
func (p *jsonWalk) decimal(n *node, rep int16, d *serde.Number) bool {
	t := n.leaf.Type.(ice.DecimalType)
	v, exact := roundDecimal(d, t.Precision(), t.Scale())
	return (exact || p.keepExact(p.At-len(d.Text), "is outside "+t.String())) && p.addDecimal(n.leaf, rep, v)
}

// encodedDecimal reads a decimal of Kafka Connect, whose unscaled digits are in base64.
func (p *jsonWalk) encodedDecimal(n *node, rep int16) bool {
	at, t := p.At, n.leaf.Type.(ice.DecimalType)
	unscaled, ok := p.base64()
	if !ok || len(unscaled) == 0 {
		return p.mismatch(n, rep, at)
	}
	v, exact := nearestDecimal(unscaled, t.Precision())
	if !exact {
		digits, ok := p.AppendDecimal(nil, unscaled, int64(t.Scale()))
		if !ok || !p.approximate("%s is outside %s", excerpt(digits), t) || !p.keep(overflowPart{at: at, digits: string(digits)}) {
			return false
		}
	}
	return p.addDecimal(n.leaf, rep, v)
}

// moment reads the string at the cursor into a Date, a Timestamp or a LocalTimestamp.
func (p *jsonWalk) moment(n *node, rep int16) bool {
	at := p.At
	text, ok := p.Text()
	if !ok {
		return false
	}
	problem := "is not a date-time (RFC 3339)"
	if n.kind == Date {
		problem = "is not a date (YYYY-MM-DD)"
	}
	micros, form := parseMoment(text)
	if form == 0 {
		if micros, ok = nearestMoment(text); !ok {
			return p.nullify(n, rep, "%s %s", excerpt(p.Data[at:p.At]), problem) && p.keep(overflowPart{at: at})
		}
	}
	if n.kind == Date {
		n.leaf.addInt(rep, int32(floorDiv(micros, microsPerDay)))
	} else {
		n.leaf.addLong(rep, micros)
	}
	// A column may add midnight or UTC to a value. It is not exact if it drops a clock or a zone.
	return form == n.kind || form == Date || form == LocalTimestamp && n.kind == Timestamp || p.keepExact(at, problem)
}

// timeOfDay reads the string at the cursor into a Time, or into its substitute.
func (p *jsonWalk) timeOfDay(n *node, rep int16) bool {
	const problem = "is not a time (hh:mm:ss, with Z or an offset)"
	at := p.At
	text, ok := p.Text()
	if !ok {
		return false
	}
	if micros, ok := parseTime(text); ok {
		return p.addTime(n.leaf, rep, micros)
	}
	if micros, ok := nearestClock(text); ok {
		return p.keepExact(at, problem) && p.addTime(n.leaf, rep, (micros+microsPerDay)%microsPerDay)
	}
	return p.nullify(n, rep, "%s %s", excerpt(p.Data[at:p.At]), problem) && p.keep(overflowPart{at: at})
}

// epoch reads a timestamp that counts units of 10^n.scale microseconds. The count may have a
// fraction, or be in a string. Any other string is read as for a declared date-time.
func (p *jsonWalk) epoch(n *node, rep int16) bool {
	at := p.At
	if !p.Skip(0) {
		return false
	}
	digits, quoted := serde.Reader{Data: p.Data[at:p.At]}, p.Data[at] == '"'
	if quoted {
		digits.Data = p.Data[at+1 : p.At-1]
	}
	var d serde.Number
	if !digits.Number(&d) || digits.At < len(digits.Data) {
		if p.At = at; quoted {
			return p.moment(n, rep)
		}
		return p.mismatch(n, rep, at)
	}
	unit := int64(math.Pow10(n.scale))
	if count, ok := d.ExactLong(); ok && count >= momentMin/unit && count <= momentMax/unit {
		return p.addNumber(n.leaf, rep, count*unit)
	}
	scaled, _ := d.Scaled(n.scale) // no timestamp has digits beyond microseconds
	micros := nearestLong(scaled)
	nearest := min(max(micros, momentMin), momentMax)
	return (nearest == micros || p.keepExact(at, "is outside the years 1 to 9999")) && p.addNumber(n.leaf, rep, nearest)
}
