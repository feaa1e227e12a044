package columns

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// jsonWalk reads one JSON text into the columns.
type jsonWalk struct {
	walk
	instance uint64
	scratch  []byte
}

// parse reads the whole text, an object, as one row with the fields of root.
func (p *jsonWalk) parse(root *node, text []byte) bool {
	p.begin(text)
	if p.Peek() != '{' {
		return p.noObject()
	}
	return p.object(root, 0) && p.JSONEnd()
}

// noObject fails for a text that does not begin with an object.
func (p *jsonWalk) noObject() bool {
	if p.At < len(p.Data) && p.Skip(0) && p.JSONEnd() {
		p.At = 0
		p.Peek()
		return p.Fail("expected an object, found %s", p.found())
	}
	return p.NotJSON()
}

// found describes the value at the cursor, for the reason in a dead letter.
func (p *jsonWalk) found() string {
	const shownMax = 32
	rest := p.Data[p.At:]
	if len(rest) > shownMax {
		rest = rest[:shownMax]
		for len(rest) > 0 && !utf8.RuneStart(rest[len(rest)-1]) {
			rest = rest[:len(rest)-1]
		}
	}
	return strings.ToValidUTF8(string(rest), "�")
}

// element reads the value at the cursor into n, an element of a list or map.
func (p *jsonWalk) element(n *node, rep int16) bool {
	if p.absent > absentMax {
		return p.Fail("more than %d fields are left out", absentMax)
	}
	return p.value(n, rep)
}

// value reads the value at the cursor into n.
func (p *jsonWalk) value(n *node, rep int16) bool {
	switch c := p.Peek(); {
	case c == 'n':
		if !n.nullable {
			return p.Literal("null") && p.Fail("is null")
		}
		p.null(n, rep, n.def-1)
		return p.Literal("null")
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
		if leaf.Data, ok = p.AppendText(leaf.Data); !ok {
			return false
		}
		leaf.endBytes(rep)
		return true
	case c == '"' && (n.kind == Timestamp || n.kind == Date || n.kind == Time):
		return p.moment(n, rep)
	case (c == 't' || c == 'f') && n.kind == Bool:
		n.leaf.addBool(rep, c == 't')
		if c == 't' {
			return p.Literal("true")
		}
		return p.Literal("false")
	case n.kind == Decimal && (c == '"' || c == '-' || c >= '0' && c <= '9'):
		return p.decimal(n, rep, c == '"')
	case (c == '-' || c >= '0' && c <= '9') && (n.kind == Long || n.kind == Double):
		return p.number(n, rep)
	}
	at := p.At
	if !p.Skip(0) {
		return false
	}
	p.At = at
	return p.Fail("expected %s, found %s", n.kind, p.found())
}

// verbatim stores the value at the cursor as text.
func (p *jsonWalk) verbatim(leaf *Column, rep int16) bool {
	from := p.At
	if !p.Skip(0) {
		return false
	}
	leaf.addBytes(rep, p.Data[from:p.At])
	return true
}

func (p *jsonWalk) moment(n *node, rep int16) bool {
	at, ok := p.At, false
	if p.scratch, ok = p.AppendText(p.scratch[:0]); !ok {
		return false
	}
	bad := func(format string) bool {
		p.Data, p.At = p.Data[:p.At], at // show only the string
		return p.Fail("%s is not a %s", p.found(), format)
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
func (p *jsonWalk) object(n *node, rep int16) bool {
	p.instance++
	instance, next := p.instance, 0
	p.At++
	for first := true; ; first = false {
		c := p.Peek()
		if c == '}' && first {
			p.At++
			break
		}
		child, ok := p.member(n, &next)
		if !ok {
			return false
		}
		if child == nil {
			if !p.Skip(0) {
				return false
			}
		} else {
			if child.seen == instance {
				return p.Fail("is given twice") || p.Under(child.field)
			}
			child.seen = instance
			if !p.value(child, rep) {
				return p.Under(child.field)
			}
		}
		if c = p.Peek(); c == '}' {
			p.At++
			break
		}
		if c != ',' {
			return p.NotJSON()
		}
		p.At++
	}
	return p.missing(n, rep, instance)
}

// missing sets the fields of n to null that its object did not have.
func (p *jsonWalk) missing(n *node, rep int16, instance uint64) bool {
	for _, f := range n.fields {
		if f.seen == instance {
			continue
		}
		if f.required {
			return p.Fail("is required and missing") || p.Under(f.field)
		}
		p.null(f, rep, f.def-1)
	}
	return true
}

// member reads a name and its colon. It returns the field of n with that name, nil if there is
// none. next is the index of the field if the names come in order.
func (p *jsonWalk) member(n *node, next *int) (child *node, ok bool) {
	if p.Peek() != '"' {
		return nil, p.NotJSON()
	}
	name, ok := p.Text()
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
		return nil, p.Fail("is not in the schema, and additionalProperties is false") || p.Under(string(name))
	}
	if p.Peek() != ':' {
		return nil, p.NotJSON()
	}
	p.At++
	return child, true
}

// mapping reads an object into map n.
func (p *jsonWalk) mapping(n *node, rep int16) bool {
	n.forget()
	key := n.key.leaf
	ok := p.Each(func(text []byte, _ int) bool {
		name := string(text)
		if _, there := n.keys[name]; there {
			return p.Fail("is given twice") || p.Under("["+name+"]")
		}
		n.keys[name] = struct{}{}
		key.addBytes(rep, text)
		if !p.element(n.elem, rep) {
			return p.Under("[" + name + "]")
		}
		rep = n.rep // only the first entry begins a new map
		return true
	})
	if ok && len(n.keys) == 0 {
		p.null(n, rep, n.def)
	}
	return ok
}

// array reads an array into list n.
func (p *jsonWalk) array(n *node, rep int16) bool {
	p.At++
	if p.Accept(']') {
		p.null(n, rep, n.def)
		return true
	}
	for i := 0; ; i++ {
		if !p.element(n.elem, rep) {
			return p.Under(fmt.Sprintf("[%d]", i))
		}
		rep = n.rep
		if !p.Accept(',') {
			return p.Accept(']') || p.NotJSON()
		}
	}
}
