package avro

import (
	"fmt"
	"slices"
	"strings"

	"github.com/valyala/fastjson"
)

// textBytesMax limits a formatted schema. The writer repeats the attribute namespace of any object,
// also where the parser ignores it and so does not count it.
const textBytesMax = 8 << 20

// canonicalWriter formats a schema as Avro's Java library does: no white space, Avro's own
// attributes in a fixed order, then the others. So a schema has the same text, whichever client
// registers it.
type canonicalWriter struct {
	out []byte
	// normal selects fully qualified names, and sorts the other attributes by name.
	normal bool
}

// The attributes that Avro defines, in output order.
var (
	typeAttributes  = []string{"type", "name", "namespace", "doc", "fields", "symbols", "items", "values", "size", "default"}
	fieldAttributes = []string{"name", "type", "doc", "default", "order", "aliases"}
)

// write returns the formatted text of a valid schema.
func write(text string, normal bool) (string, error) {
	v, err := fastjson.Parse(text)
	if err != nil {
		return "", fmt.Errorf("the schema is nested deeper than %d levels: %w", fastjson.MaxDepth, err)
	}
	w := canonicalWriter{normal: normal}
	w.schema(v, "")
	if len(w.out) > textBytesMax {
		return "", fmt.Errorf("the schema has more than %d bytes when written with full names: use a shorter namespace", textBytesMax)
	}
	return string(w.out), nil
}

// schema writes a schema in which unqualified names belong to namespace space.
func (w *canonicalWriter) schema(v *fastjson.Value, space string) {
	if len(w.out) > textBytesMax {
		return
	}
	switch v.Type() {
	case fastjson.TypeString:
		w.quoted(w.name(string(v.GetStringBytes()), space))
	case fastjson.TypeArray:
		w.list(v, func(one *fastjson.Value) { w.schema(one, space) })
	case fastjson.TypeObject:
		o := v.GetObject()
		if o.Len() == 1 && o.Get("type") != nil { // the object has only a type
			w.schema(o.Get("type"), space)
			return
		}
		w.object(o, space)
	default:
		w.out = v.MarshalTo(w.out)
	}
}

func (w *canonicalWriter) object(o *fastjson.Object, space string) {
	name, inside := string(o.Get("name").GetStringBytes()), space
	if n := o.Get("namespace"); n != nil {
		inside = string(n.GetStringBytes())
	}
	if i := strings.LastIndexByte(name, '.'); i >= 0 {
		name, inside = name[i+1:], name[:i]
	}
	w.out = append(w.out, '{')
	for _, key := range typeAttributes {
		v := o.Get(key)
		switch {
		case key == "namespace" && name != "" && (inside != space || w.normal && inside != ""):
			w.key(key)
			w.quoted(inside)
		case v == nil || key == "namespace":
		case key == "name":
			w.key(key)
			w.quoted(name)
		case key == "type" && v.Type() == fastjson.TypeString:
			w.key(key)
			w.out = v.MarshalTo(w.out)
		case key == "type" || key == "items" || key == "values":
			w.key(key)
			w.schema(v, inside)
		case key == "fields":
			w.key(key)
			w.list(v, func(one *fastjson.Value) { w.field(one, inside) })
		default:
			w.key(key)
			w.out = v.MarshalTo(w.out)
		}
	}
	w.others(o, typeAttributes)
	w.out = append(w.out, '}')
}

func (w *canonicalWriter) field(v *fastjson.Value, space string) {
	o, err := v.Object()
	if err != nil {
		w.out = v.MarshalTo(w.out)
		return
	}
	w.out = append(w.out, '{')
	for _, key := range fieldAttributes {
		v := o.Get(key)
		if v == nil || key == "order" && string(v.GetStringBytes()) == "ascending" {
			continue
		}
		w.key(key)
		if key == "type" {
			w.schema(v, space)
		} else {
			w.out = v.MarshalTo(w.out)
		}
	}
	w.others(o, fieldAttributes)
	w.out = append(w.out, '}')
}

// others writes the attributes that Avro does not define.
func (w *canonicalWriter) others(o *fastjson.Object, known []string) {
	type attribute struct {
		key   string
		value *fastjson.Value
	}
	var all []attribute
	o.Visit(func(k []byte, v *fastjson.Value) {
		if !slices.Contains(known, string(k)) {
			all = append(all, attribute{string(k), v})
		}
	})
	if w.normal {
		slices.SortStableFunc(all, func(a, b attribute) int { return strings.Compare(a.key, b.key) })
	}
	for _, a := range all {
		w.key(a.key)
		w.out = a.value.MarshalTo(w.out)
	}
}

// primitives are the types without a name of their own.
var primitives = []string{"null", "boolean", "int", "long", "float", "double", "bytes", "string"}

// name returns the name by which a type is referenced from namespace space.
func (w *canonicalWriter) name(name, space string) string {
	if slices.Contains(primitives, name) {
		return name
	}
	i := strings.LastIndexByte(name, '.')
	switch {
	case w.normal && i < 0 && space != "":
		return space + "." + name
	case !w.normal && i > 0 && name[:i] == space:
		return name[i+1:]
	}
	return name
}

func (w *canonicalWriter) list(v *fastjson.Value, each func(*fastjson.Value)) {
	w.out = append(w.out, '[')
	for i, one := range v.GetArray() {
		if i > 0 {
			w.out = append(w.out, ',')
		}
		each(one)
	}
	w.out = append(w.out, ']')
}

func (w *canonicalWriter) key(k string) {
	if last := w.out[len(w.out)-1]; last != '{' {
		w.out = append(w.out, ',')
	}
	w.quoted(k)
	w.out = append(w.out, ':')
}

func (w *canonicalWriter) quoted(s string) {
	var a fastjson.Arena
	w.out = a.NewString(s).MarshalTo(w.out)
}
