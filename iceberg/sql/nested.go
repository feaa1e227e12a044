package sql

import (
	"errors"

	"github.com/apache/arrow-go/v18/parquet"
	pqschema "github.com/apache/arrow-go/v18/parquet/schema"
	ice "github.com/apache/iceberg-go"
)

// Parquet stores a nested value as entries of its leaves. The definition level of an entry counts
// the optional and repeated fields on its path that are present. The repetition level says in which
// list on its path it begins a new item, with 0 for a new row. For an optional list of optional
// numbers:
//
//	rows          [1, null]   []   null
//	definition     3    2     1     0
//	repetition     0    1     0     0
//
// A NULL and an empty list have one entry in each leaf below them.

var errOtherType = errors.New("the file has another type for it")

// storedField is a field of a Parquet file.
type storedField struct {
	// present is the definition level from which it is not NULL. repeat counts the lists and maps
	// around it.
	present, repeat int16
	firstLeaf       int
	isLeaf          bool
}

// indexFields returns the fields of a file by their ids.
func indexFields(sc *pqschema.Schema) map[int]storedField {
	fields, leaves := map[int]storedField{}, 0
	var walk func(group *pqschema.GroupNode, outer storedField)
	walk = func(group *pqschema.GroupNode, outer storedField) {
		for i := range group.NumFields() {
			node := group.Field(i)
			f := storedField{present: outer.present, repeat: outer.repeat, firstLeaf: leaves}
			if node.RepetitionType() != parquet.Repetitions.Required {
				f.present++
			}
			if node.RepetitionType() == parquet.Repetitions.Repeated {
				f.repeat++
			}
			if inner, ok := node.(*pqschema.GroupNode); ok {
				walk(inner, f)
			} else {
				f.isLeaf, leaves = true, leaves+1
			}
			if leaves > f.firstLeaf {
				fields[int(node.FieldID())] = f
			}
		}
	}
	walk(sc.Root(), storedField{})
	return fields
}

// layout says where a file has the parts of a struct, a list or a map.
type layout struct {
	root   *shape
	leaves []leaf
}

type leaf struct {
	valueType
	column int // in the file
}

// shape is a value at any depth of a layout.
type shape struct {
	storedField
	t ice.Type
	// parts has the fields of a struct, the item of a list, or the key and the value of a map. A part
	// is nil if the file is older than its field.
	parts []*shape
	// from and to are the shape's leaves in the layout, to exclusive. There is at least one.
	from, to int
	// hollow is set if the file has none of the parts. Its one leaf only shows which values are NULL.
	hollow bool
}

// add adds the leaves of a value of type t.
func (l *layout) add(t ice.Type, stored storedField, fields map[int]storedField) (*shape, error) {
	s := &shape{storedField: stored, t: t, from: len(l.leaves)}
	nested, isNested := t.(ice.NestedType)
	if isNested == stored.isLeaf {
		return nil, errOtherType
	}
	if !isNested {
		primitive := typeOf(t)
		if primitive.whole != nil {
			return nil, refuse("The console does not read values of the type %s. Use 'tidewater sql'.", t.Type())
		}
		l.leaves, s.to = append(l.leaves, leaf{primitive, stored.firstLeaf}), s.from+1
		return s, nil
	}
	_, isStruct := t.(*ice.StructType)
	for _, f := range nested.Fields() {
		var part *shape
		var err error
		switch inner, ok := fields[f.ID]; {
		case ok && isStruct == (inner.repeat == stored.repeat):
			part, err = l.add(f.Type, inner, fields)
		case ok || !isStruct:
			err = errOtherType
		case f.InitialDefault != nil:
			err = refuseDefault(f.Name)
		}
		if err != nil {
			return nil, err
		}
		s.parts = append(s.parts, part)
	}
	if s.hollow = len(l.leaves) == s.from; s.hollow {
		l.leaves = append(l.leaves, leaf{column: stored.firstLeaf})
	}
	s.to = len(l.leaves)
	return s, nil
}

// open returns a function that reads the next row's value as JSON. It cuts a text that is longer
// than bytesMax, a little after that.
func (l *layout) open(cs *chunks, bytesMax int) (func(*value) error, error) {
	a := &assembler{layout: l, text: jsonText{bytesMax: bytesMax}}
	for _, leaf := range l.leaves {
		c, err := cs.open(leaf.column, leaf.valueType)
		if err != nil {
			return nil, err
		}
		a.cursors = append(a.cursors, c)
	}
	return func(v *value) error {
		a.text.bytes = a.text.bytes[:0]
		err := a.read(l.root)
		*v = value{}
		if string(a.text.bytes) != "null" {
			*v = bytesValue(a.text.bytes)
		}
		return err
	}, nil
}

// assembler puts the entries of a layout's leaves together.
type assembler struct {
	*layout
	cursors []*cursor
	text    jsonText
	entry   value
}

// read adds the next value of a shape to the text.
func (a *assembler) read(s *shape) error {
	if s == nil {
		a.text.add("null")
		return nil
	}
	if s.isLeaf {
		err := a.cursors[s.from].read(&a.entry)
		if err == nil {
			a.text.value(a.leaves[s.from].valueType, &a.entry)
		}
		return err
	}
	definition, _, err := a.cursors[s.from].peek()
	if err != nil {
		return err
	}
	if definition < s.present {
		a.text.add("null")
		return a.skip(s)
	}
	switch t := s.t.(type) {
	case *ice.StructType:
		return a.readStruct(s, t)
	case *ice.ListType:
		return a.readItems(s, definition == s.present, "[", "]")
	}
	return a.readItems(s, definition == s.present, "{", "}")
}

func (a *assembler) readStruct(s *shape, t *ice.StructType) error {
	a.text.add("{")
	for i, part := range s.parts {
		a.text.comma(i)
		a.text.quote(t.FieldList[i].Name)
		a.text.add(":")
		if err := a.read(part); err != nil {
			return err
		}
	}
	if a.text.add("}"); s.hollow {
		return a.skip(s)
	}
	return nil
}

// readItems reads a list or a map.
func (a *assembler) readItems(s *shape, empty bool, begin, end string) error {
	a.text.add(begin)
	for n := 0; !empty && !a.text.full(); n++ {
		a.text.comma(n)
		from := len(a.text.bytes)
		err := a.read(s.parts[0])
		if err == nil && len(s.parts) == 2 {
			a.text.key(from)
			err = a.read(s.parts[1])
		}
		if err != nil {
			return err
		}
		if _, repetition, err := a.cursors[s.from].peek(); err != nil || repetition <= s.repeat {
			a.text.add(end)
			return err
		}
	}
	a.text.add(end)
	return a.skip(s)
}

// skip passes a value of a shape, or the remaining items of a list or map: in each leaf, the next
// entry and all that continue a list or map inside the value.
func (a *assembler) skip(s *shape) error {
	for _, c := range a.cursors[s.from:s.to] {
		for repetition := s.repeat + 1; repetition > s.repeat; {
			err := c.read(&a.entry)
			if err == nil {
				_, repetition, err = c.peek()
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}
