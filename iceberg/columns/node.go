package columns

import (
	"fmt"

	ice "github.com/apache/iceberg-go"
)

// node is a part of the table's schema, with the leaves that it fills. In mode json, it also has
// the type of the same name in the JSON Schema.
type node struct {
	name string // of the column
	kind Kind
	id   int
	// def is the definition level of a value that is not null, rep the repetition level of the second
	// and later elements of a list or map.
	def, rep int16
	optional bool
	lo, hi   int // leaves[lo:hi] are below this node
	leaf     *Column

	fields    []*node           // of a Struct
	columns   []ice.NestedField // the table's columns, with which fields of values are matched
	key, elem *node             // of a Map or List

	// From the JSON Schema. absent: it does not have this field, which is then always null. field is
	// the name there.
	absent           bool
	field            string
	format           Format
	encoding         Encoding
	scale            int  // as Type.Scale
	single           bool // the values are floats, though the column may be wider
	required, closed bool
	needsValue       bool // it is a required field that may not be null
	keepsUnknown     bool // unknown fields go to ColumnOverflow
	index            map[string]*node
	// narrow reads the values if their type needs a conversion (widening.go).
	narrow *node
	// seen is the instance of the parent in which the field was last found.
	seen uint64
	// keys are those of the current map, to find repeated ones.
	keys map[string]entrySpan
}

// nodeBuilder builds the nodes and leaves of a table's schema.
type nodeBuilder struct {
	root   *node
	leaves []*Column
}

func newTree(sc *ice.Schema) (*nodeBuilder, error) {
	t := &nodeBuilder{root: &node{kind: Struct}}
	for _, f := range sc.Fields() {
		if !Writable(f.Type) {
			if f.Required {
				return nil, fmt.Errorf("column %s is required and of type %s, which is not written here: make it optional", f.Name, f.Type)
			}
			continue
		}
		t.root.fields = append(t.root.fields, t.node(f.Name, f.ID, f.Type, f.Required, 0, 0, nil))
		t.root.columns = append(t.root.columns, f)
	}
	t.root.hi = len(t.leaves)
	return t, nil
}

// node builds the node of a field. def and rep are the levels of its parent.
func (t *nodeBuilder) node(name string, id int, typ ice.Type, required bool, def, rep int16, path []string) *node {
	k, _ := KindOf(typ)
	n := &node{name: name, kind: k, id: id, optional: !required, lo: len(t.leaves), rep: rep, absent: true}
	if n.optional {
		def++
	}
	n.def = def
	path = append(path[:len(path):len(path)], name)
	switch typ := typ.(type) {
	case *ice.StructType:
		n.columns = typ.FieldList
		for _, f := range typ.FieldList {
			n.fields = append(n.fields, t.node(f.Name, f.ID, f.Type, f.Required, def, rep, path))
		}
	case *ice.ListType:
		n.rep = rep + 1
		n.elem = t.node("element", typ.ElementID, typ.Element, typ.ElementRequired, def+1, n.rep, append(path[:len(path):len(path)], "list"))
	case *ice.MapType:
		n.rep = rep + 1
		path = append(path[:len(path):len(path)], "key_value")
		n.key = t.node("key", typ.KeyID, typ.KeyType, true, def+1, n.rep, path)
		n.elem = t.node("value", typ.ValueID, typ.ValueType, typ.ValueRequired, def+1, n.rep, path)
		n.keys = map[string]entrySpan{}
	default:
		n.leaf = &Column{FieldID: id, Kind: k, Type: typ, Store: StoreOf(typ), Path: path, MaxDef: def, MaxRep: rep}
		t.leaves = append(t.leaves, n.leaf)
	}
	n.hi = len(t.leaves)
	return n
}

// keysKept is the largest number of keys for which the memory is used again. To clear a map with a
// million keys takes milliseconds, for each further value.
const keysKept = 1024

// forget forgets the keys of the last map.
func (n *node) forget() {
	if len(n.keys) > keysKept {
		n.keys = map[string]entrySpan{}
		return
	}
	clear(n.keys)
}

// clone returns nodes for the same leaves, to bind them to another type.
func (n *node) clone() *node {
	c := *n
	c.absent, c.required, c.needsValue, c.closed, c.keepsUnknown, c.index = true, false, false, false, false, nil
	c.fields = make([]*node, len(n.fields))
	for i, f := range n.fields {
		c.fields[i] = f.clone()
	}
	if n.elem != nil {
		c.elem = n.elem.clone()
	}
	if n.keys != nil {
		c.keys = map[string]entrySpan{}
	}
	return &c
}

// bind binds node n to JSON type want.
func (n *node) bind(want *Type, at string) error {
	// A column may be wider than its values.
	if n.needsConversion(want) {
		n.absent, n.encoding, n.narrow = false, asNarrower, n.scratchFor(primitive(want))
		return n.narrow.bind(want, at)
	}
	if wider := n.kind == Long && want.Kind == Int || n.kind == Double && want.Kind == Float; n.kind != want.Kind && !wider {
		return fmt.Errorf("column %s is %s in the table and %s in the JSON Schema", at, n.kind, want.Kind)
	}
	n.absent, n.format, n.encoding, n.scale, n.single = false, want.Format, want.Encoding, want.Scale, want.Kind == Float
	switch n.kind {
	case Struct:
		return n.bindFields(want, at)
	case List, Map:
		if want.ElemNullable && !n.elem.optional {
			return fmt.Errorf("elements of column %s are required in the table and may be null in the JSON Schema", at)
		}
		return n.elem.bind(want.Elem, at+"[]")
	}
	return nil
}

// child returns the column of field f, nil if there is none. fields are all fields of its struct.
func (n *node) child(f *Field, fields []Field) *node {
	if at := columnOf(n.columns, f, fields); at >= 0 {
		return n.fields[at]
	}
	return nil
}

func (n *node) bindFields(want *Type, at string) error {
	n.closed = want.Closed
	n.index = make(map[string]*node, len(want.Fields))
	for i, f := range want.Fields {
		child := n.child(&want.Fields[i], want.Fields)
		path := f.Name
		if at != "" {
			path = at + "." + f.Name
		}
		if child == nil {
			return fmt.Errorf("column %s is in the JSON Schema and not in the table", path)
		}
		child.field = f.Name
		child.required, child.needsValue = f.Required, f.Required && !f.Nullable
		if !child.optional && !child.needsValue {
			return fmt.Errorf("column %s is required in the table and may be null in the JSON Schema", path)
		}
		if err := child.bind(f.Type, path); err != nil {
			return err
		}
		n.index[f.Name] = child
	}
	// CheckNulls covers the table's own level.
	for _, f := range n.fields {
		if f.absent && !f.optional && at != "" {
			return fmt.Errorf("column %s.%s is required in the table and missing in the JSON Schema", at, f.name)
		}
	}
	return nil
}
