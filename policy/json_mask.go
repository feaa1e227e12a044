package policy

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"strings"

	"tidewater/internal/topicconfig"
	"tidewater/schema/serde"
)

// JSON is masked after it is decoded, because a later field can decide what an earlier one means.

// maskDocument masks a whole JSON value.
func (d *decoder) maskDocument() {
	m := d.masker
	root := m.root()
	switch {
	case d.root > 0:
		// A path begins inside the payload, or names it first.
		inPayload := root.join(maskPosition{cursors: m.follow(m.named(root), "payload").cursors})
		d.maskJSON(d.root, d.jsonTop(d.root, inPayload))
	case d.resemblesEnvelope():
		// Tables read this as plain JSON, or make it a dead letter. Both would keep the original.
		whole := d.jsonTop(0, root)
		d.maskFields(0, func(at int32) maskPosition {
			p := m.enter(whole, d.nodes[at].name)
			if d.nodes[at].name == "payload" {
				return d.jsonTop(at, p.join(root))
			}
			return p
		})
	default:
		d.maskJSON(0, d.jsonTop(0, root))
	}
}

func (d *decoder) jsonTop(at int32, p maskPosition) maskPosition {
	return d.masker.top(p, func(name string) bool { return d.find(at, name) > 0 })
}

// maskJSON masks a node that stays in the value.
func (d *decoder) maskJSON(at int32, p maskPosition) {
	switch n := &d.nodes[at]; {
	case !p.masked() || n.kind == nullNode || d.misfit != nil:
	case p.hit != nil && n.connect != nil && n.connect.base == "map": // it can be a list of pairs
		d.refuse(p.hit)
	case n.kind == listNode && n.connect != nil && n.connect.base == "map":
		for i := range d.parts(at) {
			// The empty value of one pair can be as long as the schema.
			if d.misfit = cmp.Or(d.misfit, d.ctx.Err()); d.misfit != nil {
				return
			}
			d.maskPair(i, p)
		}
	case n.kind == listNode:
		if !d.spellsPlaceholder(at) {
			for i := range d.parts(at) {
				d.maskJSON(i, p)
			}
		}
	case p.hit != nil:
		d.replaceJSON(at, p)
	case n.kind == objectNode:
		d.maskFields(at, func(i int32) maskPosition { return d.masker.enter(p, d.nodes[i].name) })
	case n.kind == stringNode || n.kind == escapedNode:
		if text, changed := d.maskEmbedded(n.unescaped(), p); changed {
			d.cut(int(n.from), int(n.to))
			d.out = serde.AppendQuoted(d.out, text)
		}
	}
}

// maskPair masks an entry of a map that Connect writes as [key, value]. A path may name the key, as
// in any other map.
func (d *decoder) maskPair(at int32, p maskPosition) {
	if n := &d.nodes[at]; n.kind != listNode || n.number != 2 {
		d.maskJSON(at, p)
		return
	}
	key, value := at+1, d.nodes[at+1].end
	d.maskJSON(key, p)
	if p = p.join(d.masker.enter(p, d.nodes[key].unescaped())); !p.removed() {
		d.maskJSON(value, p)
		return
	}
	n := &d.nodes[value]
	d.cut(int(n.from), int(n.to))
	d.out = cmp.Or(n.connect, &connectType{optional: true}).appendEmpty(d.out)
}

// maskFields masks the fields of an object, whose positions positionOf returns.
func (d *decoder) maskFields(at int32, positionOf func(int32) maskPosition) {
	// A field begins with the comma before it. The first field that is kept must have none.
	from, kept := d.afterSpace(d.nodes[at].from+1), false
	for i := range d.parts(at) {
		if d.misfit = cmp.Or(d.misfit, d.ctx.Err()); d.misfit != nil {
			return
		}
		n, p := &d.nodes[i], positionOf(i)
		text := n.text
		if p.hits != 0 && n.kind == objectNode {
			text, _ = d.scalarText(n)
		}
		d.masker.compareWithKey(p, text)
		dropped := p.removed() && (n.connect == nil || n.connect.optional || d.nodes[at].connect.base == "map")
		if !dropped && !kept && d.in[from] == ',' {
			d.cut(from, from+1)
		}
		switch {
		case dropped:
			d.cut(from, int(n.to))
		case p.removed(): // Connect requires the field, so it gets an empty value, as in Avro
			d.cut(int(n.from), int(n.to))
			d.out = n.connect.appendEmpty(d.out)
		default:
			d.maskJSON(i, p)
		}
		from, kept = d.afterSpace(n.to), kept || !dropped
	}
}

// afterSpace returns the index of the first byte from at on that is no white space.
func (d *decoder) afterSpace(at int32) int {
	d.At = int(at)
	d.Peek()
	return d.At
}

// scalarText returns the text of a single value as a table shows it. MongoDB's JSON writes some of
// these as objects. It returns false for any other object.
func (d *decoder) scalarText(n *node) (text string, ok bool) {
	if n.kind != objectNode {
		return n.unescaped(), true
	}
	d.At = int(n.from)
	plain, ok := d.AppendExtendedScalar(nil)
	if ok && plain[0] == '"' {
		return unescape(string(plain)), true
	}
	return string(plain), ok
}

// replaceJSON replaces or hashes a node that is neither null nor a list.
func (d *decoder) replaceJSON(at int32, p maskPosition) {
	n := &d.nodes[at]
	if isPlaceholder(n.unescaped()) {
		return
	}
	d.cut(int(n.from), int(n.to))
	ok := true
	switch {
	case n.connect != nil:
		ok = d.appendConnect(n, p)
	case p.hit.Action == topicconfig.MaskReplace:
		d.out = append(d.out, p.hit.With...)
	default:
		text, single := d.scalarText(n)
		hash, hashed := d.masker.newText(p, text)
		d.out, ok = append(append(append(d.out, '"'), hash...), '"'), hashed && single && (!n.hasParts() || len(p.cursors) == 0)
	}
	if !ok {
		d.refuse(p.hit)
	}
}

// spellsPlaceholder reports whether a list has the bytes of Debezium's placeholder as numbers.
func (d *decoder) spellsPlaceholder(at int32) bool {
	return slices.EqualFunc(d.nodes[at+1:d.nodes[at].end], []byte(serde.Placeholder), func(n node, c byte) bool {
		return n.text == strconv.Itoa(int(c))
	})
}

// embeddedBytesMax limits a string with JSON, together with the strings that enclose it. Masking it
// takes a few copies, which a batch has not reserved.
const embeddedBytesMax = 2 << 20

const (
	errEmbeddedLarge  = violationError("has a string with more than 2 MiB of JSON on the path of a mask; mask the whole field")
	errEmbeddedBroken = violationError("has a string with broken JSON that names a masked field")
)

func resemblesJSON(text string) bool {
	text = strings.TrimLeft(text, " \t\r\n")
	return text != "" && (text[0] == '{' || text[0] == '[')
}

// maskEmbedded applies the paths that continue below a string to the JSON in that string. Debezium
// sends MongoDB's documents and PostgreSQL's json columns in this way.
func (d *decoder) maskEmbedded(text string, p maskPosition) (masked string, changed bool) {
	if len(p.cursors) == 0 || d.misfit != nil || !resemblesJSON(text) || isPlaceholder(text) {
		return "", false
	}
	if d.embeddedBytes+len(text) > embeddedBytesMax {
		d.misfit = errEmbeddedLarge
		return "", false
	}
	// The inner nodes follow those of the value for a moment, so one limit covers both.
	at := len(d.nodes)
	inner := decoder{Reader: serde.Reader{Data: []byte(text)}, ctx: d.ctx, in: text, nodes: d.nodes, masker: d.masker,
		embeddedBytes: d.embeddedBytes + len(text), grownBytes: d.grownBytes + max(len(d.out)-d.copied, 0)}
	switch err := inner.json(); {
	case err == nil:
		inner.maskJSON(int32(at), p)
		if changed = inner.copied > 0; changed {
			inner.cut(len(text), len(text))
		}
		d.misfit = inner.misfit
	case !errors.Is(err, errJSON):
		d.misfit = err
	case d.masker.isNamedIn(text, p): // other texts, such as "[INFO] started", are no documents
		d.misfit = errEmbeddedBroken
	}
	clear(inner.nodes[at:])
	d.nodes = inner.nodes[:at]
	if d.misfit != nil {
		return "", false
	}
	return string(inner.out), changed
}

// isNamedIn reports whether a text has the last name of a path below p, and a quote after it.
func (m *masker) isNamedIn(text string, p maskPosition) bool {
	text = strings.ToLower(withoutUnicodeEscapes(text))
	var searched maskSet
	for _, c := range p.cursors {
		path := m.masks[c.mask].Path
		name := strings.TrimSuffix(strings.ToLower(path[len(path)-1]), topicconfig.AnyField)
		if searched&(1<<c.mask) == 0 && (strings.Contains(text, name+`"`) || strings.Contains(text, name+`\"`)) {
			return true
		}
		searched |= 1 << c.mask
	}
	return false
}

// withoutUnicodeEscapes replaces each \uXXXX by its character. Many producers write all letters
// beyond ASCII in that way.
func withoutUnicodeEscapes(text string) string {
	const digits = 4
	var out strings.Builder
	for more := true; more; {
		var before string
		before, text, more = strings.Cut(text, `\u`)
		out.WriteString(strings.TrimRight(before, `\`)) // JSON in a string doubles the backslash
		if char, err := strconv.ParseUint(text[:min(digits, len(text))], 16, 16); err == nil && len(text) >= digits {
			out.WriteRune(rune(char))
			text = text[digits:]
		}
	}
	return out.String()
}
