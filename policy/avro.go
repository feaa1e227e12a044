package policy

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/google/uuid"

	"tidewater/internal/topicconfig"
	"tidewater/schema/avro"
)

const errAvro = violationError("does not fit its Avro schema")

// avro reads a value of type t, and masks it.
func (d *decoder) avro(name string, t *avro.Type, p maskPosition, depth int) error {
	from := d.At
	if p.removed() {
		// Avro cannot leave out a field, so it gets an empty value.
		if err := d.avro(name, t, maskPosition{}, depth); err != nil {
			return err
		}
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
		return d.avro(name, t.Branches[i], p, depth)
	case "array":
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
	if err := d.avroScalar(name, t); err != nil || p.hit == nil || t.Kind == "null" {
		return err
	}
	if d.cut(from, d.At); !d.avroMasked(t, p.hit, d.nodes[len(d.nodes)-1].text) {
		d.refuse(p.hit)
	}
	return nil
}

func (d *decoder) avroRecord(name string, t *avro.Type, p maskPosition, depth int) error {
	at, err := d.open(name, objectNode, depth)
	for i := 0; i < len(t.Fields) && err == nil; i++ {
		f := t.Fields[i]
		err = d.avro(f.Name, f.Type, d.masker.enter(p, f.Name, f.Aliases...), depth+1)
	}
	if err == nil {
		d.close(at)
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
func (d *decoder) avroMasked(t *avro.Type, m *mask, original string) bool {
	switch t.Kind {
	case "string", "bytes":
		text, ok := d.masker.newText(m, original)
		d.appendAvroBytes(text)
		return ok && (t.Logical == "" || t.Logical == "uuid" && len(text) == len(nilUUID) && uuid.Validate(text) == nil)
	case "enum":
		i := slices.Index(t.Symbols, m.text)
		d.out = binary.AppendVarint(d.out, int64(i))
		return i >= 0 && m.Action == topicconfig.MaskReplace
	case "int", "long":
		n, ok := m.integer(64)
		d.out = binary.AppendVarint(d.out, n)
		return ok && (t.Kind == "long" || n == int64(int32(n)))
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

const nilUUID = "00000000-0000-0000-0000-000000000000"

// avroEmpty appends null if the type allows it, and otherwise its zero. It returns false if there
// is none within the limits.
func (d *decoder) avroEmpty(t *avro.Type, depth int) bool {
	if d.steps++; d.steps > nodesMax || depth > depthMax || t.Size > bodyBytesMax-len(d.out) {
		return false
	}
	zeros := 1 // of a number, a boolean, an index, a length or a count
	switch t.Kind {
	case "union":
		i := max(slices.IndexFunc(t.Branches, func(b *avro.Type) bool { return b.Kind == "null" }), 0)
		d.out = binary.AppendVarint(d.out, int64(i))
		return len(t.Branches) > 0 && d.avroEmpty(t.Branches[i], depth+1)
	case "record":
		return !slices.ContainsFunc(t.Fields, func(f *avro.Field) bool { return !d.avroEmpty(f.Type, depth+1) })
	case "string", "bytes":
		// An empty text is no value of a logical type.
		text, known := map[string]string{"": "", "uuid": nilUUID, "decimal": "\x00"}[t.Logical]
		d.appendAvroBytes(text)
		return known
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
