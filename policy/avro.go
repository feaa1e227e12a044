package policy

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"

	"tidewater/internal/topicconfig"
	"tidewater/schema/avro"
	"tidewater/schema/serde"
)

const errAvro = violationError("does not fit its Avro schema")

// avro reads a value of type t, and masks it.
func (d *decoder) avro(name string, t *avro.Type, p maskPosition, depth int) error {
	from, at := d.At, len(d.nodes)
	if p.removed() {
		// Avro cannot leave out a field, so it gets an empty value.
		if err := d.avro(name, t, maskPosition{}, depth); err != nil {
			return err
		}
		d.masker.compareWithKey(p, d.nodes[at].text)
		if d.cut(from, d.At); !d.avroEmpty(t, 0) {
			d.refuse(p.hit)
		}
		return nil
	}
	switch t.Kind {
	case "union":
		i, ok := d.AvroBranch(len(t.Branches))
		if !ok {
			return errAvro
		}
		if b := t.Branches; len(p.cursors) > 0 && (len(b) > 2 || len(b) == 2 && b[0].Kind != "null" && b[1].Kind != "null") {
			p = d.masker.enterBranch(p, b[i].BranchName())
		}
		return d.avro(name, t.Branches[i], p, depth)
	case "array":
		if p.hit != nil && d.atAvroPlaceholder(t.Element) {
			p = maskPosition{}
		}
		return d.avroBlocks(name, listNode, t.Element, p, depth)
	case "map", "record":
		if p.hit != nil {
			d.refuse(p.hit)
		}
		if t.Kind == "map" {
			return d.avroBlocks(name, objectNode, t.Element, p, depth)
		}
		return d.avroRecord(name, t, p, depth)
	}
	if err := d.avroScalar(name, t); err != nil || t.Kind == "null" {
		return err
	}
	if text := d.nodes[at].text; p.hit != nil {
		d.masker.compareWithKey(p, text)
		if d.cut(from, d.At); !d.avroMasked(t, p, text) {
			d.refuse(p.hit)
		}
	} else if t.Kind == "string" {
		if masked, changed := d.maskEmbedded(text, p); changed {
			d.cut(from, d.At)
			d.appendAvroBytes(masked)
		}
	}
	return nil
}

// atAvroPlaceholder reports whether the array at the cursor has the bytes of Debezium's placeholder
// as integers, in one block.
func (d *decoder) atAvroPlaceholder(element *avro.Type) bool {
	isInteger := func(t *avro.Type) bool { return t.Kind == "int" || t.Kind == "long" }
	branch := slices.IndexFunc(element.Branches, isInteger)
	if branch < 0 && !isInteger(element) {
		return false
	}
	want := binary.AppendVarint(make([]byte, 0, 4*len(serde.Placeholder)), int64(len(serde.Placeholder)))
	for _, c := range serde.Placeholder {
		if branch >= 0 {
			want = binary.AppendVarint(want, int64(branch))
		}
		want = binary.AppendVarint(want, int64(c))
	}
	return bytes.HasPrefix(d.Data[d.At:], append(want, 0))
}

func (d *decoder) avroRecord(name string, t *avro.Type, p maskPosition, depth int) error {
	if depth == 0 {
		p = d.masker.top(p, func(name string) bool {
			return slices.ContainsFunc(t.Fields, func(f *avro.Field) bool { return f.Name == name })
		})
	}
	at, err := d.open(name, objectNode, depth)
	for i := 0; i < len(t.Fields) && err == nil; i++ {
		f := t.Fields[i]
		err = d.avro(f.Name, f.Type, d.masker.enter(p, f.Name, f.Aliases...), depth+1)
	}
	if err == nil {
		d.close(at)
		d.nodes[at].isRecord = true
	}
	return err
}

// avroBlocks reads an array or a map.
func (d *decoder) avroBlocks(name string, kind nodeKind, element *avro.Type, p maskPosition, depth int) error {
	at, err := d.open(name, kind, depth)
	if err != nil {
		return err
	}
	for {
		from := d.At
		count, end, ok := d.AvroBlock()
		if !ok {
			return errAvro
		}
		if count == 0 {
			break
		}
		// Masks change the size, so a masked block loses its claim of one.
		if end >= 0 && p.masked() {
			d.cut(from, d.At)
			d.out = binary.AppendVarint(d.out, count)
		}
		for range count { // each adds a node, so nodesMax ends the loop
			key, inner := "", p
			if kind == objectNode {
				if key, ok = d.asText(d.AvroString()); !ok {
					return errAvro
				}
				inner = d.masker.enter(p, key)
			}
			if err := d.avro(key, element, inner, depth+1); err != nil {
				return err
			}
		}
		// A reader that skips the block by its size would find other fields behind it.
		if end >= 0 && d.At != end {
			return errAvro
		}
	}
	if kind == objectNode {
		d.closeNamed(at)
	} else {
		d.close(at)
	}
	return nil
}

func (d *decoder) avroScalar(name string, t *avro.Type) error {
	kind, text, number, ok := nullNode, "", uint64(0), true
	switch t.Kind {
	case "boolean":
		v, valid := d.AvroBool()
		if kind, ok = boolNode, valid; v {
			number = 1
		}
	case "int", "long":
		v, valid := d.AvroInteger(t)
		kind, number, ok = intNode, uint64(v), valid
	case "float":
		v, valid := d.AvroFloat()
		kind, number, ok = doubleNode, math.Float64bits(float64(v)), valid
	case "double":
		v, valid := d.AvroDouble()
		kind, number, ok = doubleNode, math.Float64bits(v), valid
	case "enum":
		kind = stringNode
		text, ok = d.AvroSymbol(t.Symbols)
	case "string":
		kind = stringNode
		text, ok = d.asText(d.AvroString())
	case "bytes", "fixed":
		kind = bytesNode
		if text, ok = d.asText(d.AvroOpaque(t)); t.Logical == "decimal" {
			kind, number = decimalNode, uint64(t.Scale)
		}
	}
	if !ok {
		return errAvro
	}
	return d.add(name, kind, text, number)
}

// asText returns the bytes that were just read as a part of d.in, which needs no copy.
func (d *decoder) asText(read []byte, ok bool) (string, bool) { return d.in[d.At-len(read) : d.At], ok }

func (d *decoder) appendAvroBytes(text string) {
	d.out = append(binary.AppendVarint(d.out, int64(len(text))), text...)
}

// avroMasked appends the replacement or the hash of a scalar. It returns false if that does not fit
// the type.
func (d *decoder) avroMasked(t *avro.Type, p maskPosition, original string) bool {
	m, logical := p.hit, serde.AvroLogical(t, true)
	switch t.Kind {
	case "string", "bytes":
		text, ok := d.masker.newText(p, original)
		d.appendAvroBytes(text)
		return ok && (t.Logical == "" || logical.Kind != 0) && fitsText(logical, text)
	case "enum":
		i := slices.Index(t.Symbols, m.text)
		d.out = binary.AppendVarint(d.out, int64(i))
		return i >= 0 && m.Action == topicconfig.MaskReplace
	case "int", "long":
		n, ok := m.integer(64)
		d.out = binary.AppendVarint(d.out, n)
		return ok && (t.Kind == "long" || n == int64(int32(n))) && fitsCount(logical, n)
	case "float":
		f, ok := m.float(32)
		d.out = binary.LittleEndian.AppendUint32(d.out, math.Float32bits(float32(f)))
		return ok
	case "double":
		f, ok := m.float(64)
		d.out = binary.LittleEndian.AppendUint64(d.out, math.Float64bits(f))
		return ok
	case "boolean":
		value, ok := m.boolean()
		if d.out = append(d.out, 0); value {
			d.out[len(d.out)-1] = 1
		}
		return ok
	}
	return false
}

// avroEmpty appends null if the type allows it, and otherwise its zero. It returns false if there
// is none within the limits.
func (d *decoder) avroEmpty(t *avro.Type, depth int) bool {
	if d.steps++; d.steps > nodesMax || depth > depthMax || t.Size > len(d.in)+growthBytesMax-len(d.out) {
		return false
	}
	zeros := 1 // of a number, a boolean, an index, a length or a count
	switch t.Kind {
	case "union":
		i := max(slices.IndexFunc(t.Branches, func(b *avro.Type) bool { return b.Kind == "null" }), 0)
		d.out = binary.AppendVarint(d.out, int64(i))
		return len(t.Branches) > 0 && d.avroEmpty(t.Branches[i], depth+1)
	case "record":
		if serde.AvroLogical(t, true).Kind == serde.VariableDecimal {
			d.out = append(d.out, 0) // the scale
			d.appendAvroBytes(emptyTexts[serde.Decimal])
			return true
		}
		return !slices.ContainsFunc(t.Fields, func(f *avro.Field) bool { return !d.avroEmpty(f.Type, depth+1) })
	case "string", "bytes":
		kind := serde.AvroLogical(t, true).Kind
		if t.Logical == "decimal" { // also one with more digits than a column holds
			kind = serde.Decimal
		}
		d.appendAvroBytes(emptyTexts[kind])
		return t.Logical == "" || kind != 0
	case "null":
		zeros = 0
	case "float":
		zeros = 4
	case "double":
		zeros = 8
	case "fixed":
		zeros = t.Size
	}
	d.out = append(d.out, make([]byte, zeros)...)
	return true
}
