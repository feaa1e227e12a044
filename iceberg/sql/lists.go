package sql

import (
	"iter"
	"slices"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/schema/serde"
)

// The value of a struct, a list or a map is its JSON text. Functions read their parts from that
// text, so both readers of files and all results share one form.

// members returns the name and the text of each member of an object, or of each item of an array.
func (r *row) members(text []byte, open byte) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		in, more := serde.Reader{Data: text}, true
		if in.Peek() == open && !in.Each(func(name []byte, _ int) bool {
			in.Peek()
			key, from := string(name), in.At
			if !in.Skip(0) {
				return false
			}
			more = !r.cancelled.Load() && yield(key, text[from:in.At]) && r.err == nil
			return more
		}) && more {
			r.fail("A value is nested too deeply.")
		}
	}
}

func (r *row) items(text []byte) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		r.members(text, '[')(func(_ string, item []byte) bool { return yield(item) })
	}
}

// member returns nil if the text is no object with this name.
func (r *row) member(text []byte, name string) []byte {
	for key, member := range r.members(text, '{') {
		if key == name {
			return member
		}
	}
	return nil
}

func countParts(parts iter.Seq[[]byte]) (n int64) {
	for range parts {
		n++
	}
	return n
}

// nth returns the part at a position as fromStart takes it, or nil.
func nth(parts iter.Seq[[]byte], position int64) []byte {
	if position < 0 {
		position = fromStart(position, countParts(parts))
	}
	for part := range parts {
		if position--; position == 0 {
			return part
		}
	}
	return nil
}

// fromJSON is the inverse of jsonText.value. It returns NULL for nil.
func (t valueType) fromJSON(r *row, text []byte) value {
	if text == nil || text[0] == 'n' {
		return value{}
	}
	if text[0] == '"' {
		text, _ = (&serde.Reader{Data: text}).Text() // the text was checked when it was found
	}
	if t.whole != nil || t.isText() {
		return bytesValue(text)
	}
	return r.inRange(t, t.parse(r, bytesValue(text)))
}

// listText builds a list. It stops growing just above the row's budget, which then fails.
type listText struct {
	text  jsonText
	item  valueType
	items int
}

func (r *row) newList(item valueType) *listText {
	return &listText{text: jsonText{[]byte("["), r.texts.bytesMax - r.texts.bytes}, item: item}
}

func (l *listText) append(v value) {
	l.text.comma(l.items)
	l.text.value(l.item, &v)
	l.items++
}

func (l *listText) close() value { return bytesValue(append(l.text.bytes, ']')) }

// field binds a field of a struct or a map. The field of a column is a column itself.
func (b *binder) field(at span, e *expr, name string) *expr {
	switch {
	case e.kind == columns.Map:
		return b.invoke(at, "array_extract", e, b.constant(at, textType, textValue(name)))
	case e.kind != columns.Struct:
		at.reject("The value before .%s has the type %s, and only a struct has fields. For a list write x[1], and for JSON x->>'%[1]s'.", name, e.brief())
	case e.column != nil && !e.column.computed():
		return b.column(at, append(slices.Clip(e.column.path), name))
	}
	f, ok := findField(e.whole.(*ice.StructType), name)
	if !ok {
		at.reject("There is no field %s. Choose from %s.", name, listFields("", e.whole.(*ice.StructType)))
	}
	t := typeOf(f.Type)
	return (&call{b, at, "." + f.Name, []*expr{e}}).strict(t, func(r *row, a []value) value { return t.fromJSON(r, r.member(a[0].bytes, f.Name)) })
}

func (c *call) nested() *expr {
	switch {
	case c.name == "list_value":
		t := c.unify(c.args, false)
		return c.lazy(c.listOf(t), func(r *row, args []*expr) value {
			items, list := mapped(args, r.eval), r.newList(t) // in this order, or each nested list could fill the budget
			for _, item := range items {
				list.append(item)
			}
			return r.counted(list.close())
		})
	case len(c.args) == 0:
	case c.args[0].kind == columns.List:
		return c.list(*c.args[0].item)
	case c.args[0].kind == columns.Struct && among(c.name, "array_extract struct_extract"):
		return c.field(c.span, c.args[0], string(c.takes(anyType, textType).fixed(1).bytes))
	case c.args[0].kind == columns.Map && c.name == "array_extract":
		t := *c.args[0].item
		c.require(typeOf(c.args[0].whole.(*ice.MapType).KeyType) == textType)
		return c.takes(anyType, textType).strict(t, func(r *row, a []value) value { return t.fromJSON(r, r.member(a[0].bytes, string(a[1].bytes))) })
	}
	return nil
}

// list binds the functions of a list whose items have the type t.
func (c *call) list(t valueType) *expr {
	switch c.name {
	case "len", "length", "array_length", "json_array_length":
		return c.takes(anyType).strict(longType, func(r *row, a []value) value { return exactValue(countParts(r.items(a[0].bytes))) })
	case "array_extract", "list_extract", "list_element":
		return c.takes(anyType, longType).strict(t, func(r *row, a []value) value { return t.fromJSON(r, nth(r.items(a[0].bytes), a[1].int())) })
	case "list_contains", "array_contains", "list_has", "array_has", "contains":
		wanted := t
		if t.isInteger() {
			wanted = hugeType
		}
		c.require(t.whole == nil && (t.isFloat() || c.arg(1).scale <= t.scale))
		return c.takes(anyType, wanted).strict(boolType, func(r *row, a []value) value {
			for item := range r.items(a[0].bytes) {
				if v := t.fromJSON(r, item); v.set && compare(&v, &a[1]) == 0 {
					return boolValue(true)
				}
			}
			return boolValue(false)
		})
	}
	return nil
}
