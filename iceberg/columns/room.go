package columns

import (
	"cmp"
	"math"
	"slices"

	ice "github.com/apache/iceberg-go"
)

// Wide events have more fields than a table can have columns. A table never drops a column, so it
// keeps room for later fields near the top. A field's level is the number of structs around it.
//
//	├───────── any level: 600 ─────────┼── levels 0 and 1: 400 ──┼─ level 0: 200 ─┤
//
// A struct is open while the table has room at the level of its fields. Room only shrinks, so a
// closed struct never opens again.

// Limits of the columns that values can add to a table. Structs, lists, maps and their parts count.
const (
	inferredMax = 1200
	// nestedMax limits those from level 1 on, and deepMax those from level 2 on.
	nestedMax, deepMax = 1000, 600
	// keyColumnsMax limits those that keys can bring.
	keyColumnsMax = 50
	// nestedFieldsMax limits the fields of one nested struct.
	nestedFieldsMax = 200
)

// columnRoom has the number of columns that a table may still get from each level on.
type columnRoom [3]int

// room returns what the builder's table has left.
func (b *Builder) room() columnRoom {
	r := columnRoom{inferredMax, nestedMax, deepMax}
	if b.ofKeys {
		r[0] = keyColumnsMax
	}
	r.subtractParts(b.values, -1)
	return r
}

// subtractParts subtracts all that is below n, which is at that level.
func (r *columnRoom) subtractParts(n *node, level int) {
	if n.key != nil {
		r.subtract(level, 1)
	}
	if n.elem != nil {
		r.subtract(level, 1)
		r.subtractParts(n.elem, level)
	}
	for _, f := range n.fields {
		r.subtract(level+1, 1)
		r.subtractParts(f, level+1)
	}
}

func (r *columnRoom) subtract(level, columns int) {
	for i := range min(level+1, len(r)) {
		r[i] -= columns
	}
}

// allows reports whether a struct that has so many fields at that level may get another one.
func (r *columnRoom) allows(level, fields int) bool {
	return slices.Min(r[:min(level+1, len(r))]) > 0 && (level == 0 || fields < nestedFieldsMax)
}

// Full reports whether a table with this schema has no room for fields of plain JSON at some level.
func Full(sc *ice.Schema) bool {
	b, err := NewBuilder(sc, &Type{Kind: Struct})
	if err != nil {
		return false
	}
	r := b.room()
	return slices.Min(r[:]) <= 0
}

// proposal is a column that values want, or a struct of the table that may lead to one.
type proposal struct {
	field        Field // with the type inside its lists, and without the fields of a Struct
	lists, level int
	parent       *proposal
	parts        []*proposal
	// present means that the table has the column or gets it. fields counts such columns in a Struct.
	present bool
	fields  int
	// priority is the number of records that have the field. It halves with each level.
	priority float64
}

// Wanted returns a Struct with the columns that the values so far need, and for which the table has
// room. It also has the structs and lists of the table that lead to them. It returns nil if there
// are none.
func (in *Inferred) Wanted() *Type {
	root := &proposal{field: Field{Type: &Type{Kind: Struct, OfKeys: in.b.ofKeys}}, level: -1}
	leaves := root.addExisting(nil, in.root)
	slices.SortStableFunc(leaves, func(a, b *proposal) int { return cmp.Compare(b.priority, a.priority) })
	room := in.room
	for _, leaf := range leaves {
		leaf.admit(&room)
	}
	return root.admittedType()
}

// addExisting makes p the proposal for a struct of the table. It appends the wanted columns below
// it that are no structs.
func (p *proposal) addExisting(leaves []*proposal, o *inferredStruct) []*proposal {
	p.present, p.fields = true, len(o.fields)
	for _, m := range o.members {
		for _, c := range m.columns {
			if c.object != nil {
				leaves = p.addPart(Field{Name: m.name, Type: &Type{Kind: Struct}, Inferred: !m.fixed}, c.lists).addExisting(leaves, c.object)
			}
		}
	}
	return p.addWanted(leaves, &o.wanted, o.byName)
}

// addWanted adds the new fields of a struct. existing are those that have columns already.
func (p *proposal) addWanted(leaves []*proposal, w *wantedStruct, existing map[string]*inferredField) []*proposal {
	for _, f := range w.fields {
		if first := w.byName[f.name][0]; f != first && existing[f.name] == nil && first.kind() == String && w.innerType(first).Kind.isTime() {
			continue // a time has only one column
		}
		part := p.addPart(Field{Name: f.name, Type: w.innerType(f), Inferred: true}, f.lists)
		switch {
		case f.retypes:
			part.present = true
		case part.field.Type.Kind == Struct:
			leaves = part.addWanted(leaves, &f.parts, nil)
		default:
			part.priority, leaves = math.Ldexp(float64(f.records), -part.level), append(leaves, part)
		}
	}
	return leaves
}

func (p *proposal) addPart(f Field, lists int) *proposal {
	part := &proposal{field: f, lists: lists, level: p.level + 1, parent: p}
	p.parts = append(p.parts, part)
	return part
}

// admit gives the table a column and the structs around it, if there is room.
func (p *proposal) admit(room *columnRoom) {
	// Only the outermost new column needs room. So a member of an open struct always gets a column,
	// and a member that is left out is in a closed struct afterwards.
	outer := p
	for !outer.parent.present {
		outer = outer.parent
	}
	if !room.allows(outer.level, outer.parent.fields) {
		return
	}
	if p.field.Type.Kind == Map {
		room.subtract(p.level, 2) // its key and value
	}
	for ; !p.present; p = p.parent {
		p.present = true
		p.parent.fields++
		room.subtract(p.level, 1+p.lists)
	}
}

// admittedType returns the type of p with the new columns in it, or nil if there are none.
func (p *proposal) admittedType() *Type {
	if !p.present {
		return nil
	}
	t := p.field.Type
	for _, part := range p.parts {
		if inner := part.admittedType(); inner != nil {
			t.Fields = append(t.Fields, Field{Name: part.field.Name, Type: inner, Inferred: part.field.Inferred})
		}
	}
	if t.Kind == Struct && len(t.Fields) == 0 {
		return nil
	}
	for range p.lists {
		t = &Type{Kind: List, Elem: t, ElemNullable: true}
	}
	return t
}
