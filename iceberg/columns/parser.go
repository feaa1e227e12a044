package columns

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// nestingMax limits how deep a JSON value may be nested. Deeper ones do not fit.
const nestingMax = 256

// parser reads one JSON text into the columns.
type parser struct {
	walk
	instance uint64
	scratch  []byte
}

// parse reads the whole text, an object, as one row with the fields of root.
func (p *parser) parse(root *node, text []byte) bool {
	p.begin(text)
	if p.space() != '{' {
		return p.noObject()
	}
	return p.object(root, 0) && p.end()
}

// noObject fails for a text that does not begin with an object.
func (p *parser) noObject() bool {
	if p.i < len(p.b) && p.skip(0) && p.end() {
		p.i = 0
		p.space()
		return p.fail("expected an object, found %s", p.found())
	}
	return p.notJSON()
}

func (p *parser) end() bool {
	if p.space(); p.i < len(p.b) {
		return p.fail("not JSON: %d bytes after the value", len(p.b)-p.i)
	}
	return true
}

func (p *parser) notJSON() bool { return p.fail("not JSON: at byte %d of %d", p.i, len(p.b)) }

// found describes the value at the cursor, for the reason in a dead letter.
func (p *parser) found() string {
	const shownMax = 32
	rest := p.b[p.i:]
	if len(rest) > shownMax {
		rest = rest[:shownMax]
		for len(rest) > 0 && !utf8.RuneStart(rest[len(rest)-1]) {
			rest = rest[:len(rest)-1]
		}
	}
	return strings.ToValidUTF8(string(rest), "�")
}

// space skips white space and returns the next byte, 0 at the end.
func (p *parser) space() byte {
	for p.i < len(p.b) {
		switch c := p.b[p.i]; c {
		case ' ', '\t', '\n', '\r':
			p.i++
		default:
			return c
		}
	}
	return 0
}

func (p *parser) literal(word string) bool {
	if len(p.b)-p.i < len(word) || string(p.b[p.i:p.i+len(word)]) != word {
		return p.notJSON()
	}
	p.i += len(word)
	return true
}

// element reads the value at the cursor into n, an element of a list or map.
func (p *parser) element(n *node, rep int16) bool {
	if p.absent > absentMax {
		return p.fail("more than %d fields are left out", absentMax)
	}
	return p.value(n, rep)
}

// value reads the value at the cursor into n.
func (p *parser) value(n *node, rep int16) bool {
	switch c := p.space(); {
	case c == 'n':
		if !n.nullable {
			return p.literal("null") && p.fail("is null")
		}
		p.null(n, rep, n.def-1)
		return p.literal("null")
	case n.encoding != 0:
		return p.encoded(n, rep)
	case n.format == AnyJSON && c != '"':
		return p.verbatim(n.leaf, rep)
	case c == '{' && n.kind == Struct:
		return p.object(n, rep)
	case c == '{' && n.kind == Map:
		return p.mapping(n, rep)
	case c == '[' && n.kind == List:
		return p.array(n, rep)
	case c == '"' && n.format == TimeOfDay:
		return p.moment(n, rep)
	case c == '"' && n.kind == String:
		leaf := n.leaf
		var ok bool
		if leaf.Data, ok = p.text(leaf.Data); !ok {
			return false
		}
		leaf.endBytes(rep)
		return true
	case c == '"' && (n.kind == Timestamp || n.kind == Date || n.kind == Time):
		return p.moment(n, rep)
	case (c == 't' || c == 'f') && n.kind == Bool:
		n.leaf.addBool(rep, c == 't')
		if c == 't' {
			return p.literal("true")
		}
		return p.literal("false")
	case n.kind == Decimal && (c == '"' || c == '-' || c >= '0' && c <= '9'):
		return p.decimal(n, rep, c == '"')
	case (c == '-' || c >= '0' && c <= '9') && (n.kind == Long || n.kind == Double):
		return p.number(n, rep)
	}
	at := p.i
	if !p.skip(0) {
		return false
	}
	p.i = at
	return p.fail("expected %s, found %s", n.kind, p.found())
}

// verbatim stores the value at the cursor as text.
func (p *parser) verbatim(leaf *Column, rep int16) bool {
	from := p.i
	if !p.skip(0) {
		return false
	}
	leaf.addBytes(rep, p.b[from:p.i])
	return true
}

func (p *parser) moment(n *node, rep int16) bool {
	at, ok := p.i, false
	if p.scratch, ok = p.text(p.scratch[:0]); !ok {
		return false
	}
	bad := func(format string) bool {
		p.b, p.i = p.b[:p.i], at // show only the string
		return p.fail("%s is not a %s", p.found(), format)
	}
	kind := n.kind
	if n.format == TimeOfDay {
		kind = Time
	}
	switch kind {
	case Date:
		days, ok := parseDate(p.scratch)
		if !ok {
			return bad("date (YYYY-MM-DD)")
		}
		n.leaf.addInt(rep, days)
	case Time:
		micros, ok := parseTime(p.scratch)
		if !ok {
			return bad("time (hh:mm:ss, with Z or an offset)")
		}
		return p.addTime(n.leaf, rep, micros)
	default:
		micros, ok := parseDateTime(p.scratch)
		if !ok {
			return bad("date-time (RFC 3339)")
		}
		n.leaf.addLong(rep, micros)
	}
	return true
}

// object reads an object into struct n.
func (p *parser) object(n *node, rep int16) bool {
	p.instance++
	instance, next := p.instance, 0
	p.i++
	for first := true; ; first = false {
		c := p.space()
		if c == '}' && first {
			p.i++
			break
		}
		child, ok := p.member(n, &next)
		if !ok {
			return false
		}
		if child == nil {
			if !p.skip(0) {
				return false
			}
		} else {
			if child.seen == instance {
				return p.fail("is given twice") || p.under(child.field)
			}
			child.seen = instance
			if !p.value(child, rep) {
				return p.under(child.field)
			}
		}
		if c = p.space(); c == '}' {
			p.i++
			break
		}
		if c != ',' {
			return p.notJSON()
		}
		p.i++
	}
	return p.missing(n, rep, instance)
}

// missing sets the fields of n to null that its object did not have.
func (p *parser) missing(n *node, rep int16, instance uint64) bool {
	for _, f := range n.fields {
		if f.seen == instance {
			continue
		}
		if f.required {
			return p.fail("is required and missing") || p.under(f.field)
		}
		p.null(f, rep, f.def-1)
	}
	return true
}

// member reads a name and its colon. It returns the field of n with that name, nil if there is
// none. next is the index of the field if the names come in order.
func (p *parser) member(n *node, next *int) (child *node, ok bool) {
	if p.space() != '"' {
		return nil, p.notJSON()
	}
	name, ok := p.name()
	if !ok {
		return nil, false
	}
	if *next < len(n.fields) && !n.fields[*next].absent && n.fields[*next].field == string(name) {
		child = n.fields[*next]
		*next++
	} else if child = n.index[string(name)]; child != nil {
		for i, f := range n.fields {
			if f == child {
				*next = i + 1
			}
		}
	} else if n.closed {
		return nil, p.fail("is not in the schema, and additionalProperties is false") || p.under(string(name))
	}
	if p.space() != ':' {
		return nil, p.notJSON()
	}
	p.i++
	return child, true
}

// name reads a string. It copies only strings with escapes. The result is valid until the next
// call.
func (p *parser) name() ([]byte, bool) {
	start := p.i + 1
	end := start + plainLen(p.b[start:])
	if end < len(p.b) && p.b[end] == '"' {
		p.i = end + 1
		return p.b[start:end], true
	}
	var ok bool
	p.scratch, ok = p.text(p.scratch[:0])
	return p.scratch, ok
}

// mapping reads an object into map n.
func (p *parser) mapping(n *node, rep int16) bool {
	n.forget()
	p.i++
	if p.space() == '}' {
		p.i++
		p.null(n, rep, n.def)
		return true
	}
	key := n.key.leaf
	for {
		if p.space() != '"' {
			return p.notJSON()
		}
		start := len(key.Data)
		var ok bool
		if key.Data, ok = p.text(key.Data); !ok {
			return false
		}
		key.endBytes(rep)
		name := string(key.Data[start:])
		if _, there := n.keys[name]; there {
			return p.fail("is given twice") || p.under("["+name+"]")
		}
		n.keys[name] = struct{}{}
		if p.space() != ':' {
			return p.notJSON()
		}
		p.i++
		if !p.element(n.elem, rep) {
			return p.under("[" + name + "]")
		}
		rep = n.rep
		switch p.space() {
		case '}':
			p.i++
			return true
		case ',':
			p.i++
		default:
			return p.notJSON()
		}
	}
}

// array reads an array into list n.
func (p *parser) array(n *node, rep int16) bool {
	p.i++
	if p.space() == ']' {
		p.i++
		p.null(n, rep, n.def)
		return true
	}
	for i := 0; ; i++ {
		if !p.element(n.elem, rep) {
			return p.under(fmt.Sprintf("[%d]", i))
		}
		rep = n.rep
		switch p.space() {
		case ']':
			p.i++
			return true
		case ',':
			p.i++
		default:
			return p.notJSON()
		}
	}
}

// skip skips any value, and checks that it is valid JSON.
func (p *parser) skip(depth int) bool {
	if depth > nestingMax {
		return p.fail("nested deeper than %d levels", nestingMax)
	}
	switch p.space() {
	case '{', '[':
		return p.each(func([]byte, int) bool { return p.skip(depth + 1) })
	case '"':
		_, ok := p.name()
		return ok
	case 't':
		return p.literal("true")
	case 'f':
		return p.literal("false")
	case 'n':
		return p.literal("null")
	}
	return p.digits(&decimal{})
}

// each calls visit for each member of the object at the cursor, or each element of the array. from
// is where the member or element begins. The cursor is at the value, and visit must move it past
// that. name is nil in an array, and valid until the next string is read.
func (p *parser) each(visit func(name []byte, from int) bool) bool {
	open := p.space()
	p.i++
	if p.space() == open+2 { // '{' and '}', '[' and ']' are two apart
		p.i++
		return true
	}
	for {
		c, from := p.space(), p.i
		var name []byte
		if open == '{' {
			if c != '"' {
				return p.notJSON()
			}
			var ok bool
			if name, ok = p.name(); !ok {
				return false
			}
			if p.space() != ':' {
				return p.notJSON()
			}
			p.i++
			p.space()
		}
		if !visit(name, from) {
			return false
		}
		switch p.space() {
		case open + 2:
			p.i++
			return true
		case ',':
			p.i++
		default:
			return p.notJSON()
		}
	}
}
