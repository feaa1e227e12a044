package policy

import (
	"encoding/json"
	"unicode/utf8"

	"tidewater/internal/topicconfig"
)

const errJSON = violationError("is not JSON")

func (d *decoder) json() error {
	if !utf8.ValidString(d.in) {
		return errJSON
	}
	if err := d.jsonValue("", d.masker.root(), 0); err != nil {
		return err
	}
	if !d.JSONEnd() {
		return errJSON
	}
	return nil
}

// jsonValue reads a value, and replaces or hashes it if a mask says so.
func (d *decoder) jsonValue(name string, p maskPosition, depth int) (err error) {
	first := d.Peek()
	from, at := d.At, len(d.nodes)
	switch {
	case first == '[':
		return d.jsonList(name, p, depth)
	case first == '{' && p.hit == nil:
		return d.jsonObject(name, p, depth)
	case first == '{':
		err = d.jsonObject(name, maskPosition{}, depth)
	default:
		err = d.jsonScalar(name, first)
	}
	if err != nil || p.hit == nil || first == 'n' {
		return err
	}
	d.cut(from, d.At)
	switch n := &d.nodes[at]; {
	case p.hit.Action == topicconfig.MaskReplace:
		d.out = append(d.out, p.hit.With...)
	case n.kind == objectNode:
		d.refuse(p.hit)
	default:
		text := n.text
		if n.kind == escapedNode {
			text = unescape(text)
		}
		hashed, _ := d.masker.newText(p.hit, text)
		d.out = append(append(append(d.out, '"'), hashed...), '"')
	}
	return nil
}

func (d *decoder) jsonList(name string, p maskPosition, depth int) error {
	at, err := d.open(name, listNode, depth)
	if err != nil {
		return err
	}
	d.At++
	for more := d.Peek() != ']'; more; more = d.Accept(',') {
		if err := d.jsonValue("", p, depth+1); err != nil {
			return err
		}
	}
	if !d.Accept(']') {
		return errJSON
	}
	d.close(at)
	return nil
}

func (d *decoder) jsonObject(name string, p maskPosition, depth int) error {
	at, err := d.open(name, objectNode, depth)
	if err != nil {
		return err
	}
	d.At++
	// A field begins with the comma before it. The first field that is kept must have none.
	for more, from, kept := d.Peek() != '}', d.At, false; more; more = d.Accept(',') {
		field, err := d.jsonName()
		if err != nil {
			return err
		}
		inner := d.masker.enter(p, field)
		removed := inner.removed()
		if removed {
			inner = maskPosition{}
		} else if !kept && d.in[from] == ',' {
			d.cut(from, from+1)
		}
		if err := d.jsonValue(field, inner, depth+1); err != nil {
			return err
		}
		if removed {
			d.cut(from, d.At)
		}
		d.Peek()
		from, kept = d.At, kept || !removed
	}
	if !d.Accept('}') {
		return errJSON
	}
	d.closeNamed(at)
	return nil
}

// jsonName reads the name of a field, and the colon after it.
func (d *decoder) jsonName() (string, error) {
	if d.Peek() != '"' {
		return "", errJSON
	}
	from := d.At
	escaped, ok := d.SkipString()
	switch to := d.At; {
	case !ok || !d.Accept(':'):
		return "", errJSON
	case escaped:
		return unescape(d.in[from:to]), nil
	default:
		return d.in[from+1 : to-1], nil
	}
}

func (d *decoder) jsonScalar(name string, first byte) error {
	from := d.At
	if first == '"' {
		switch escaped, ok := d.SkipString(); {
		case !ok:
			return errJSON
		case escaped:
			return d.add(name, escapedNode, d.in[from:d.At], 0)
		}
		return d.add(name, stringNode, d.in[from+1:d.At-1], 0)
	}
	if !d.SkipUnquoted(first) {
		return errJSON
	}
	kind, number := numberNode, uint64(0)
	switch first {
	case 't':
		kind, number = boolNode, 1
	case 'f':
		kind = boolNode
	case 'n':
		kind = nullNode
	}
	return d.add(name, kind, d.in[from:d.At], number)
}

func unescape(quoted string) (text string) {
	_ = json.Unmarshal([]byte(quoted), &text) // SkipString has checked it
	return text
}
