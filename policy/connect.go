package policy

import (
	"encoding/base64"
	"strconv"
	"strings"

	"tidewater/schema/serde"
)

// connectType is a type of the schema in Kafka Connect's envelope.
type connectType struct {
	field    string // its name in a struct
	base     string // such as int32 or struct
	logical  serde.Logical
	scale    int // of a decimal
	optional bool
	paired   bool         // a map whose keys are no strings, which is a list of pairs
	element  *connectType // of an array or map; nil if the schema lacks it
	fields   []*connectType
	byName   map[string]*connectType
}

// connectSchemas keeps the schema of the last envelope, because the next one nearly always has it.
type connectSchemas struct {
	envelopes serde.Envelopes
	text      string
	compiled  *connectType
}

// resemblesEnvelope reports whether the decoded value has the fields of an envelope.
func (d *decoder) resemblesEnvelope() bool {
	schema := d.find(0, "schema")
	return schema > 0 && (d.nodes[schema].kind == objectNode || d.nodes[schema].kind == nullNode) && d.find(0, "payload") > 0
}

// unwrapEnvelope makes the payload the root, if tables read the decoded value as an envelope.
func (d *decoder) unwrapEnvelope() {
	if !d.resemblesEnvelope() {
		return
	}
	schema, _, ok := d.connect.envelopes.Split(d.Data)
	if !ok {
		return
	}
	if string(schema) != d.connect.text {
		at := d.find(0, "schema")
		d.connect.text, d.connect.compiled = d.in[d.nodes[at].from:d.nodes[at].to], d.compileConnect(at)
	}
	d.root = d.find(0, "payload")
	d.setConnectType(d.root, d.connect.compiled)
}

// compileConnect compiles a decoded schema, so the limits of a value bound it. It returns nil for a
// node that is no type.
func (d *decoder) compileConnect(at int32) *connectType {
	base := d.textOf(at, "type")
	if base == "" {
		return nil
	}
	name := d.textOf(at, "name")
	t := &connectType{field: d.textOf(at, "field"), base: base, logical: serde.ConnectLogical(base, name), optional: d.textOf(at, "optional") == "true"}
	switch base {
	case "bytes":
		if name == "org.apache.kafka.connect.data.Decimal" {
			t.logical.Kind = serde.Decimal
			t.scale, _ = strconv.Atoi(d.textOf(d.find(at, "parameters"), "scale")) // Connect cannot read a decimal without one
		}
	case "array":
		t.element = d.compileConnect(d.find(at, "items"))
	case "map":
		t.element, t.paired = d.compileConnect(d.find(at, "values")), d.textOf(d.find(at, "keys"), "type") != "string"
	case "struct":
		t.byName = map[string]*connectType{}
		for i := range d.parts(d.find(at, "fields")) {
			if f := d.compileConnect(i); f != nil {
				t.fields, t.byName[f.field] = append(t.fields, f), f
			}
		}
	}
	return t
}

// setConnectType gives a node and its parts their types. Parts that the schema lacks get none.
func (d *decoder) setConnectType(at int32, t *connectType) {
	if t == nil {
		return
	}
	d.nodes[at].connect, d.nodes[at].isRecord = t, t.base == "struct"
	for i := range d.parts(at) {
		switch n := &d.nodes[i]; {
		case t.base == "struct":
			d.setConnectType(i, t.byName[n.name])
		case !t.paired:
			d.setConnectType(i, t.element)
		case n.kind == listNode && n.number == 2:
			d.setConnectType(d.nodes[i+1].end, t.element) // the value follows the key
		}
	}
}

// appendConnect appends the replacement or the hash of a node. It returns false if that does not
// fit the node's type.
func (d *decoder) appendConnect(n *node, p maskPosition) (ok bool) {
	switch t := n.connect; t.base {
	case "string":
		text, ok := d.masker.newText(p, n.unescaped())
		d.out = serde.AppendQuoted(d.out, text)
		return ok && !n.hasParts() && fitsText(t.logical, text)
	case "bytes":
		original, err := base64.StdEncoding.DecodeString(n.unescaped())
		text, ok := d.masker.newText(p, string(original))
		d.out = serde.AppendQuoted(d.out, base64.StdEncoding.EncodeToString([]byte(text)))
		return ok && err == nil && !n.hasParts() && fitsText(t.logical, text)
	case "int8", "int16", "int32", "int64":
		size, _ := strconv.Atoi(strings.TrimPrefix(t.base, "int"))
		count, fits := p.hit.integer(size)
		ok = fits && fitsCount(t.logical, count)
	case "float":
		_, ok = p.hit.float(32)
	case "double":
		_, ok = p.hit.float(64)
	case "boolean":
		_, ok = p.hit.boolean()
	}
	d.out = append(d.out, p.hit.With...)
	return ok
}

// appendEmpty appends null if the type allows it, and otherwise its zero.
func (t *connectType) appendEmpty(out []byte) []byte {
	switch {
	case t.optional:
		return append(out, "null"...)
	case t.logical.Kind == serde.VariableDecimal:
		return append(out, `{"scale":0,"value":"AA=="}`...)
	case t.base == "string":
		return serde.AppendQuoted(out, emptyTexts[t.logical.Kind])
	case t.base == "bytes":
		return serde.AppendQuoted(out, base64.StdEncoding.EncodeToString([]byte(emptyTexts[t.logical.Kind])))
	case t.base == "boolean":
		return append(out, "false"...)
	case t.base == "array" || t.paired:
		return append(out, "[]"...)
	case t.base != "struct" && t.base != "map":
		return append(out, '0')
	}
	out = append(out, '{')
	for i, f := range t.fields {
		if i > 0 {
			out = append(out, ',')
		}
		out = f.appendEmpty(append(serde.AppendQuoted(out, f.field), ':'))
	}
	return append(out, '}')
}
