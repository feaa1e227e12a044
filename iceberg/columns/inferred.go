package columns

import (
	"fmt"

	"tidewater/internal/record"
	"tidewater/schema/serde"
)

// JSON without a schema. Each member of an object goes to the first of its field's columns that
// holds its value exactly:
//
//	member ─► a column holds it? ─ yes ─► that column
//	               │ no
//	          only null, [] or {}? ─ yes ─► nothing is stored
//	               │ no
//	          may the table grow? ─ yes ─► no row yet: the table gets a column first (wanted.go)
//	               │ no
//	               └─► JSON text in ColumnOverflow (overflow.go)
//
// A table gets new columns only at the end, and a table that may not grow never may again. So a
// value has the same row under each later schema, and verify can compute it from the newest one.

// Limits of what values can add to a table.
const (
	// inferredMax limits the columns. Structs, lists and their parts count, too.
	inferredMax = 1000
	// keyColumnsMax limits those of them that keys can bring.
	keyColumnsMax = 50
	// nestedFieldsMax limits the fields of one struct, so that an object with ids as names leaves room
	// for other columns.
	nestedFieldsMax = 200
	// inferredDepthMax limits the structs and lists around a column.
	inferredDepthMax = 16
	// inferredNameMax limits the bytes of a field's name.
	inferredNameMax = 128
	// restMax limits the members of one value that have no column. Each takes ten times the memory of
	// its shortest text. No value of up to 2 MiB has as many.
	restMax = 500_000
)

// Inferred adds JSON objects without a schema to a Builder, and finds the columns that they need.
type Inferred struct {
	b    *Builder
	p    *jsonWalk
	root *inferredStruct
	// overflow is the node of ColumnOverflow. It is nil for keys, whose text is in ColumnKey.
	overflow *node
	// rest are the members of the current value that have no column, in the order of its text.
	rest []memberSpan
	// room is how many more columns Wanted may return.
	room    int
	settled bool
	changes int
	scratch []byte
}

// inferredStruct is a struct of the table, with its columns by the names of their fields.
type inferredStruct struct {
	*node
	members []*inferredField
	byName  map[string]*inferredField
	depth   int // the number of structs and lists around its fields
	// open means that the struct may get more fields.
	open   bool
	wanted wantedStruct
}

// inferredField is a field of values, with all its columns.
type inferredField struct {
	name    string
	index   int // in inferredStruct.members
	columns []candidateColumn
	// fixed means that the topic's JSON Schema names the field. It then has one column, and a value of
	// another type does not fit.
	fixed bool
	seen  uint64 // as node.seen
}

// candidateColumn is a column of a member.
type candidateColumn struct {
	*node
	lists  int             // how many lists are around its elements; 0 if it is no list
	inner  Kind            // of those elements, or its own
	object *inferredStruct // if inner is Struct
}

// memberSpan is a member in the text of a value. It begins at from, its value at value, and to is
// its end.
type memberSpan struct {
	in              *inferredStruct
	name            string
	from, value, to int
}

// Infer binds JSON without a schema to the table's columns. The fields of the builder's own type
// keep their types. That type must have Overflow set. If settled is true, the table gets no more
// columns.
func (b *Builder) Infer(settled bool) *Inferred {
	in := &Inferred{b: b, p: &b.json, overflow: b.overflow, settled: settled}
	limit := inferredMax
	if b.ofKeys {
		limit = keyColumnsMax
	}
	if !settled {
		in.room = max(limit-b.values.size(), 0)
	}
	in.root = in.newObject(b.values, 0)
	return in
}

// size returns the number of nodes below n.
func (n *node) size() (nodes int) {
	if n.elem != nil {
		nodes = 1 + n.elem.size()
	}
	for _, f := range n.fields {
		nodes += 1 + f.size()
	}
	return nodes
}

func (in *Inferred) newObject(n *node, depth int) *inferredStruct {
	o := &inferredStruct{node: n, byName: map[string]*inferredField{}, depth: depth}
	o.open = in.room > 0 && depth <= inferredDepthMax && (depth == 0 || len(n.fields) < nestedFieldsMax)
	for i, f := range n.fields {
		if n.columns[i].ID == 0 {
			continue // one of our own columns (valueColumns)
		}
		name := sourceOf(&n.columns[i])
		if !f.absent {
			name = f.field
		}
		m := o.byName[name]
		if m == nil {
			m = &inferredField{name: name, index: len(o.members)}
			o.byName[name], o.members = m, append(o.members, m)
		}
		switch {
		case !f.absent:
			m.fixed, m.columns = true, []candidateColumn{in.newCandidate(f, depth)}
		case !m.fixed:
			f.field = name
			m.columns = append(m.columns, in.newCandidate(f, depth))
		}
	}
	return o
}

func (in *Inferred) newCandidate(f *node, depth int) candidateColumn {
	c := candidateColumn{node: f}
	for n := f; ; n = n.elem {
		if n.absent {
			n.nullable, n.required = n.optional, !n.optional
		}
		if n.kind == List {
			c.lists++
			continue
		}
		switch c.inner = n.kind; n.kind {
		case Struct:
			c.object = in.newObject(n, depth+c.lists+1)
		case Map:
			n.elem.close() // the parser reads a map, and would skip unknown fields
		}
		return c
	}
}

// close makes unknown fields below n an error.
func (n *node) close() {
	n.closed = true
	for _, f := range n.fields {
		f.close()
	}
	if n.elem != nil {
		n.elem.close()
	}
}

// Append adds a row for a value that is a JSON object. If the value does not fit, nothing is added,
// and reason names the field and the problem. If lacks is true, nothing is added either: the table
// must first get the columns that Wanted returns.
func (in *Inferred) Append(partition int32, r *record.Record) (reason string, ok, lacks bool) {
	return in.append(partition, r, true)
}

// AppendAsIs is like Append, but a member without a column always goes to ColumnOverflow.
func (in *Inferred) AppendAsIs(partition int32, r *record.Record) (reason string, ok bool) {
	reason, ok, _ = in.append(partition, r, false)
	return reason, ok
}

func (in *Inferred) append(partition int32, r *record.Record, grow bool) (reason string, ok, lacks bool) {
	p := in.p
	if !in.begin(partition, r) {
		in.b.AppendTombstone(partition, r)
		return "", true, false
	}
	defer in.b.rescue(&p.walk, &reason, &ok)
	// Only a value that fits may bring columns.
	if !in.parse() {
		reason, ok = in.b.end(&p.walk, false)
		return reason, ok, false
	}
	if grow && in.want() {
		in.b.end(&p.walk, false)
		return "", false, true
	}
	if in.overflow != nil {
		in.writeOverflow()
	}
	reason, ok = in.b.end(&p.walk, true)
	return reason, ok, false
}

// Look adds the columns that a value needs to those that Wanted returns. It adds no row.
func (in *Inferred) Look(r *record.Record) {
	if in.b.ofKeys {
		// There is no row whose key it could fill, so it works behind the last one.
		in.b.Mark()
		defer in.b.clearKey()
	}
	if !in.begin(0, r) {
		return
	}
	defer in.b.rescue(&in.p.walk, new(string), new(bool))
	if in.parse() {
		in.want()
	}
	in.b.end(&in.p.walk, false)
}

// begin starts a row, unless the record has no value.
func (in *Inferred) begin(partition int32, r *record.Record) bool {
	if r.Value == nil || in.b.value.OrNull && isNullText(r.Value) {
		return false
	}
	in.b.begin(partition, r)
	in.p.begin(r.Value)
	in.rest = in.rest[:0]
	return true
}

func (in *Inferred) parse() bool {
	if in.p.Peek() != '{' {
		return in.p.noObject()
	}
	return in.object(in.root, 0) && in.p.JSONEnd()
}

// object reads the object at the cursor into o.
func (in *Inferred) object(o *inferredStruct, rep int16) bool {
	p := in.p
	p.instance++
	instance, next := p.instance, 0
	if o == in.root && in.overflow != nil {
		in.overflow.seen = instance // writeOverflow fills it
	}
	ok := p.Each(func(name []byte, from int) bool {
		// Most producers write the fields in the same order each time.
		var m *inferredField
		if next < len(o.members) && o.members[next].name == string(name) {
			m = o.members[next]
		} else if m = o.byName[string(name)]; m == nil {
			return in.without(o, name, from)
		}
		if o.closed && !m.fixed {
			return in.without(o, name, from)
		}
		if m.seen == instance {
			return p.Fail("is given twice") || p.Under(m.name)
		}
		m.seen, next = instance, m.index+1
		if !m.fixed && p.Peek() == 'n' {
			return p.Literal("null") // missing sets its columns to null
		}
		column, ok := in.member(m, rep)
		if !ok {
			return p.Under(m.name)
		}
		if column == nil {
			return in.without(o, []byte(m.name), from)
		}
		column.seen = instance
		return true
	})
	return ok && p.missing(o.node, rep, instance)
}

// member reads the value at the cursor into the first column of m that holds it. If there is none,
// it returns nil and leaves the cursor where it was.
func (in *Inferred) member(m *inferredField, rep int16) (column *node, ok bool) {
	p := in.p
	if m.fixed {
		c := &m.columns[0]
		return c.node, in.value(c.node, c.object, rep)
	}
	if c := p.Peek(); c == '-' || c-'0' <= 9 {
		return in.number(m, rep)
	}
	s, ok := p.shape()
	for i := 0; ok && i < len(m.columns); i++ {
		if c := &m.columns[i]; s.fits(c.lists, c.inner) || c.lists == 0 && p.isMoment(c.inner) {
			return c.node, in.value(c.node, c.object, rep)
		}
	}
	return nil, ok
}

// number is member for a number, which it reads only once.
func (in *Inferred) number(m *inferredField, rep int16) (column *node, ok bool) {
	p, at := in.p, in.p.At
	var d serde.Number
	if !p.Number(&d) {
		return nil, false
	}
	for i := range m.columns {
		switch c := &m.columns[i]; c.kind {
		case Long:
			if v, ok := d.ExactLong(); ok {
				return c.node, p.addNumber(c.leaf, rep, v)
			}
		case Double:
			if v, ok := d.ExactDouble(); ok {
				c.leaf.addDouble(rep, v)
				return c.node, true
			}
		}
	}
	p.At = at
	return nil, true
}

// value reads the value at the cursor into n. o is the struct that n is or has, or nil.
func (in *Inferred) value(n *node, o *inferredStruct, rep int16) bool {
	switch c := in.p.Peek(); {
	case o != nil && c == '{' && n.kind == Struct:
		return in.object(o, rep)
	case o != nil && c == '[' && n.kind == List:
		return in.array(n, o, rep)
	}
	return in.p.value(n, rep)
}

// array reads the array at the cursor into n, a list that has the struct o.
func (in *Inferred) array(n *node, o *inferredStruct, rep int16) bool {
	p, elements := in.p, 0
	ok := p.Each(func([]byte, int) bool {
		if p.absent > absentMax {
			return p.Fail("more than %d fields are left out", absentMax)
		}
		if !in.value(n.elem, o, rep) {
			return p.Under(fmt.Sprintf("[%d]", elements))
		}
		rep, elements = n.rep, elements+1
		return true
	})
	if ok && elements == 0 {
		p.null(n, rep, n.def)
	}
	return ok
}

// without skips the value of a member that has no column, and adds the member to rest.
func (in *Inferred) without(o *inferredStruct, name []byte, from int) bool {
	p := in.p
	if o.closed {
		return p.Fail("is not in the schema, and additionalProperties is false") || p.Under(string(name))
	}
	// A field that is always null is common, so that case allocates nothing.
	if o.open && p.Peek() == 'n' && len(name) <= inferredNameMax {
		return p.Literal("null")
	}
	s := memberSpan{in: o, name: string(name), from: from, value: p.At}
	if !p.Skip(0) {
		return p.Under(s.name)
	}
	s.to = p.At
	if o.open && len(s.name) <= inferredNameMax {
		p.At = s.value
		if in.scratch = p.appendContent(in.scratch[:0]); len(in.scratch) == 0 {
			return true
		}
	}
	if len(in.rest) == restMax {
		return p.Fail("has more than 500,000 members without a column; send smaller values")
	}
	in.rest = append(in.rest, s)
	return true
}
