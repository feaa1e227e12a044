package serde

import (
	"encoding/base64"
	"errors"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"

	"tidewater/schema/avro"
)

// standardDepthMax limits the nesting in style Standard, which the proxy must accept again.
const standardDepthMax = 100

// AppendAvroJSON appends a whole payload of type t as JSON of at most bytesMax bytes.
func AppendAvroJSON(dst []byte, t *avro.Type, payload []byte, style Style, bytesMax int) ([]byte, error) {
	r := Reader{Data: payload}
	out, ok := r.AvroToJSON(dst, t, style, bytesMax)
	switch {
	case len(out)-len(dst) > bytesMax:
		return nil, tooMuchText(bytesMax)
	case !ok || !r.AvroEnd():
		return nil, errors.New(r.Reason())
	}
	return out, nil
}

// AvroToJSON reads a value of type t, and appends it as JSON. It fails soon after bytesMax bytes.
// The Avro library does not limit its work: an array of nulls needs no bytes for its items.
func (r *Reader) AvroToJSON(dst []byte, t *avro.Type, style Style, bytesMax int) ([]byte, bool) {
	p := avroPrinter{Reader: r, style: style, out: dst, start: len(dst), bytesMax: bytesMax, depthMax: NestingMax}
	if style == Standard {
		p.depthMax = standardDepthMax
	}
	ok := p.value(t, 0)
	return p.out, ok
}

// avroPrinter writes one value, which begins at out[start].
type avroPrinter struct {
	*Reader
	style                     Style
	out                       []byte
	start, bytesMax, depthMax int
}

// write and name return true, so that they can be steps of a chain.
func (p *avroPrinter) write(text string) bool {
	p.out = append(p.out, text...)
	return true
}

func (p *avroPrinter) name(name string) bool {
	p.out = append(AppendQuoted(p.out, name), ':')
	return true
}

// value appends text with each call, so bytesMax limits all work.
func (p *avroPrinter) value(t *avro.Type, depth int) bool {
	if depth > p.depthMax {
		return p.Fail("nested deeper than %d levels", p.depthMax)
	}
	if len(p.out)-p.start > p.bytesMax {
		return p.Fail("its text has more than %d bytes", p.bytesMax)
	}
	if p.style != Standard {
		switch l := AvroLogical(t, true); l.Kind {
		case Date, Time, Timestamp, LocalTimestamp:
			return p.moment(t, l)
		case Decimal, VariableDecimal:
			return p.decimal(t, l)
		case UUID:
			return p.uuid(t)
		}
	}
	switch t.Kind {
	case "union":
		i, ok := p.AvroBranch(len(t.Branches))
		if !ok {
			return false
		}
		if t = t.Branches[i]; p.style != Standard || t.Kind == "null" {
			return p.value(t, depth+1)
		}
		return p.write("{") && p.name(t.BranchName()) && p.value(t, depth+1) && p.write("}")
	case "record":
		return p.write("{") && p.fields(t, depth) && p.write("}")
	case "array":
		return p.write("[") && p.blocks(t, depth) && p.write("]")
	case "map":
		return p.write("{") && p.blocks(t, depth) && p.write("}")
	}
	return p.scalar(t)
}

func (p *avroPrinter) fields(t *avro.Type, depth int) bool {
	fields := t.NonEmptyFields
	if p.style == Standard {
		fields = t.Fields
	}
	for i, f := range fields {
		if i > 0 {
			p.write(",")
		}
		if p.name(f.Name); !p.value(f.Type, depth+1) {
			return p.Under(f.Name)
		}
	}
	return true
}

func (p *avroPrinter) blocks(t *avro.Type, depth int) bool {
	for separator := ""; ; {
		count, _, ok := p.AvroBlock()
		if !ok || count == 0 {
			return ok
		}
		if p.style != Standard && t.Kind == "array" && t.Element.Empty {
			continue // a few bytes can claim any number of such items
		}
		for ; count > 0; count, separator = count-1, "," {
			p.write(separator)
			if t.Kind == "map" && (!p.text() || !p.write(":")) || !p.value(t.Element, depth+1) {
				return false
			}
		}
	}
}

func (p *avroPrinter) text() bool {
	b, ok := p.AvroString()
	b, whole := p.clip(b)
	p.out = AppendQuoted(p.out, string(b))
	return ok && whole
}

// clip cuts a string just after its text exceeds bytesMax, and then fails. A control character
// takes six bytes. Tables use the other style, in a worker, and accept a long last value.
func (p *avroPrinter) clip(b []byte) (_ []byte, whole bool) {
	room := p.bytesMax - (len(p.out) - p.start)
	if p.style != Standard || 6*len(b) <= room {
		return b, true
	}
	for i, c := range b {
		if room--; c < ' ' {
			room -= 5
		}
		if room < 0 {
			return b[:i+1], p.Fail("its text has more than %d bytes", p.bytesMax)
		}
	}
	return b, true
}

func (p *avroPrinter) scalar(t *avro.Type) bool {
	switch t.Kind {
	case "null":
		return p.write("null")
	case "boolean":
		v, ok := p.AvroBool()
		return ok && p.write(strconv.FormatBool(v))
	case "int", "long":
		v, ok := p.AvroInteger(t)
		p.out = strconv.AppendInt(p.out, v, 10)
		return ok
	case "float":
		v, ok := p.AvroFloat()
		p.out = appendFloat(p.out, float64(v), 32)
		return ok
	case "double":
		v, ok := p.AvroDouble()
		p.out = appendFloat(p.out, v, 64)
		return ok
	case "enum":
		symbol, ok := p.AvroSymbol(t.Symbols)
		p.out = AppendQuoted(p.out, symbol)
		return ok
	case "string":
		return p.text()
	}
	b, ok := p.AvroOpaque(t)
	if p.style != Standard {
		p.out = append(base64.StdEncoding.AppendEncode(append(p.out, '"'), b), '"')
		return ok
	}
	b, whole := p.clip(b)
	var text []byte
	for _, c := range b {
		text = utf8.AppendRune(text, rune(c))
	}
	p.out = AppendQuoted(p.out, string(text))
	return ok && whole
}

// moment writes a date or time in ISO 8601, or its count if that is out of range.
func (p *avroPrinter) moment(t *avro.Type, l Logical) bool {
	const day = int64(24 * time.Hour / time.Microsecond)
	count, ok := p.AvroInteger(t)
	micros, fits := l.Unit.Micros(count)
	switch l.Kind {
	case Date:
		micros, fits = count*day, count*day/day == count
	case Time:
		fits = fits && micros >= 0 && micros < day
	}
	if fits {
		p.out = append(l.Kind.AppendTime(append(p.out, '"'), micros), '"')
	} else {
		p.out = strconv.AppendInt(p.out, count, 10)
	}
	return ok
}

// uuid writes a UUID in lower case, and any other string as it is.
func (p *avroPrinter) uuid(t *avro.Type) bool {
	if t.Kind == "fixed" {
		b, ok := p.AvroOpaque(t)
		return ok && p.write(`"`+uuid.UUID(b).String()+`"`)
	}
	b, ok := p.AvroString()
	text := string(b)
	if id, err := uuid.Parse(text); err == nil && len(text) == len(id.String()) {
		text = id.String()
	}
	p.out = AppendQuoted(p.out, text)
	return ok
}

func (p *avroPrinter) decimal(t *avro.Type, l Logical) (ok bool) {
	var unscaled []byte
	scale := int64(t.Scale)
	if l.Kind == VariableDecimal {
		unscaled, scale, ok = p.AvroVariableDecimal()
	} else {
		unscaled, ok = p.AvroOpaque(t)
	}
	if ok {
		p.out, ok = p.AppendDecimal(p.out, unscaled, scale)
	}
	return ok
}
