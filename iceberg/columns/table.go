package columns

import (
	"fmt"
	"slices"

	ice "github.com/apache/iceberg-go"
)

// Names of the columns every table of ours begins with, of the value in mode
// key_value and in dead letters, of a dead letter's reason, and of what has no column in mode auto.
const (
	ColumnPartition = "kafka_partition"
	ColumnOffset    = "kafka_offset"
	ColumnTimestamp = "kafka_timestamp"
	ColumnKey       = "kafka_key"
	ColumnHeaders   = "kafka_headers"
	ColumnValue     = "kafka_value"
	ColumnReason    = "reason"
	ColumnOverflow  = "kafka_overflow"
	// ColumnKeyFields is a struct with the fields of keys. A table gets it with the first such field.
	ColumnKeyFields = "kafka_key_fields"
)

func metadataNames() []string {
	return []string{ColumnPartition, ColumnOffset, ColumnTimestamp, ColumnKey, ColumnHeaders}
}

// isOwn reports whether a topic's table has a column of that name that is not of its values.
func isOwn(name string) bool {
	return name == ColumnValue || name == ColumnOverflow || name == ColumnKeyFields || slices.Contains(metadataNames(), name)
}

func counter(from int) func() int {
	n := from - 1
	return func() int { n++; return n }
}

func metadataFields(next func() int) []ice.NestedField {
	headers := func() ice.Type {
		return &ice.ListType{ElementID: next(), ElementRequired: true, Element: &ice.StructType{FieldList: []ice.NestedField{
			{ID: next(), Name: "key", Type: ice.PrimitiveTypes.String}, // never null, but Databricks refuses required fields here
			{ID: next(), Name: "value", Type: ice.PrimitiveTypes.Binary},
		}}}
	}
	return []ice.NestedField{
		{ID: next(), Name: ColumnPartition, Type: ice.PrimitiveTypes.Int32, Required: true},
		{ID: next(), Name: ColumnOffset, Type: ice.PrimitiveTypes.Int64, Required: true},
		{ID: next(), Name: ColumnTimestamp, Type: ice.PrimitiveTypes.TimestampTz},
		{ID: next(), Name: ColumnKey, Type: ice.PrimitiveTypes.Binary},
		{ID: next(), Name: ColumnHeaders, Type: headers()},
	}
}

// DeadLetterSchema is the table of records that did not fit.
func DeadLetterSchema() *ice.Schema {
	next := counter(1)
	fields := append(metadataFields(next),
		ice.NestedField{ID: next(), Name: ColumnValue, Type: ice.PrimitiveTypes.Binary},
		ice.NestedField{ID: next(), Name: ColumnReason, Type: ice.PrimitiveTypes.String, Required: true})
	return ice.NewSchema(0, fields...)
}

// OfDeadLetters tells a table of dead letters, by all schemas it had, from a topic's own.
// That may have a column of the same name, but never one that each row must have, as dead
// letters have until somebody changes it.
func OfDeadLetters(schemas []*ice.Schema) bool {
	return slices.ContainsFunc(schemas, func(sc *ice.Schema) bool {
		f, ok := sc.FindFieldByName(ColumnReason)
		return ok && f.Required
	})
}

// TableSchema is the schema of a new table for values of type t (a Struct).
func TableSchema(t *Type) *ice.Schema {
	next := counter(1)
	fields := metadataFields(next)
	if t.Own {
		for _, f := range t.Fields { // which have exactly these names
			fields = append(fields, ice.NestedField{ID: next(), Name: f.Name, Type: primitive(f.Type)})
		}
		return ice.NewSchema(0, fields...)
	}
	if t.Overflow {
		fields = append(fields, ice.NestedField{ID: next(), Name: ColumnOverflow, Type: ice.PrimitiveTypes.String})
	}
	e := evolution{next: next, names: namesOf(fields, nil)}
	return ice.NewSchema(0, append(fields, e.newFields(t.Fields, fieldPath{})...)...)
}

// metadata are the columns that every table of ours begins with. All but the first two are
// added again when somebody dropped them.
func metadata() []Field {
	header := &Type{Kind: Struct, Fields: []Field{{Name: "key", Required: true, Type: &Type{Kind: String}}, {Name: "value", Type: &Type{Kind: Binary}}}}
	return []Field{{Name: ColumnPartition, Required: true, Type: &Type{Kind: Int}}, {Name: ColumnOffset, Required: true, Type: &Type{Kind: Long}},
		{Name: ColumnTimestamp, Type: &Type{Kind: Timestamp}}, {Name: ColumnKey, Type: &Type{Kind: Binary}},
		{Name: ColumnHeaders, Type: &Type{Kind: List, Elem: header}}}
}

// KeyValue is what a row of mode key_value has in addition to the columns of every table.
func KeyValue() *Type {
	return &Type{Kind: Struct, Own: true, Fields: []Field{{Name: ColumnValue, Type: &Type{Kind: Binary}}}}
}

// DeadLetterValue is what a dead letter has in addition to the columns of every table.
func DeadLetterValue() *Type {
	reason := Field{Name: ColumnReason, Required: true, Type: &Type{Kind: String}}
	return &Type{Kind: Struct, Own: true, Fields: []Field{{Name: ColumnValue, Type: &Type{Kind: Binary}}, reason}}
}

// Evolve returns the schema that a table of schema current needs for values of type t, with new
// columns (and new fields of structs) at the end under ids above lastColumnID. changed is false
// when current has them all. partitions are the names of the fields of all partition specs that the
// table has or had.
//
// Columns that t lacks stay and are null from now on, which they then may be. A column becomes
// wider where Iceberg lets it (int to long, float to double, decimals to more digits). A field of
// any other type, or with a name that the table cannot have, gets a column of another name (see
// names.go): no schema of values is refused for its names or types. If that column is wider than
// the field's first one, a Retyping joins them.
func Evolve(current *ice.Schema, lastColumnID int, t *Type, partitions []string) (evolved *ice.Schema, changed bool, err error) {
	if err := CheckOffsets(current); err != nil {
		return current, false, err
	}
	e := evolution{next: counter(lastColumnID + 1), names: namesOf(current.Fields(), partitions), ofKeys: t.OfKeys}
	own, values := metadata(), t.Fields
	if t.Own {
		own, values = append(own, t.Fields...), nil
	}
	if t.OfKeys && len(t.Fields) > 0 {
		own, values = append(own, Field{Name: ColumnKeyFields, Type: t}), nil
	}
	if t.Overflow {
		own = append(own, Field{Name: ColumnOverflow, Type: &Type{Kind: String}})
	}
	fields, err := e.own(slices.Clone(current.Fields()), own)
	if err != nil {
		return current, false, err
	}
	fields = e.fields(fields, values, fieldPath{}, own)
	if !e.changed {
		return current, false, nil
	}
	// Keys must leave room for values. Plain JSON stays below this, also with columns that are retyped.
	if i := slices.IndexFunc(fields, func(f ice.NestedField) bool { return f.Name == ColumnKeyFields }); t.OfKeys && i >= 0 &&
		leaves(fields[i].Type) > 2*keyColumnsMax {
		return current, false, fmt.Errorf("keys would have more than %d columns", 2*keyColumnsMax)
	}
	evolved = ice.NewSchemaWithIdentifiers(current.ID+1, identifiers(current, fields), fields...)
	if n := leaves(&ice.StructType{FieldList: fields}); n > columnsMax+len(metadata())+1 {
		return current, false, fmt.Errorf("the table would have more than %d columns, those inside others counted: give such values a topic of their own",
			columnsMax)
	}
	if err := checkWeight(current, evolved); err != nil {
		return current, false, err
	}
	return evolved, true, nil
}

// CheckOffsets returns an error unless a schema has the columns for partition and offset.
func CheckOffsets(current *ice.Schema) error {
	for i, name := range []string{ColumnPartition, ColumnOffset} {
		// Rows without them would say nothing of how far the table is.
		kind := []Kind{Int, Long}[i]
		f, ok := current.FindFieldByName(name)
		if k, _ := KindOf(f.Type); !ok || k != kind {
			return fmt.Errorf("somebody dropped, renamed or changed its column %s %s, which it cannot do without: "+
				"rename the column back, or run 'tidewater table rebuild'", name, kind)
		}
	}
	return nil
}

// leaves counts the columns of type t that have values themselves.
func leaves(t ice.Type) (n int) {
	switch t := t.(type) {
	case *ice.StructType:
		for _, f := range t.FieldList {
			n += leaves(f.Type)
		}
		return n
	case *ice.ListType:
		return leaves(t.Element)
	case *ice.MapType:
		return 1 + leaves(t.ValueType)
	}
	return 1
}

// evolution brings the schema of a table up to values.
type evolution struct {
	next    func() int // ids of new columns
	names   *columnNames
	changed bool
	ofKeys  bool
}

// goesToText reports whether a field of plain JSON needs no column, because one of text takes its
// values. The same round, or another worker, may have brought that column.
func (e *evolution) goesToText(f *Field, structParts ...[]ice.NestedField) bool {
	if !f.Inferred || e.ofKeys {
		return false
	}
	var text textFallback
	for _, columns := range structParts {
		for i := range columns {
			if c := &columns[i]; c.Type != nil && sourceOf(c) == f.Name && Writable(c.Type) {
				text.add(c)
			}
		}
	}
	return text.kinds.has(f.Type.Kind)
}

// own brings up the columns that are not of values. Nothing else may have their names.
func (e *evolution) own(have []ice.NestedField, want []Field) ([]ice.NestedField, error) {
	for _, w := range want {
		i := slices.IndexFunc(have, func(f ice.NestedField) bool { return f.Name == w.Name })
		if i < 0 {
			e.names.add(fieldPath{}.field(w.Name))
			have = append(have, ice.NestedField{ID: e.next(), Name: w.Name, Type: e.newType(w.Type, fieldPath{}.field(w.Name))})
			e.changed = true
			continue
		}
		if !holds(have[i].Type, w.Type) {
			return nil, fmt.Errorf("somebody changed its column %s from %s to %s: rename that column, and the table gets a new one",
				w.Name, w.Type, have[i].Type)
		}
		have[i].Type = e.evolve(have[i].Type, w.Type, fieldPath{}.field(w.Name))
	}
	return have, nil
}

// fields brings the fields of a struct up to those of values. own are further ones that it must
// keep as they are.
func (e *evolution) fields(have []ice.NestedField, want []Field, at fieldPath, own []Field) []ice.NestedField {
	columns := have
	if at == (fieldPath{}) {
		columns = valueColumns(have)
	}
	out := slices.Clone(have)
	kept := map[string]bool{} // columns that may stay required
	for _, f := range own {
		kept[f.Name] = f.Required
	}
	for i := range want {
		c := columnOf(columns, &want[i], want)
		if c < 0 {
			if !e.goesToText(&want[i], columns, out[len(have):]) {
				out = append(out, markWider(e.newField(&want[i], at), &want[i], columns))
			}
			continue
		}
		// The values of a schema need the column as it is, so no other one may replace it any more.
		if have[c].Doc == wholeComment && !want[i].Inferred {
			out[c].Doc, e.changed = "", true
		}
		// A tombstone is null in each column of values, whatever their schema requires.
		kept[have[c].Name] = want[i].Required && !want[i].Nullable && at != fieldPath{}
		out[c].Type = e.evolve(have[c].Type, want[i].Type, at.field(have[c].Name))
	}
	for i, f := range have {
		if f.Required && !kept[f.Name] {
			out[i].Required, e.changed = false, true
		}
	}
	return out
}

// markWider makes the retyping of a field's new column due, if the field has narrower ones.
func markWider(c ice.NestedField, f *Field, have []ice.NestedField) ice.NestedField {
	if f.Inferred && !f.Type.innermost().Kind.isTime() {
		return c // newField marks the doubles of plain JSON
	}
	p, note := partsOf(&c), c.Doc
	for i := range have {
		if old := &have[i]; sourceOf(old) == f.Name && isNarrower(old.Type, f.Type) {
			p.inner = withRoomFor(partsOf(old).inner, p.inner)
			c.Type, c.Doc = p.typeLike(c.Type), withClause(note, widerClause)
		}
	}
	return c
}

// evolve brings a type up to values of type want, which it holds.
func (e *evolution) evolve(have ice.Type, want *Type, at fieldPath) ice.Type {
	switch h := have.(type) {
	case *ice.StructType:
		return &ice.StructType{FieldList: e.fields(h.FieldList, want.Fields, at.below(), nil)}
	case *ice.ListType:
		elem := e.evolve(h.Element, want.Elem, at.part("element", want.Elem.Kind == Struct))
		return &ice.ListType{ElementID: h.ElementID, Element: elem, ElementRequired: e.stays(h.ElementRequired, want)}
	case *ice.MapType:
		value := e.evolve(h.ValueType, want.Elem, at.part("value", want.Elem.Kind == Struct))
		return &ice.MapType{KeyID: h.KeyID, KeyType: h.KeyType, ValueID: h.ValueID, ValueType: value, ValueRequired: e.stays(h.ValueRequired, want)}
	}
	now, inPlace := widened(have, want)
	if !inPlace {
		now = withRoomFor(primitive(want), have)
	}
	e.changed = e.changed || !now.Equals(have)
	return now
}

// stays reports whether the elements of a list or the values of a map stay required.
func (e *evolution) stays(required bool, want *Type) bool {
	e.changed = e.changed || required && want.ElemNullable
	return required && !want.ElemNullable
}

func (e *evolution) newFields(want []Field, at fieldPath) []ice.NestedField {
	fields := make([]ice.NestedField, 0, len(want))
	for i := range want {
		if !e.goesToText(&want[i], fields) {
			fields = append(fields, e.newField(&want[i], at))
		}
	}
	return fields
}

func (e *evolution) newField(f *Field, at fieldPath) ice.NestedField {
	e.changed = true
	name, comment := e.names.choose(f, at)
	switch kind := f.Type.innermost().Kind; {
	case f.Type.innermost().isDigits():
		comment = withClause(comment, digitsClause)
	case kind == Timestamp && f.Type.innermost().Format == Zoned:
		comment = withClause(comment, zonedClause)
	case f.Inferred && kind == Long && comment == "":
		comment = wholeComment
	case f.Inferred && kind == Double && comment != "":
		comment += dueComment
	}
	return ice.NestedField{ID: e.next(), Name: name, Type: e.newType(f.Type, at.field(name)), Doc: comment}
}

// newType makes the Iceberg type of t. Parts are optional, as columns are.
func (e *evolution) newType(t *Type, at fieldPath) ice.Type {
	part := func(name string) (int, ice.Type) {
		e.names.add(fieldPath{at.full + "." + name, at.short + "." + name})
		id := e.next()
		return id, e.newType(t.Elem, at.part(name, t.Elem.Kind == Struct))
	}
	switch t.Kind {
	case Struct:
		return &ice.StructType{FieldList: e.newFields(t.Fields, at.below())}
	case List:
		id, elem := part("element")
		return &ice.ListType{ElementID: id, Element: elem}
	case Map:
		e.names.add(fieldPath{at.full + ".key", at.short + ".key"})
		key := e.next()
		id, value := part("value")
		return &ice.MapType{KeyID: key, KeyType: ice.PrimitiveTypes.String, ValueID: id, ValueType: value}
	}
	return primitive(t)
}
