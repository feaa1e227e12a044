package columns

import (
	"slices"

	ice "github.com/apache/iceberg-go"
)

// wantedStruct has the fields that values want to add to a struct, in the order of their first
// appearance.
type wantedStruct struct {
	fields []*wantedField
	byName map[string][]*wantedField
}

// wantedField is a column that the table lacks. Its shape fits all values that it was made for, so
// 10 and 10.5 make one column.
type wantedField struct {
	name string
	jsonShape
	parts wantedStruct // of a Struct
}

// want notes the columns for the members of the current value that have none. It reports whether
// the table can get any of them.
func (in *Inferred) want() (lacks bool) {
	for _, s := range in.rest {
		if in.wantDouble(s) {
			lacks = true
			continue
		}
		if !s.in.open {
			continue
		}
		room := nestedFieldsMax - len(s.in.fields)
		if s.in == in.root {
			room = inferredMax
		}
		in.p.At = s.value
		lacks = in.wantMember(&s.in.wanted, room, s.name, s.in.depth) || lacks
	}
	return lacks
}

// wantDouble notes a double column for a member whose numbers were whole so far. Such a column
// replaces another one (Retyping), so it needs no room.
func (in *Inferred) wantDouble(member memberSpan) bool {
	m := member.in.byName[member.name]
	if m == nil || in.settled {
		return false
	}
	in.p.At = member.value
	s, _ := in.p.shape() // the text was checked
	isWhole := func(c candidateColumn) bool { return c.inner == Long && c.lists == s.lists }
	if s.kinds != 1<<Double || !slices.ContainsFunc(m.columns, isWhole) {
		return false
	}
	if member.in.wanted.find(member.name, s) == nil {
		member.in.wanted.add(&wantedField{name: member.name, jsonShape: s})
		in.changes++
	}
	return true
}

// Full reports whether plain JSON can bring no further columns to a table with this schema.
func Full(sc *ice.Schema) bool {
	b, err := NewBuilder(sc, &Type{Kind: Struct})
	return err == nil && b.values.size() >= inferredMax
}

// wantMember reads the value at the cursor, and notes its column in a struct that has room for that
// many new fields. It reports whether the value needs a column.
//
// The answer does not depend on what other values have asked for. Their columns may never be added,
// for example after a crash, and this value's row must be the same then.
func (in *Inferred) wantMember(into *wantedStruct, room int, name string, depth int) (lacks bool) {
	p := in.p
	s, _ := p.shape() // the text was checked
	if depth += s.lists; s.kinds == 0 || s.kinds == allKinds || depth > inferredDepthMax || len(name) > inferredNameMax {
		p.Skip(0)
		return false
	}
	f := into.find(name, s)
	known := f != nil
	if !known {
		f = &wantedField{name: name, jsonShape: s}
	}
	// A field that does not fit any more is still read for the answer, but takes no room.
	fits, before := known || len(into.fields) < room && in.room > 0, in.room
	if s.kinds.has(Struct) {
		lacks = in.wantObjects(&f.parts, depth+1)
	} else {
		lacks = p.Skip(0)
	}
	switch {
	case known:
		was := f.kind()
		if f.kinds, f.fraction = f.kinds&s.kinds, f.fraction || s.fraction; f.kind() != was {
			in.changes++
		}
	case !fits:
		in.room = before
	case lacks:
		in.room -= 1 + s.lists
		in.changes++
		into.add(f)
	}
	return lacks
}

// wantObjects calls wantMember for the members of the object at the cursor, or of the objects in
// the array there.
func (in *Inferred) wantObjects(into *wantedStruct, depth int) (lacks bool) {
	p := in.p
	open := p.Peek()
	if open == 'n' {
		p.Skip(0)
		return false
	}
	p.Each(func(name []byte, _ int) bool {
		if open == '[' {
			lacks = in.wantObjects(into, depth) || lacks
		} else {
			lacks = in.wantMember(into, nestedFieldsMax, string(name), depth) || lacks
		}
		return true
	})
	return lacks
}

func (w *wantedStruct) find(name string, s jsonShape) *wantedField {
	for _, f := range w.byName[name] {
		if f.lists == s.lists && f.kinds&s.kinds != 0 {
			return f
		}
	}
	return nil
}

func (w *wantedStruct) add(f *wantedField) {
	if w.byName == nil {
		w.byName = map[string][]*wantedField{}
	}
	w.fields, w.byName[f.name] = append(w.fields, f), append(w.byName[f.name], f)
}

// Wanted returns a Struct with the columns that the values so far need and the table lacks, or nil
// if there are none. It also has the structs and lists of the table that lead to them.
func (in *Inferred) Wanted() *Type {
	t := in.root.wantedType()
	if t != nil {
		t.OfKeys = in.b.ofKeys
	}
	return t
}

// Changes returns a number that grows whenever the result of Wanted changes.
func (in *Inferred) Changes() int { return in.changes }

func (o *inferredStruct) wantedType() *Type {
	t := &Type{Kind: Struct}
	for _, m := range o.members {
		for _, c := range m.columns {
			if c.object == nil {
				continue
			}
			if inner := c.object.wantedType(); inner != nil {
				t.Fields = append(t.Fields, Field{Name: m.name, Type: listOf(inner, c.lists), Inferred: !m.fixed})
			}
		}
	}
	if t.Fields = append(t.Fields, o.wanted.typeFields()...); len(t.Fields) == 0 {
		return nil
	}
	return t
}

func (w *wantedStruct) typeFields() (fields []Field) {
	for _, f := range w.fields {
		t := &Type{Kind: f.kind(), Fields: f.parts.typeFields()}
		fields = append(fields, Field{Name: f.name, Type: listOf(t, f.lists), Inferred: true})
	}
	return fields
}

// kind returns the kind of a new column for the innermost parts of values.
func (s jsonShape) kind() Kind {
	// A producer that writes 10.0 will write 10.5 later.
	if s.fraction && s.kinds.has(Double) {
		return Double
	}
	for _, k := range []Kind{Bool, Long, Double, String} {
		if s.kinds.has(k) {
			return k
		}
	}
	return Struct
}

// listOf returns t inside that many lists.
func listOf(t *Type, lists int) *Type {
	for range lists {
		t = &Type{Kind: List, Elem: t, ElemNullable: true}
	}
	return t
}
