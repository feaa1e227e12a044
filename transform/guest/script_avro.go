package guest

// This file converts between Avro and JavaScript's values without loss. Avro's own JSON wraps each
// optional value in an object, so `delete value.after.card` would miss its field without an error.

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/big"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/dop251/goja"

	"tidewater/schema/avro"
	"tidewater/schema/serde"
)

func isNull(t *avro.Type) bool { return t.Kind == "null" }

// hasSeveralTypes reports whether a value of a union needs the form {TYPE: value}.
func hasSeveralTypes(union *avro.Type) bool {
	return len(union.Branches) > 2 || len(union.Branches) == 2 && !slices.ContainsFunc(union.Branches, isNull)
}

func isDecimal(t *avro.Type) bool { return serde.AvroLogical(t, false).Kind == serde.Decimal }

// avroReader builds the values of one payload. Only the child's limits bound its work.
type avroReader struct {
	serde.Reader
	s *script
}

// read reads a value into a property of a holder.
func (r *avroReader) read(holder *goja.Object, name string, t *avro.Type, depth int) bool {
	if depth > serde.NestingMax {
		return r.Fail("nested deeper than %d levels", serde.NestingMax)
	}
	add := func(o *goja.Object) *goja.Object {
		set(holder, name, o)
		return o
	}
	switch vm := r.s.vm; t.Kind {
	case "union":
		i, ok := r.AvroBranch(len(t.Branches))
		if ok && hasSeveralTypes(t) && !isNull(t.Branches[i]) {
			return r.read(add(vm.NewObject()), t.Branches[i].BranchName(), t.Branches[i], depth+1)
		}
		return ok && r.read(holder, name, t.Branches[i], depth+1)
	case "record":
		o := add(vm.NewObject())
		for _, f := range t.Fields {
			if !r.read(o, f.Name, f.Type, depth+1) {
				return r.Under(f.Name)
			}
		}
		return true
	case "array":
		return r.blocks(add(vm.NewArray()), t, depth)
	case "map":
		return r.blocks(add(vm.NewObject()), t, depth)
	}
	v, ok := r.scalar(t)
	set(holder, name, r.s.vm.ToValue(v))
	return ok
}

func (r *avroReader) blocks(into *goja.Object, t *avro.Type, depth int) bool {
	for index := int64(0); ; {
		count, _, ok := r.AvroBlock()
		if !ok || count == 0 {
			return ok
		}
		for range count {
			key := strconv.AppendInt(nil, index, 10)
			if index++; t.Kind == "map" {
				key, ok = r.AvroString()
			}
			if !ok || !r.read(into, string(key), t.Element, depth+1) {
				return false
			}
		}
	}
}

func (r *avroReader) scalar(t *avro.Type) (any, bool) {
	switch t.Kind {
	case "null":
		return nil, true
	case "boolean":
		return r.AvroBool()
	case "int", "long":
		n, ok := r.AvroInteger(t)
		if n > safeIntegerMax || n < -safeIntegerMax {
			return big.NewInt(n), ok
		}
		return n, ok
	case "float":
		return r.AvroFloat()
	case "double":
		return r.AvroDouble()
	case "enum":
		return r.AvroSymbol(t.Symbols)
	case "string":
		text, ok := r.AvroString()
		return string(text), ok
	}
	b, ok := r.AvroOpaque(t)
	if !ok || !isDecimal(t) {
		return r.s.newBytes(slices.Clone(b)), ok
	}
	// A decimal is a string: a double would round it.
	text, ok := r.AppendDecimal(nil, b, int64(t.Scale))
	return string(text), ok
}

// avroWriter encodes the values that avroReader builds.
type avroWriter struct {
	s   *script
	out []byte
}

func (w *avroWriter) long(n int) { w.out = binary.AppendVarint(w.out, int64(n)) }

func (w *avroWriter) bytes(b []byte) {
	w.long(len(b))
	w.out = append(w.out, b...)
}

// write appends a property of a holder.
func (w *avroWriter) write(holder *goja.Object, name string, t *avro.Type, depth int) error {
	v := holder.Get(name)
	o, isObject := v.(*goja.Object)
	switch {
	case depth > serde.NestingMax:
		return errors.New("the value is nested too deeply; look for an object that contains itself")
	case t.Kind == "union":
		return w.union(holder, name, t, depth)
	case isMissing(v) && isNull(t):
		return nil
	case isMissing(v):
		return fmt.Errorf("%.100q is missing or null; give it a value, or use a schema without it", name)
	case t.Kind == "record" && isObject && w.s.isPlain(o):
		return w.record(o, t, depth)
	case t.Kind == "map" && isObject && w.s.isPlain(o):
		return w.block(o, o.Keys(), t, depth)
	case t.Kind == "array" && isObject && o.ClassName() == "Array":
		var indexes []string
		w.s.eachOf(o, func(goja.Value) { indexes = append(indexes, strconv.Itoa(len(indexes))) })
		return w.block(o, indexes, t, depth)
	case isDecimal(t):
		if !w.decimal(cmp.Or(w.s.digitsOf(holder, name, v), v.String()), t) {
			return fmt.Errorf("%.100q must be a decimal of at most %d digits, %d of them after the point; round it with toFixed", name, t.Precision, t.Scale)
		}
	case !w.scalar(v, t):
		return fmt.Errorf("%.100q must be of the type %.100s", name, t.BranchName())
	}
	return nil
}

func (w *avroWriter) union(holder *goja.Object, name string, t *avro.Type, depth int) error {
	v := holder.Get(name)
	i := slices.IndexFunc(t.Branches, func(b *avro.Type) bool { return isNull(b) == isMissing(v) })
	if !isMissing(v) && hasSeveralTypes(t) {
		o, ok := v.(*goja.Object)
		if !ok || len(o.Keys()) != 1 {
			return fmt.Errorf("%.100q is a union of several types; write {TYPE: value}", name)
		}
		holder, name = o, o.Keys()[0]
		i = slices.IndexFunc(t.Branches, func(b *avro.Type) bool { return b.BranchName() == name })
	}
	if i < 0 {
		return fmt.Errorf("%.100q must have a type of its union", name)
	}
	w.long(i)
	return w.write(holder, name, t.Branches[i], depth+1)
}

func (w *avroWriter) record(o *goja.Object, t *avro.Type, depth int) error {
	for i, name := range o.Keys() {
		known := i < len(t.Fields) && t.Fields[i].Name == name || slices.ContainsFunc(t.Fields, func(f *avro.Field) bool { return f.Name == name })
		if !known && !isUndefined(o.Get(name)) {
			return fmt.Errorf("%.100s has no field %.100q; delete it, or use a schema with it", t.Name, name)
		}
	}
	for _, f := range t.Fields {
		if err := w.write(o, f.Name, f.Type, depth+1); err != nil {
			return err
		}
	}
	return nil
}

// block writes an array or a map as one block.
func (w *avroWriter) block(o *goja.Object, names []string, t *avro.Type, depth int) error {
	if len(names) > 0 {
		w.long(len(names))
	}
	for _, name := range names {
		if t.Kind == "map" {
			w.bytes([]byte(name))
		}
		if err := w.write(o, name, t.Element, depth+1); err != nil {
			return err
		}
	}
	w.long(0)
	return nil
}

// scalar returns false if a value does not fit the type.
func (w *avroWriter) scalar(v goja.Value, t *avro.Type) bool {
	isNumber := goja.IsNumber(v) || goja.IsBigInt(v)
	switch t.Kind {
	case "boolean":
		b, ok := v.Export().(bool)
		if w.out = append(w.out, 0); b {
			w.out[len(w.out)-1] = 1
		}
		return ok
	case "int", "long":
		n, err := strconv.ParseInt(v.String(), 10, 64)
		w.out = binary.AppendVarint(w.out, n)
		return isNumber && err == nil && (t.Kind == "long" || n == int64(int32(n)))
	case "float", "double":
		if goja.IsBigInt(v) {
			v = w.s.vm.ToValue(v.String())
		}
		f := v.ToFloat()
		if t.Kind == "double" {
			w.out = le.AppendUint64(w.out, math.Float64bits(f))
			return isNumber
		}
		w.out = le.AppendUint32(w.out, math.Float32bits(float32(f)))
		return isNumber && math.IsInf(float64(float32(f)), 0) == math.IsInf(f, 0)
	case "enum":
		i := slices.Index(t.Symbols, v.String())
		w.long(i)
		return i >= 0
	case "string":
		text := w.s.bytesOf(v)
		w.bytes(text)
		return goja.IsString(v) && utf8.Valid(text)
	case "bytes", "fixed":
		b, ok := v.Export().([]byte)
		return ok && w.opaque(b, t)
	}
	return false
}

func (w *avroWriter) opaque(b []byte, t *avro.Type) bool {
	if t.Kind == "bytes" {
		w.long(len(b))
	}
	w.out = append(w.out, b...)
	return t.Kind == "bytes" || len(b) == t.Size
}

// decimal returns false unless the type holds the number exactly.
func (w *avroWriter) decimal(text string, t *avro.Type) bool {
	b, ok := serde.AvroUnscaled(text, t)
	return ok && w.opaque(b, t)
}
