package columns

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	ice "github.com/apache/iceberg-go"

	"tidewater/schema/serde"
)

// A field may get a type to which Iceberg cannot widen its column (widening.go). In plain JSON, it
// may be 10 first and 10.5 later. The field then gets a second column. That column gets the first
// one's name and values, in files that are written again:
//
//	before   price long, id 7    price__double double, id 12
//	after    price double, id 12
//
// The state is in the clauses of notes (notes.go). They say that a retyping is due, that the table
// keeps both columns, or which columns were replaced. Their ids are needed if the table goes back
// to the old files.
const (
	// These are for plain JSON. wholeComment says that no schema needs a long column.
	wholeComment    = "whole numbers so far; the first fraction makes it a column of doubles"
	dueComment      = ", where it is not a whole number"
	replacedComment = "has replaced a column of whole numbers, with the field id "

	// These are for schemas. A type follows widenedClause, and then the ids, if the table had any.
	widerClause   = "has a wider type"
	widenedClause = "widened from "
	idsPrefix     = " with the field id "
	digitsClause  = "the digits of a number"
	zonedClause   = "a timestamp with a time zone in its source"

	// After keptClause, rebuildClause says that a rebuild makes one column of the two.
	keptClause    = "the table keeps both columns"
	rebuildClause = "a rebuild joins them"
)

// RetypedColumn is a column, and the wider one that replaces it.
type RetypedColumn struct {
	// Name is the full name of the first column, and Second that of the other.
	Name, Second string
	// OldID and NewID are the field ids of their values. In a list, that is the element's.
	OldID, NewID int
	// Due is false if the schema has only the wider column already.
	Due bool
	// Inferred means that plain JSON has brought the wider column, and Declared that a schema needs the
	// first one nevertheless.
	Inferred, Declared bool
}

// Retyping says how the rows of a table change when wider columns replace others.
type Retyping struct {
	Pairs []RetypedColumn
	// Source has both columns of each pair, and Target only the wider ones.
	Source, Target *ice.Schema
	// older has the field ids of the replaced columns, by that of the column in Target.
	older map[int][]int
	// taken has the ids of all parts of those columns.
	taken map[int]bool
	bytes int // see pairsBytesMax
}

// pairsBytesMax limits the earlier retypings that a plan repeats. Each pair counts as pairBytes and
// its full name. Only forged notes name more, which an engine can write in an external catalog.
const pairBytes, pairsBytesMax = 256, 4 * (columnsMax*256 + fullNamesBytesMax)

// PlanRetyping returns the pairs of a table's schema, or nil if it has none.
func PlanRetyping(current *ice.Schema) *Retyping {
	t := &Retyping{older: map[int][]int{}, taken: map[int]bool{}}
	source := mapStructs(current.Fields(), "", func(fields []ice.NestedField, at string) []ice.NestedField {
		return t.addPairs(fields, at, current)
	})
	if len(t.Pairs) == 0 {
		return nil
	}
	t.Source = ice.NewSchema(current.ID, source...)
	t.Target = ice.NewSchemaWithIdentifiers(current.ID, current.IdentifierFieldIDs, mapStructs(current.Fields(), "", t.retype)...)
	return t
}

// mapStructs returns a copy of fields in which change has replaced the fields of each struct. at is
// the prefix of their full names.
func mapStructs(fields []ice.NestedField, at string, change func([]ice.NestedField, string) []ice.NestedField) []ice.NestedField {
	fields = slices.Clone(fields)
	for i := range fields {
		p := partsOf(&fields[i])
		if s, ok := p.inner.(*ice.StructType); ok {
			p.inner = &ice.StructType{FieldList: mapStructs(s.FieldList, at+fields[i].Name+".", change)}
			fields[i].Type = p.typeLike(fields[i].Type)
		}
	}
	return change(fields, at)
}

// columnParts has the field ids of a column and of the parts of its lists and maps, and the type
// inside those.
type columnParts struct {
	ids   []int
	inner ice.Type
}

func partsOf(c *ice.NestedField) columnParts {
	for p := (columnParts{[]int{c.ID}, c.Type}); ; {
		switch t := p.inner.(type) {
		case *ice.ListType:
			p = columnParts{append(p.ids, t.ElementID), t.Element}
		case *ice.MapType:
			p = columnParts{append(p.ids, t.KeyID, t.ValueID), t.ValueType}
		default:
			return p
		}
	}
}

func (p columnParts) innerID() int { return p.ids[len(p.ids)-1] }

// typeLike reverses partsOf, with the lists and maps of a type that has as many ids.
func (p columnParts) typeLike(t ice.Type) ice.Type {
	switch t := t.(type) {
	case *ice.ListType:
		return &ice.ListType{ElementID: p.ids[1], Element: columnParts{p.ids[1:], p.inner}.typeLike(t.Element), ElementRequired: t.ElementRequired}
	case *ice.MapType:
		value := columnParts{p.ids[2:], p.inner}.typeLike(t.ValueType)
		return &ice.MapType{KeyID: p.ids[1], KeyType: t.KeyType, ValueID: p.ids[2], ValueType: value, ValueRequired: t.ValueRequired}
	}
	return p.inner
}

// sameNesting reports whether two types have the same lists and maps around their leaves.
func sameNesting(a, b ice.Type) bool {
	inA, nestedA := a.(ice.NestedType)
	inB, nestedB := b.(ice.NestedType)
	if kind, _ := KindOf(a); !nestedA || !nestedB || kind == Struct || a.Type() != b.Type() {
		return !nestedA && !nestedB
	}
	last := len(inA.Fields()) - 1
	return sameNesting(inA.Fields()[last].Type, inB.Fields()[last].Type)
}

// parseReplaced returns the column that a clause names as replaced. Its type is nil if there is
// none.
func parseReplaced(clause string) (p columnParts) {
	ids, inferred := strings.CutPrefix(clause, replacedComment)
	if inferred {
		p.inner = ice.PrimitiveTypes.Int64
	} else if name, ok := strings.CutPrefix(clause, widenedClause); ok {
		name, ids, _ = strings.Cut(name, idsPrefix)
		p.inner = parseNarrowType(name)
	}
	for word := range strings.FieldsSeq(ids) {
		id, _ := strconv.Atoi(word) // claim refuses 0
		p.ids = append(p.ids, id)
	}
	return p
}

// parseNarrowType returns the type of that name if another one can replace it, and otherwise nil.
func parseNarrowType(name string) ice.Type {
	for _, k := range []Kind{Int, Long, Date} {
		if name == k.String() {
			return primitive(&Type{Kind: k})
		}
	}
	var precision, scale uint8
	if _, err := fmt.Sscanf(name, "decimal(%d, %d)", &precision, &scale); err != nil || precision == 0 || max(precision, scale) > serde.DecimalDigitsMax {
		return nil
	}
	return ice.DecimalTypeOf(int(precision), int(scale))
}

// hasReplaced reports whether a schema has made c replace a column for leaves of type t.
func hasReplaced(c *ice.NestedField, t *Type) bool {
	return slices.ContainsFunc(clausesOf(c), func(clause string) bool {
		if !strings.HasPrefix(clause, widenedClause) {
			return false
		}
		old := parseReplaced(clause).inner
		_, isDecimal := old.(ice.DecimalType)
		return holds(old, t) || isDecimal && converts(primitive(t), old)
	})
}

// replaces reports whether the retyping of a column is due, and includes an earlier column of the
// same field. last is the last clause of its note.
func replaces(wide, old *ice.NestedField, last string) bool {
	switch {
	case isOwn(old.Name) || !sameNesting(old.Type, wide.Type):
		return false
	case last == dueComment:
		return NamedLikeField(old) && partsOf(old).inner.Equals(ice.PrimitiveTypes.Int64)
	default:
		return last == widerClause && converts(partsOf(old).inner, partsOf(wide).inner)
	}
}

// addPairs finds the pairs among the fields of a struct. It returns the fields with the columns
// that were replaced.
func (t *Retyping) addPairs(fields []ice.NestedField, at string, current *ice.Schema) []ice.NestedField {
	sources := make([]string, len(fields))
	for i := range fields {
		sources[i] = sourceOf(&fields[i])
	}
	// The last column of a field comes first, because it may replace several.
	for i, f := range slices.Backward(fields) {
		if f.Doc == "" || t.taken[f.ID] {
			continue
		}
		wide, clauses := partsOf(&f), clausesOf(&f)
		add := func(old columnParts, pair RetypedColumn) {
			pair.Second, pair.OldID, pair.NewID = at+f.Name, old.innerID(), wide.innerID()
			t.bytes += pairBytes + len(pair.Second)
			t.Pairs, t.older[f.ID] = append(t.Pairs, pair), append(t.older[f.ID], old.ids[0])
		}
		if inferred := strings.HasSuffix(f.Doc, dueComment); len(clauses) > 0 && (inferred || strings.HasSuffix(f.Doc, widerClause)) {
			last := clauses[len(clauses)-1]
			for j, old := range fields[:i] {
				if sources[j] == sources[i] && replaces(&f, &old, last) && t.claim(partsOf(&old).ids) {
					add(partsOf(&old), RetypedColumn{Name: at + old.Name, Due: true, Inferred: inferred, Declared: inferred && old.Doc != wholeComment})
					clauses = append(clauses, clausesOf(&old)...)
				}
			}
		}
		// A note may be damaged, so none of its ids may be in use.
		used := func(id int) bool { _, found := current.FindFieldByID(id); return found }
		for _, clause := range clauses {
			if t.bytes >= pairsBytesMax {
				break
			}
			old := parseReplaced(clause)
			if converts(old.inner, wide.inner) && len(old.ids) == len(wide.ids) && !slices.ContainsFunc(old.ids, used) && t.claim(old.ids) {
				add(old, RetypedColumn{Name: at + f.Name})
				fields = append(fields, ice.NestedField{ID: old.ids[0], Name: fmt.Sprintf("%s_%d", ColumnOverflow, old.ids[0]), Type: old.typeLike(f.Type)})
			}
		}
	}
	return fields
}

// claim marks the ids of a replaced column, and reports whether all were valid and free.
func (t *Retyping) claim(ids []int) bool {
	for _, id := range ids {
		if id <= 0 || t.taken[id] {
			return false
		}
		t.taken[id] = true
	}
	return true
}

// retype puts each due column in the place of the first one that it replaces, and drops the others.
func (t *Retyping) retype(fields []ice.NestedField, _ string) []ice.NestedField {
	for _, wide := range slices.Clone(fields) {
		older := t.older[wide.ID]
		isOlder := func(f ice.NestedField) bool { return slices.Contains(older, f.ID) }
		if len(older) == 0 || !slices.ContainsFunc(fields, isOlder) {
			continue
		}
		first := slices.IndexFunc(fields, isOlder)
		note, _ := cutNote(&fields[first])
		if slices.Contains(clausesOf(&wide), digitsClause) {
			note = withClause(note, digitsClause)
		}
		for _, old := range fields {
			if isOlder(old) {
				note = withReplaced(note, &old, strings.HasSuffix(wide.Doc, dueComment))
			}
		}
		wide.Name, wide.Doc = fields[first].Name, note
		fields = slices.Insert(slices.DeleteFunc(fields, func(f ice.NestedField) bool { return f.ID == wide.ID || isOlder(f) }), first, wide)
	}
	return fields
}

// withReplaced adds the clauses for a replaced column to a note.
func withReplaced(note string, old *ice.NestedField, inferred bool) string {
	p := partsOf(old)
	ids := strings.Trim(fmt.Sprint(p.ids), "[]")
	if inferred {
		return withClause(note, replacedComment+ids)
	}
	for _, clause := range clausesOf(old) {
		if strings.HasPrefix(clause, widenedClause) {
			note = withClause(note, clause)
		}
	}
	return withClause(note, widenedClause+p.inner.String()+idsPrefix+ids)
}

// FileSchema returns the columns of Target that replace those of a file. leaves has the field ids
// of the file's leaves as keys.
func (t *Retyping) FileSchema(leaves map[int]int64) *ice.Schema {
	leaves = maps.Clone(leaves)
	for _, p := range t.Pairs {
		if n, had := leaves[p.OldID]; had {
			leaves[p.NewID] = n
		}
	}
	return ice.NewSchema(t.Target.ID, selectColumns(t.Target, func(c *ice.NestedField) bool {
		_, had := leaves[partsOf(c).innerID()]
		return had
	})...)
}

// selectColumns returns some columns without a struct inside, with the structs around them.
func selectColumns(sc *ice.Schema, keep func(*ice.NestedField) bool) []ice.NestedField {
	return mapStructs(sc.Fields(), "", func(fields []ice.NestedField, _ string) []ice.NestedField {
		return slices.DeleteFunc(fields, func(c ice.NestedField) bool {
			if s, ok := partsOf(&c).inner.(*ice.StructType); ok {
				return len(s.FieldList) == 0
			}
			return !keep(&c)
		})
	})
}

// KeepBoth returns a table's schema in which the retyping of these pairs is not due any more. If
// untilRebuild is set, WithWidest joins those that a schema has widened.
func KeepBoth(current *ice.Schema, pairs []RetypedColumn, untilRebuild bool) *ice.Schema {
	fields := current.Fields()
	eachColumn(fields, func(c *ice.NestedField, _ string) {
		id := partsOf(c).innerID()
		if i := slices.IndexFunc(pairs, func(p RetypedColumn) bool { return p.NewID == id }); i >= 0 {
			if c.Doc = withClause(c.Doc, keptClause); untilRebuild && !pairs[i].Inferred {
				c.Doc = withClause(c.Doc, rebuildClause)
			}
		}
	})
	return ice.NewSchemaWithIdentifiers(current.ID, current.IdentifierFieldIDs, fields...)
}

// WidenedColumns returns the columns that a schema has made replace others, with the structs around
// them.
func WidenedColumns(sc *ice.Schema) []ice.NestedField {
	return selectColumns(sc, func(c *ice.NestedField) bool {
		return slices.ContainsFunc(clausesOf(c), func(clause string) bool { return strings.HasPrefix(clause, widenedClause) })
	})
}

// WithWidest adds the columns that schemas have widened in an old table to the schema of its
// rebuild. Otherwise the new table would begin with the narrow types, and meet the same limits.
func WithWidest(fresh, old *ice.Schema) (*ice.Schema, error) {
	fields := old.Fields()
	eachColumn(fields, func(c *ice.NestedField, _ string) {
		c.Doc = strings.TrimSuffix(c.Doc, "; "+withClause(keptClause, rebuildClause))
	})
	old = ice.NewSchema(0, fields...)
	if t := PlanRetyping(old); t != nil {
		old = t.Target
	}
	widest := WidenedColumns(old)
	eachColumn(widest, func(c *ice.NestedField, _ string) {
		note, clauses := cutNote(c)
		for _, clause := range clauses {
			clause, _, _ = strings.Cut(clause, idsPrefix) // the new table has other ids
			note = withClause(note, clause)
		}
		c.Doc, c.Required = note, false
	})
	// The topic's settings decide the columns that they name.
	widest = slices.DeleteFunc(widest, func(c ice.NestedField) bool { _, fixed := fresh.FindFieldByNameCaseInsensitive(c.Name); return fixed })
	if len(widest) == 0 {
		return fresh, nil
	}
	added, err := ice.AssignFreshSchemaIDs(ice.NewSchema(0, widest...), counter(HighestFieldID(fresh)+1))
	if err != nil {
		return nil, fmt.Errorf("copy the widened columns of the old table: %w", err)
	}
	return ice.NewSchema(0, append(fresh.Fields(), added.Fields()...)...), nil
}
