package columns

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"

	ice "github.com/apache/iceberg-go"
)

// Which column does a field of values have?
//
// It has the field's name, where the table can have such a column. Where it cannot, the column is
// <field>__<type>, with a number behind it if that name is taken, too:
//
//	field n, a string, while column n is an int     n__string
//	field _deleted, which Iceberg reserves          _deleted__boolean
//	field userId, while there is a column userid    userId__string
//
// The note of such a column names its field. So the choice is made once and then read from the
// table, by every broker and for all later values, whatever columns come and go next to it.

// fieldComment begins the comment of a column that is not named like its field. The quoted name
// follows.
const fieldComment = "the values' field "

// reservedNames are columns that engines add to each table, by Iceberg's specification (reserved
// field ids), by the change logs of its Java library, and by PyArrow. An engine refuses to read a
// table that has a column of the same name.
var reservedNames = []string{"_file", "_pos", "_deleted", "_spec_id", "_partition", "_row_id", "_last_updated_sequence_number",
	"_change_type", "_change_ordinal", "_commit_snapshot_id", "__filename", "__fragment_index", "__batch_index", "__last_in_fragment"}

// fieldNameMax is the largest size of a field's name that can have a column. A table's metadata has
// the names of all columns that it ever had, and libraries store each column's name together with
// those of the enclosing columns.
const fieldNameMax = 255

// fullNamesBytesMax limits the full names, such as a.b.c, of all fields of a schema. A new table
// builds several indexes of them before its metadata count towards any limit.
const fullNamesBytesMax = 512 << 10

// checkNames returns an error if a table cannot have the names of a type's fields.
func checkNames(t *Type) error {
	longest, sum := "", 0
	t.eachPart("", 0, func(name string, fullBytes int) {
		if sum += fullBytes; len(name) > len(longest) {
			longest = name
		}
	})
	if len(longest) > fieldNameMax {
		return fmt.Errorf("the name of field %.40s… has %d bytes, the limit is %d: use a shorter one", longest, len(longest), fieldNameMax)
	}
	if sum > fullNamesBytesMax {
		return fmt.Errorf("the full names of its columns have %d bytes, the limit is %d: use shorter names, or fewer levels of nesting",
			sum, fullNamesBytesMax)
	}
	return nil
}

// sourceOf returns the name of the field for which column c was created. It is the name of c,
// unless its comment names another.
func sourceOf(c *ice.NestedField) string {
	quoted, ok := strings.CutPrefix(c.Doc, fieldComment)
	if !ok {
		return c.Name
	}
	quoted, err := strconv.QuotedPrefix(quoted)
	if err != nil {
		return c.Name
	}
	name, _ := strconv.Unquote(quoted)
	return name
}

// FieldNames returns the field of each of a table's columns for values, and the last column of each
// field. It leaves out nested fields, and columns that Tidewater cannot write.
func FieldNames(table *ice.Schema) (byColumn, byField map[string]string) {
	byColumn, byField = map[string]string{}, map[string]string{}
	for _, c := range table.Fields() {
		if !isOwn(c.Name) && Writable(c.Type) {
			byColumn[c.Name], byField[sourceOf(&c)] = sourceOf(&c), c.Name
		}
	}
	return byColumn, byField
}

// NamedLikeField reports whether column c holds the values' field of the same name.
func NamedLikeField(c *ice.NestedField) bool {
	return sourceOf(c) == c.Name && !looksSecond(c.Name) && !isOwn(c.Name)
}

// secondName returns the name for a field's column if the field's own name is not possible.
func secondName(field string, t *Type) string { return printable(field) + "__" + t.Kind.String() }

// printable replaces the control characters of a name. DuckDB ends a name at NUL, and terminals
// obey others.
func printable(name string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r) {
			return '_'
		}
		return r
	}, name)
}

// valueColumns returns the columns of a table that can belong to fields of values. The names of our
// own columns are empty there, so that no field matches them.
func valueColumns(columns []ice.NestedField) []ice.NestedField {
	columns = slices.Clone(columns)
	for i := range columns {
		if isOwn(columns[i].Name) {
			columns[i] = ice.NestedField{}
		}
	}
	return columns
}

// looksSecond reports whether a field's own name has the form of a second name. Then only the
// comment shows to which field a column belongs.
func looksSecond(name string) bool {
	at := strings.LastIndex(name, "__")
	return at >= 0 && slices.Contains(kindNames[:], name[at+len("__"):])
}

// columnOf returns the index in have of the column for field f, or -1. fields are all fields of the
// same struct, including f.
func columnOf(have []ice.NestedField, f *Field, fields []Field) int {
	at := slices.IndexFunc(have, func(c ice.NestedField) bool {
		return sourceOf(&c) == f.Name && (holds(c.Type, f.Type) || !f.Inferred && takesNarrower(&c, f.Type))
	})
	if at >= 0 || f.Inferred {
		return at
	}
	// Another writer may have replaced the comment of a new table. Then the name is the only hint,
	// unless a field has exactly that name.
	second := secondName(f.Name, f.Type)
	if slices.ContainsFunc(fields, func(other Field) bool { return other.Name == second }) {
		return -1
	}
	return slices.IndexFunc(have, func(c ice.NestedField) bool {
		return c.Name == second && !strings.HasPrefix(c.Doc, fieldComment) && holds(c.Type, f.Type)
	})
}

// ColumnsOf returns the names of the table's columns for fields of values of type t, a Struct.
func ColumnsOf(table *ice.Schema, t *Type) []string {
	columns := valueColumns(table.Fields())
	var names []string
	for i := range t.Fields {
		if c := columnOf(columns, &t.Fields[i], t.Fields); c >= 0 {
			names = append(names, columns[c].Name)
		}
	}
	return names
}

// holds reports whether a column of type have can hold values of type want, made wider if need be.
// Structs always can, because their fields are columns of their own. The answer never changes for a
// column: Iceberg lets a type change only to one that holds the same values and more.
func holds(have ice.Type, want *Type) bool {
	if _, ok := widened(have, want); !ok || !Writable(have) {
		return false
	}
	switch h := have.(type) {
	case *ice.ListType:
		return holds(h.Element, want.Elem)
	case *ice.MapType:
		return holds(h.ValueType, want.Elem)
	}
	return true
}

// fieldPath says where the fields of a struct are. Iceberg has two names for a nested field. The
// full one has "element" and "value" for each enclosing list and map. The short one omits them if
// they are structs.
type fieldPath struct{ full, short string }

func (p fieldPath) field(name string) fieldPath { return fieldPath{p.full + name, p.short + name} }
func (p fieldPath) below() fieldPath            { return fieldPath{p.full + ".", p.short + "."} }

// part returns the place of a list's elements, or of a map's keys or values.
func (p fieldPath) part(name string, isStruct bool) fieldPath {
	if isStruct {
		return fieldPath{p.full + "." + name, p.short}
	}
	return fieldPath{p.full + "." + name, p.short + "." + name}
}

// columnNames has the names of a table's columns and their parts, in lower case, since most SQL
// engines ignore case.
type columnNames struct {
	full, short map[string]string
	reserved    map[string]bool // not possible as a full or a short name; see folded
	// numbers has the highest number that choose has tried as a suffix of each second name.
	numbers map[string]int
}

// namesOf returns the names of all columns. It includes partition fields, whose names must differ
// from those of columns.
func namesOf(columns []ice.NestedField, partitions []string) *columnNames {
	n := &columnNames{full: map[string]string{}, short: map[string]string{}, reserved: map[string]bool{}, numbers: map[string]int{}}
	for _, name := range slices.Concat(reservedNames, metadataNames(), []string{ColumnValue, ColumnOverflow, ColumnKeyFields}, partitions) {
		n.reserved[folded(name)] = true
	}
	n.addFields(columns, fieldPath{})
	return n
}

// folded returns the same string for names that Java's equalsIgnoreCase takes as equal.
func folded(name string) string { return strings.ToLower(strings.ToUpper(name)) }

func (n *columnNames) addFields(fields []ice.NestedField, at fieldPath) {
	for _, f := range fields {
		n.add(at.field(f.Name))
		n.addParts(f.Type, at.field(f.Name))
	}
}

func (n *columnNames) add(at fieldPath) {
	n.full[strings.ToLower(at.full)] = at.full
	n.short[strings.ToLower(at.short)] = at.short
}

func (n *columnNames) addParts(t ice.Type, at fieldPath) {
	part := func(name string, t ice.Type) {
		_, isStruct := t.(*ice.StructType)
		n.add(fieldPath{at.full + "." + name, at.short + "." + name})
		n.addParts(t, at.part(name, isStruct))
	}
	switch t := t.(type) {
	case *ice.StructType:
		n.addFields(t.FieldList, at.below())
	case *ice.ListType:
		part("element", t.Element)
	case *ice.MapType:
		part("key", t.KeyType)
		part("value", t.ValueType)
	}
}

// fits reports whether a new column of type t can have this name. The parts of lists and maps
// cannot choose their names, so theirs must be free, too. The fields of a struct choose their own.
func (n *columnNames) fits(name string, t *Type, at fieldPath) bool {
	at = at.field(name)
	if name == "" || name != printable(name) || !n.free(at) {
		return false
	}
	for ; t.Kind == List || t.Kind == Map; t = t.Elem {
		part := "element"
		if t.Kind == Map {
			if part = "value"; !n.free(at.below().field("key")) {
				return false
			}
		}
		if !n.free(at.below().field(part)) {
			return false
		}
		at = at.part(part, t.Elem.Kind == Struct)
	}
	return true
}

// free reports whether a new column, or a part of one, can have the names of a place.
func (n *columnNames) free(at fieldPath) bool {
	if n.reserved[folded(at.full)] || n.reserved[folded(at.short)] {
		return false
	}
	if _, taken := n.full[strings.ToLower(at.full)]; taken {
		return false
	}
	// A short name gives way to the same full name, and to the same short one. In other letters it does
	// not.
	same := func(all map[string]string, name string) bool {
		other, taken := all[strings.ToLower(name)]
		return !taken || other == name
	}
	return same(n.short, at.full) && same(n.full, at.short) && same(n.short, at.short)
}

// choose returns the name and comment for the column of a field that has none yet.
func (n *columnNames) choose(f *Field, at fieldPath) (name, comment string) {
	second := secondName(f.Name, f.Type)
	name = f.Name
	// Thousands of fields can have the same second name, so each continues with the next number.
	for key := strings.ToLower(at.full + second); !n.fits(name, f.Type, at); {
		n.numbers[key]++
		if name = second; n.numbers[key] > 1 {
			name = second + "_" + strconv.Itoa(n.numbers[key])
		}
	}
	if name != f.Name || looksSecond(name) {
		comment = fieldComment + strconv.Quote(f.Name)
	}
	n.add(at.field(name))
	return name, comment
}
