package columns

import (
	"fmt"

	ice "github.com/apache/iceberg-go"

	"tidewater/internal/record"
	"tidewater/schema/serde"
)

// JSON without a schema. Each member of an object goes to the first of its field's columns that
// takes its value (jsonShape, textFallback):
//
//	member ─► a column takes it? ─ yes ─► that column, and ColumnOverflow unless it is exact
//	               │ no
//	          only null, [] or {}? ─ yes ─► nothing is stored
//	               │ no
//	          is its struct open? ─ yes ─► no row yet: the table gets a column first (wanted.go)
//	               │ no
//	               └─► JSON text in ColumnOverflow (overflow.go)
//
// A table gets new columns only at the end, and a struct that may not grow never may again. So a
// value has the same row under each later schema, and verify can compute it from the newest one.

// Limits of the fields that can have a column. room.go limits their number.
const (
	// inferredDepthMax limits the structs and lists around a column.
	inferredDepthMax = 16
	// inferredNameMax limits the bytes of a field's name.
	inferredNameMax = 128
)

// Inferred adds JSON objects without a schema to a Builder, and finds the columns that they need.
type Inferred struct {
	b    *Builder
	p    *jsonWalk
	root *inferredStruct
	// room is what Wanted may add to the table.
	room    columnRoom
	settled bool
	changes int
	// lacking is the offset of the last record for which Append has noted columns, or -1.
	lacking record.Offset
	// records counts the values that were checked for new columns, and notedNested the nested fields
	// that they want.
	records, notedNested int
	name                 []byte // of the current member without a column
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
	// wider is a column of timestamps that could not replace the field's column of dates, or nil.
	wider *node
	text  textFallback
}

// isTime reports whether the field's first column is one of times. columns then has no other.
func (m *inferredField) isTime() bool { return len(m.columns) > 0 && m.columns[0].inner.isTime() }

// isDate reports whether a column of timestamps may replace the field's first column.
func (m *inferredField) isDate() bool { return !m.fixed && m.columns[0].inner == Date }

// candidateColumn is a column of a member.
type candidateColumn struct {
	*node
	lists  int             // how many lists are around its elements; 0 if it is no list
	inner  Kind            // of those elements, or its own; 0 if plain JSON cannot fill them
	object *inferredStruct // if inner is Struct, or a Map that no schema declares
}

// Infer binds JSON without a schema to the table's columns. The fields of the builder's own type
// keep their types. That type must have Overflow set. If settled is true, the table gets no more
// columns.
func (b *Builder) Infer(settled bool) *Inferred {
	in := &Inferred{b: b, p: &b.json, settled: settled, lacking: -1}
	if !settled {
		in.room = b.room()
	}
	in.root = in.newObject(b.values, 0, 0)
	return in
}

// newObject binds a struct whose fields are at that depth and level.
func (in *Inferred) newObject(n *node, depth, level int) *inferredStruct {
	o := &inferredStruct{node: n, byName: map[string]*inferredField{}, depth: depth}
	o.open = depth <= inferredDepthMax && in.room.allows(level, len(n.fields))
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
			m.fixed, m.columns = true, []candidateColumn{in.newCandidate(f, depth, level)}
			if m.text = (textFallback{}); f.format == 0 && f.encoding == 0 && !f.needsValue {
				m.text.add(&n.columns[i])
			}
		case !m.fixed && !m.isTime():
			f.field = name
			c := in.newCandidate(f, depth, level)
			c.keepWholeNumbers(&n.columns[i])
			if m.columns = append(m.columns, c); !in.b.ofKeys {
				m.text.add(&n.columns[i])
			}
		case m.isDate() && m.wider == nil:
			if c := in.newCandidate(f, depth, level); c.lists == m.columns[0].lists && timestampKinds.has(c.inner) {
				f.field, m.wider = name, f
			}
		}
	}
	return o
}

func (in *Inferred) newCandidate(f *node, depth, level int) candidateColumn {
	c := candidateColumn{node: f}
	for n := f; ; n = n.elem {
		if n.absent {
			n.required = !n.optional
		}
		if n.kind == List {
			c.lists++
			continue
		}
		switch c.inner = n.kind; {
		case n.kind == Struct:
			c.object = in.newObject(n, depth+c.lists+1, level+1)
		case !n.absent:
			n.keepUnknown() // jsonWalk reads the structs in a map, and would skip unknown fields
		case n.kind == Map && n.elem.takesPlainJSON():
			c.object = &inferredStruct{node: n, depth: depth + c.lists + 1}
			if n.elem.kind == String {
				n.elem.format = AnyJSON
			}
		case !n.takesPlainJSON():
			c.inner = 0
		}
		return c
	}
}

// keepWholeNumbers makes a column take the values of the long one that it has replaced.
func (c *candidateColumn) keepWholeNumbers(column *ice.NestedField) {
	n, long := c.node, &Type{Kind: Long}
	for n.kind == List {
		n = n.elem
	}
	if (c.inner == 0 || c.inner == String) && n.needsConversion(long) && hasReplaced(column, long) {
		n.narrow = n.scratchFor(primitive(long))
		c.inner, n.encoding = Long, asNarrower
	}
}

// takesPlainJSON reports whether n is a leaf for values without a schema.
func (n *node) takesPlainJSON() bool {
	return (stringKinds | 1<<Bool | 1<<Long | 1<<Double).has(n.kind) || n.kind == Decimal && n.leaf.Type.Equals(primitive(wholeDecimal()))
}

// keepUnknown sends unknown fields below n to ColumnOverflow.
func (n *node) keepUnknown() {
	n.keepsUnknown = true
	for _, f := range n.fields {
		f.keepUnknown()
	}
	if n.elem != nil {
		n.elem.keepUnknown()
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
		in.lacking = r.Offset
		in.b.end(&p.walk, false)
		return "", false, true
	}
	reason, ok = in.b.end(&p.walk, p.copyRest())
	return reason, ok, false
}

// Look adds the columns that a value needs to those that Wanted returns. It adds no row.
func (in *Inferred) Look(r *record.Record) {
	// A lookahead begins with the record that has ended its range, which must count only once.
	noted := r.Offset == in.lacking
	if in.lacking = -1; noted {
		return
	}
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
	ok := p.Each(func(name []byte, _ int) bool {
		// Most producers write the fields in the same order each time.
		var m *inferredField
		if next < len(o.members) && o.members[next].name == string(name) {
			m = o.members[next]
		} else if m = o.byName[string(name)]; m == nil {
			return in.without(o, name)
		}
		if o.closed && !m.fixed {
			return in.without(o, name)
		}
		if m.seen == instance {
			return p.repeated() || p.Under(m.name)
		}
		m.seen, next = instance, m.index+1
		if !m.fixed && p.Peek() == 'n' {
			return p.Literal("null") // missing sets its columns to null
		}
		at, kept := p.At, len(p.rest)
		column, ok := in.member(m, rep)
		if !ok {
			return p.Under(m.name)
		}
		if column == nil {
			if first := m.columns[0].node; m.text.takes(p.Peek()) {
				first.seen = instance
				return in.asText(first, rep) || p.Under(m.name)
			}
			return in.without(o, []byte(m.name))
		}
		column.seen = instance
		return len(p.rest) == kept || !m.isDate() || in.inexactDate(o, m, at, rep) || p.Under(m.name)
	})
	return ok && p.missing(o.node, rep, instance)
}

// inexactDate handles the value at index at, which the date column of m cannot hold exactly. A
// value with a time of day also goes to the wider column, or requests one if there is none.
func (in *Inferred) inexactDate(o *inferredStruct, m *inferredField, at int, rep int16) (ok bool) {
	p, end, kept := in.p, in.p.At, len(in.p.rest)
	p.At, ok = at, true
	switch clocks := p.fullShape().texts.kinds & timestampKinds; {
	case clocks == 0:
	case m.wider != nil:
		m.wider.seen, ok = m.seen, p.value(m.wider, rep)
	case !in.settled && !in.b.ofKeys:
		last := &p.rest[kept-1]
		last.in, last.name, last.clocks = o, m.name, clocks
	}
	p.At, p.rest = end, p.rest[:kept] // the column of dates has kept all that is inexact
	return ok
}

// member reads the value at the cursor into the first column of m that takes it. If there is none,
// it returns nil and leaves the cursor where it was.
func (in *Inferred) member(m *inferredField, rep int16) (column *node, ok bool) {
	p := in.p
	if m.fixed {
		c := &m.columns[0]
		if m.text.kinds != 0 && m.text.takes(p.Peek()) {
			return c.node, in.asText(c.node, rep)
		}
		return c.node, in.value(c.node, c.object, rep)
	}
	// Most values are numbers and strings, and these are read only once.
	switch c, first := p.Peek(), m.columns[0].node; {
	case c == '-' || c-'0' <= 9:
		return in.number(m, rep)
	case c == '"' && stringKinds.has(first.kind) && first.narrow == nil:
		return first, p.value(first, rep)
	}
	s, ok := p.shape()
	for i := 0; ok && i < len(m.columns); i++ {
		if c := &m.columns[i]; s.fits(c.lists, c.inner) {
			return c.node, in.value(c.node, c.object, rep)
		}
	}
	return nil, ok
}

// asText reads the number or boolean at the cursor into a column of text.
func (in *Inferred) asText(n *node, rep int16) bool {
	at := in.p.At
	return in.p.verbatim(n.leaf, rep) && in.p.keepExact(at, "is not a string")
}

// number is member for a number.
func (in *Inferred) number(m *inferredField, rep int16) (column *node, ok bool) {
	p, at := in.p, in.p.At
	var d serde.Number
	if !p.Number(&d) {
		return nil, false
	}
	for i := range m.columns {
		c := &m.columns[i]
		if c.narrow != nil {
			if _, ok := d.ExactLong(); !ok {
				continue
			}
			p.At = at
			return c.node, p.narrower(c.node, rep)
		}
		switch c.kind {
		case Long:
			if v, ok := d.ExactLong(); ok {
				return c.node, p.addNumber(c.leaf, rep, v)
			}
		case Double:
			return c.node, p.double(c.node, rep, &d)
		case Decimal:
			if kindsOfNumber(&d).has(c.inner) {
				return c.node, p.decimal(c.node, rep, &d)
			}
		}
	}
	p.At = at
	return nil, true
}

// value reads the value at the cursor into n. o is the struct or map that n is or has, or nil.
func (in *Inferred) value(n *node, o *inferredStruct, rep int16) bool {
	switch c := in.p.Peek(); {
	case o != nil && c == '{' && n.kind == Struct:
		return in.object(o, rep)
	case o != nil && c == '{' && n.kind == Map:
		return in.mapping(o, rep)
	case o != nil && c == '[' && n.kind == List:
		return in.array(n, o, rep)
	}
	return in.p.value(n, rep)
}

// mapping reads the object at the cursor into a map. An entry that cannot bring a column stays out
// of it, because its row must be the same before the table has the map.
func (in *Inferred) mapping(o *inferredStruct, rep int16) bool {
	p := in.p
	return p.mapping(o.node, rep, func(name string) (skipped, ok bool) {
		at := p.At
		if p.skipEmpty() {
			return true, true
		}
		if !p.Skip(0) {
			return false, false
		}
		if p.At = at; !in.wantMember(&o.wanted, name, o.depth, false) {
			return true, p.keep(overflowPart{at: at})
		}
		p.At = at
		return false, true
	})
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

// without skips the value of a member that has no column, and keeps it for ColumnOverflow.
func (in *Inferred) without(o *inferredStruct, name []byte) bool {
	p := in.p
	if o.closed {
		return p.Fail("is not in the schema, and additionalProperties is false") || p.Under(string(name))
	}
	in.name = append(in.name[:0], name...) // the next string that is read may overwrite name
	if o.open && len(name) <= inferredNameMax && p.skipEmpty() {
		return true
	}
	part := overflowPart{at: p.At, in: o, name: string(in.name)}
	return (p.Skip(0) || p.Under(part.name)) && p.keep(part)
}
