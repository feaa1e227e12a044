package format

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"

	"tidewater/schema/avro"
	"tidewater/schema/serde"
)

// avroWriter turns JSON into Avro's binary encoding. JSON.checkSize has limited the depth.
type avroWriter struct {
	out      []byte
	notation notation
	// compared counts the names of branches and symbols that were searched, and similar work.
	compared int
	depth    int // of the present value; defaults add to that of the JSON
}

// comparedMax limits that count. A schema can have 100,000 of them.
const comparedMax = 100 * partsMax

func mismatch(t *avro.Type) error { return fmt.Errorf("want a value of type %.200s", t.BranchName()) }

// pathBytesMax limits the path in an error, because each level keeps a copy of the text.
const pathBytesMax = 1024

// within adds a field, item or key to the path in an error. A long path lacks its outer levels.
func within(err error, format string, place any) error {
	if len(err.Error()) > pathBytesMax {
		return err
	}
	return fmt.Errorf("%s: %w", fmt.Sprintf(format, place), err)
}

func (w *avroWriter) long(n int64) { w.out = binary.AppendVarint(w.out, n) }

func (w *avroWriter) bytes(b []byte) {
	w.long(int64(len(b)))
	w.out = append(w.out, b...)
}

func (w *avroWriter) value(t *avro.Type, j JSON) error {
	w.depth++
	defer func() { w.depth-- }()
	if w.compared += len(t.Branches) + len(t.Symbols); w.compared > comparedMax || w.depth > 3*depthMax {
		return errWork
	}
	switch t.Kind {
	case "union":
		if w.notation != standard {
			return w.anyBranch(t, j)
		}
		return w.union(t, j)
	case "record":
		return w.record(t, j)
	case "array", "map":
		return w.block(t, j)
	}
	if w.notation == readable && !w.readableScalar(t, j) {
		return unreadable(t)
	}
	if w.notation != readable && !w.scalar(t, j) {
		return mismatch(t)
	}
	return nil
}

var errUnion = errors.New(`want null or {"TYPE": value}, with a type of the union`)

func (w *avroWriter) union(t *avro.Type, j JSON) error {
	name, inner, fields := "null", j, 0
	if j.IsObject() {
		for n, v := range j.Fields() {
			name, inner, fields = string(n), v, fields+1
		}
	}
	i := slices.IndexFunc(t.Branches, func(b *avro.Type) bool { return b.BranchName() == name })
	if i < 0 || fields != 1 && !j.IsNull() {
		return errUnion
	}
	w.long(int64(i))
	return w.value(t.Branches[i], inner)
}

func (w *avroWriter) record(t *avro.Type, j JSON) error {
	if !j.IsObject() {
		return mismatch(t)
	}
	given := map[string]JSON{}
	for name, v := range j.Fields() {
		given[string(name)] = v
	}
	for _, f := range t.Fields {
		if given[f.Name] == nil {
			if err := w.missing(f); err != nil {
				return err
			}
		} else if err := w.value(f.Type, given[f.Name]); err != nil {
			return within(err, "field %.200s", f.Name)
		}
		delete(given, f.Name)
	}
	for name := range given { // any of them
		return fmt.Errorf("%.200s has no field %.200q", t.Name, name)
	}
	return nil
}

// block writes an array or a map as one block.
func (w *avroWriter) block(t *avro.Type, j JSON) error {
	start, count := len(w.out), int64(0)
	switch {
	case t.Kind == "array" && j.IsArray():
		for v := range j.Items() {
			if err := w.value(t.Element, v); err != nil {
				return within(err, "item %d", count)
			}
			count++
		}
	case t.Kind == "map" && j.IsObject():
		for key, v := range j.Fields() {
			w.bytes(key)
			if err := w.value(t.Element, v); err != nil {
				return within(err, "key %.200q", key)
			}
			count++
		}
	default:
		return mismatch(t)
	}
	if count > 0 {
		w.out = slices.Insert(w.out, start, binary.AppendVarint(nil, count)...)
	}
	w.long(0)
	return nil
}

func (w *avroWriter) scalar(t *avro.Type, j JSON) bool {
	text, isText := j.Text()
	switch t.Kind {
	case "null":
		return j.IsNull()
	case "boolean":
		if w.out = append(w.out, 0); j[0] == 't' {
			w.out[len(w.out)-1] = 1
		}
		return j[0] == 't' || j[0] == 'f'
	case "int", "long":
		n, err := strconv.ParseInt(string(j), 10, 64)
		w.long(n)
		return err == nil && (t.Kind == "long" || n == int64(int32(n)))
	case "float":
		f, ok := floatOf(j, 32)
		w.out = binary.LittleEndian.AppendUint32(w.out, math.Float32bits(float32(f)))
		return ok
	case "double":
		f, ok := floatOf(j, 64)
		w.out = binary.LittleEndian.AppendUint64(w.out, math.Float64bits(f))
		return ok
	case "enum":
		i := slices.Index(t.Symbols, string(text))
		w.long(int64(i))
		return isText && i >= 0
	case "string":
		w.bytes(text)
		return isText
	}
	raw := make([]byte, 0, len(text))
	for _, r := range string(text) {
		raw, isText = append(raw, byte(r)), isText && r <= math.MaxUint8
	}
	return isText && w.opaque(t, raw)
}

// opaque writes a value of type bytes or fixed.
func (w *avroWriter) opaque(t *avro.Type, raw []byte) bool {
	if t.Kind == "fixed" {
		w.out = append(w.out, raw...)
		return len(raw) == t.Size
	}
	w.bytes(raw)
	return true
}

// floatOf reads a number. The numbers that JSON lacks are strings, as Java writes them.
func floatOf(j JSON, bits int) (float64, bool) {
	if text, ok := j.Text(); ok {
		return serde.NonFinite(text)
	}
	f, err := strconv.ParseFloat(string(j), bits)
	return f, err == nil
}
