package columns

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	ice "github.com/apache/iceberg-go"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/types/descriptorpb"

	"tidewater/internal/record"
)

// property is a JSON Schema of an object with one property each for these names and schemas.
func properties(pairs ...string) string {
	var all []string
	for i := 0; i < len(pairs); i += 2 {
		all = append(all, fmt.Sprintf(`%q: %s`, pairs[i], pairs[i+1]))
	}
	return `{"type": "object", "properties": {` + strings.Join(all, ", ") + `}}`
}

const (
	jsonLong   = `{"type": "integer"}`
	jsonDouble = `{"type": "number"}`
	jsonText   = `{"type": "string"}`
)

// valueNames returns the columns and fields of structs that are not metadata, by their full names.
func valueNames(t *testing.T, sc *ice.Schema) []string {
	t.Helper()
	if _, err := ice.IndexByName(sc); err != nil {
		t.Fatal(err) // as catalogs check it
	}
	byID, err := ice.IndexNameByID(sc)
	if err != nil {
		t.Fatal(err)
	}
	lower, out := map[string]string{}, []string{}
	for _, name := range byID {
		if other := lower[strings.ToLower(name)]; other != "" {
			t.Errorf("%s and %s differ only in case", name, other)
		}
		if lower[strings.ToLower(name)] = name; !strings.HasPrefix(name, "kafka_headers") && !isOwn(name) {
			out = append(out, name)
		}
	}
	slices.Sort(out)
	return out
}

// A field whose name or type the table cannot have gets a column of another name. The choice stays
// the same for all later values, in whatever order schemas follow one another, and each value is a
// row.
func TestFieldsGetColumnsThatTheTableCanHave(t *testing.T) {
	object := func(pairs ...string) string { return properties(pairs...) }
	for _, c := range []struct {
		name    string
		schemas []string
		values  []string // of each schema
		want    string
	}{
		{"dotted name next to a struct", []string{properties("a", object("b", jsonLong)), properties("a.b", jsonText)},
			[]string{`{"a": {"b": 1}}`, `{"a.b": "x"}`}, "a a.b a.b__string"},
		{"struct next to a dotted name", []string{properties("a.b", jsonText), properties("a", object("b", jsonLong))},
			[]string{`{"a.b": "x"}`, `{"a": {"b": 1}}`}, "a a.b a.b__long"},
		{"both at once", []string{properties("a.b", jsonText, "a", object("b", jsonLong))}, []string{`{"a": {"b": 1}, "a.b": "x"}`}, "a a.b a.b__long"},
		{"derived name of a list", []string{properties("l", `{"type": "array", "items": {"type": "string"}}`, "l.Element", jsonLong)},
			[]string{`{"l": ["x"], "l.Element": 1}`}, "l l.Element__long l.element"},
		{"partition field", []string{properties("ts", jsonText), properties("TS_day", jsonText)},
			[]string{`{"ts": "x"}`, `{"TS_day": "x"}`}, "TS_day__string ts"},
		{"reserved by Iceberg", []string{properties("_deleted", `{"type": "boolean"}`, "_Pos", jsonLong, "s", object("_file", jsonText))},
			[]string{`{"_deleted": true, "_Pos": 1, "s": {"_file": "x"}}`}, "_Pos__long _deleted__boolean s s._file"},
		{"other letters", []string{properties("userId", jsonLong), properties("userid", jsonLong, "s", object("A", jsonText, "a", jsonText))},
			[]string{`{"userId": 1}`, `{"userid": 1, "s": {"A": "x", "a": "y"}}`}, "s s.A s.a__string userId userid__long"},
		{"metadata column", []string{properties("Kafka_Offset", jsonLong, "kafka_value", jsonText)},
			[]string{`{"Kafka_Offset": 1, "kafka_value": "x"}`}, "Kafka_Offset__long kafka_value__string"},
		{"no name", []string{properties("", jsonText)}, []string{`{"": "x"}`}, "__string"},
		{"another type", []string{properties("n", jsonLong), properties("n", jsonDouble), properties("n", jsonText)},
			[]string{`{"n": 1}`, `{"n": 1.5}`, `{"n": "x"}`}, "n n__double n__string"},
		{"another type inside", []string{properties("s", object("n", jsonLong), "l", `{"type": "array", "items": {"type": "integer"}}`),
			properties("s", object("n", jsonDouble), "l", `{"type": "array", "items": {"type": "number"}}`)},
			[]string{`{"s": {"n": 1}, "l": [1]}`, `{"s": {"n": 1.5}, "l": [1.5]}`}, "l l.element l__list l__list.element s s.n s.n__double"},
		{"named like a second column", []string{properties("n", jsonLong, "n__double", jsonDouble),
			properties("n", jsonDouble), properties("n", jsonDouble, "n__double", jsonDouble)},
			[]string{`{"n": 1, "n__double": 2}`, `{"n": 1}`, `{"n": 1, "n__double": 2}`}, "n n__double n__double_2"},
	} {
		t.Run(c.name, func(t *testing.T) {
			table := TableSchema(&Type{})
			var chosen [][]string
			for round := range 2 {
				for i, text := range c.schemas {
					typ := compile(t, text)
					next, changed, err := Evolve(table, table.HighestFieldID(), typ, []string{"ts_day"})
					if err != nil || changed && round > 0 {
						t.Fatalf("schema %d changes the table again: %v, %v", i, changed, err)
					}
					table = next
					names := ColumnsOf(table, typ)
					if chosen = append(chosen, names); round > 0 && !slices.Equal(names, chosen[i]) {
						t.Errorf("schema %d has columns %v, first %v", i, names, chosen[i])
					}
					b, err := NewBuilder(table, typ)
					if err != nil {
						t.Fatal(err)
					}
					if reason, ok := b.AppendJSON(0, &record.Record{Value: []byte(c.values[i])}); !ok {
						t.Error(reason)
					}
					// Each field of the value has a column of its own: no value is lost.
					if got, want := filled(b), strings.Count(c.values[i], ":")-strings.Count(c.values[i], ": {"); got != want {
						t.Errorf("%s fills %d columns, want %d", c.values[i], got, want)
					}
				}
			}
			if got := strings.Join(valueNames(t, table), " "); got != c.want {
				t.Errorf("columns are %s, want %s", got, c.want)
			}
		})
	}
}

// filled counts the columns with a value, our own not counted.
func filled(b *Builder) (n int) {
	for _, c := range b.Leaves() {
		if !isOwn(c.Path[0]) && c.Values() > 0 {
			n++
		}
	}
	return n
}

// Somebody replaces the comment of a second column: values go on into it.
func TestSecondColumnWithoutItsComment(t *testing.T) {
	table := TableSchema(compile(t, properties("n", jsonLong)))
	table, _, err := Evolve(table, table.HighestFieldID(), compile(t, properties("n", jsonDouble)), nil)
	if err != nil {
		t.Fatal(err)
	}
	fields := table.Fields()
	fields[len(fields)-1].Doc = "the rate"
	table = ice.NewSchema(1, fields...)
	if _, changed, err := Evolve(table, table.HighestFieldID(), compile(t, properties("n", jsonDouble)), nil); changed || err != nil {
		t.Errorf("the table gets another column: %v", err)
	}
}

// A column of decimals takes whole numbers, but no larger scale. Bytes do not fit one of text.
func TestAvroTypesGetSecondColumns(t *testing.T) {
	table := TableSchema(&Type{})
	for _, typ := range []string{`"string"`, `"bytes"`, `{"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}`,
		`{"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 4}`,
		`{"type": "bytes", "logicalType": "decimal", "precision": 12, "scale": 4}`, `["null", "long"]`, `["null", "long", "string"]`,
		`{"type": "fixed", "name": "f", "size": 3}`, `"double"`, `"int"`, `"float"`} {
		a := compileAvro(t, `{"type": "record", "name": "r", "fields": [{"name": "f", "type": `+typ+`}]}`)
		next, _, err := Evolve(table, table.HighestFieldID(), a.Type, nil)
		if err != nil {
			t.Fatal(err)
		}
		table = next
		b, err := NewBuilder(table, &Type{Kind: Struct})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := b.Plan(a); err != nil {
			t.Errorf("%s: %v", typ, err)
		}
	}
	want := "f f__binary f__decimal f__decimal_2 f__double f__fixed f__struct f__struct.long f__struct.string"
	if got := strings.Join(valueNames(t, table), " "); got != want {
		t.Errorf("columns are %s, want %s", got, want)
	}
}

// A table of an older version may have columns with names that a new one would not get. Values go
// on into them.
func TestOldColumnsKeepTheirNames(t *testing.T) {
	table := TableSchema(KeyValue())
	fields := table.Fields()
	for i, name := range []string{"_deleted", "ts_day", "n__long", "a.b"} {
		fields = append(fields, ice.NestedField{ID: 100 + i, Name: name, Type: ice.PrimitiveTypes.Int64})
	}
	table = ice.NewSchema(1, fields...)
	value := compile(t, properties("_deleted", jsonLong, "ts_day", jsonLong, "n__long", jsonLong, "a.b", jsonLong))
	if _, changed, err := Evolve(table, 103, value, []string{"ts_day"}); changed || err != nil {
		t.Errorf("the table changes: %v", err)
	}
}

// An engine made columns required that values may lack. The table lets go of that instead of
// standing still.
func TestRequiredColumnsBecomeOptional(t *testing.T) {
	v := compile(t, `{"type": "object", "required": ["must"], "properties": {"must": {"type": "integer"}, "may": {"type": "integer"}, "s": {"type": "object", "properties": {"x": {"type": "integer"}}},
		"l": {"type": "array", "items": {"type": ["integer", "null"]}}}}`)
	fields := TableSchema(v).Fields()
	for i := range fields {
		switch t := fields[i].Type.(type) {
		case *ice.StructType:
			t.FieldList[0].Required = true
		case *ice.ListType:
			t.ElementRequired = true
		}
		fields[i].Required = true
	}
	fields[4].Type.(*ice.ListType).Element.(*ice.StructType).FieldList[1].Required = true
	// Each of these columns alone keeps records out.
	for i := 2; i < len(fields); i++ {
		one := TableSchema(v).Fields()
		if one[i].Required = i != 4; i == 4 {
			one[i].Type = fields[i].Type // the value of a header
		}
		if err := CheckNulls(ice.NewSchema(0, one...), v); err == nil || !strings.Contains(err.Error(), one[i].Name) {
			t.Errorf("with a required %s: %v", one[i].Name, err)
		}
	}
	got, changed, err := Evolve(ice.NewSchema(0, fields...), 100, v, nil)
	if err != nil || !changed {
		t.Fatal(changed, err)
	}
	if err := CheckNulls(got, v); err != nil {
		t.Error(err)
	}
	b, err := NewBuilder(got, v)
	if err != nil {
		t.Fatal(err)
	}
	if reason, ok := b.AppendJSON(0, &record.Record{Value: []byte(`{"must": 1, "s": {}, "l": [null]}`)}); !ok {
		t.Error(reason)
	}
	if _, changed, err := Evolve(got, 100, v, nil); changed || err != nil {
		t.Errorf("the table changes again: %v", err)
	}
}

func TestRequiredFieldThatValuesLackIsRefused(t *testing.T) {
	v := compile(t, `{"type": "object", "properties": {"s": {"type": "object", "properties": {"x": {"type": "integer"}}}}}`)
	fields := TableSchema(v).Fields()
	s := fields[len(fields)-1].Type.(*ice.StructType)
	s.FieldList = append(s.FieldList, ice.NestedField{ID: 100, Name: "added", Type: ice.PrimitiveTypes.Int64, Required: true})
	if _, err := NewBuilder(ice.NewSchema(0, fields...), v); err == nil || !strings.Contains(err.Error(), "s.added") {
		t.Errorf("the builder returns %v", err)
	}
}

func TestIdentifierFieldsStayWhileTheyAreRequired(t *testing.T) {
	v := compile(t, `{"type": "object", "properties": {"a": {"type": "integer"}}}`)
	got, _, err := Evolve(ice.NewSchemaWithIdentifiers(0, []int{1, 2}, TableSchema(KeyValue()).Fields()...), 100, v, nil)
	if err != nil || !slices.Equal(got.IdentifierFieldIDs, []int{1, 2}) {
		t.Errorf("the identifier fields are %v: %v", got.IdentifierFieldIDs, err)
	}
}

// The metadata of a table have the names of all columns that it ever had, and each broker reads
// them.
func TestNamesOfColumnsAreBounded(t *testing.T) {
	long := strings.Repeat("x", fieldNameMax+1)
	if _, err := Compile(`{"properties": {"a": {"type": "array", "items": {"properties": {"` + long + `": {"type": "integer"}}}}}}`); err == nil ||
		!strings.Contains(err.Error(), "use a shorter one") {
		t.Errorf("JSON: %v", err)
	}
	if _, err := parseAndCompileAvro(`{"type": "record", "name": "r", "fields": [{"name": "`+long+`", "type": "int"}]}`, nil); err == nil ||
		!strings.Contains(err.Error(), "use a shorter one") {
		t.Errorf("Avro: %v", err)
	}
	message := &descriptorpb.DescriptorProto{Name: proto.String("M"), Field: []*descriptorpb.FieldDescriptorProto{{Name: &long, Number: proto.Int32(1),
		Type: descriptorpb.FieldDescriptorProto_TYPE_INT32.Enum(), Label: descriptorpb.FieldDescriptorProto_LABEL_OPTIONAL.Enum()}}}
	file, err := protodesc.NewFile(&descriptorpb.FileDescriptorProto{Name: proto.String("f"), MessageType: []*descriptorpb.DescriptorProto{message}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := CompileProtobuf(file.Messages().Get(0)); err == nil || !strings.Contains(err.Error(), "use a shorter one") {
		t.Errorf("Protocol Buffers: %v", err)
	}
}

// All fields have the same second name. Each try of a name allocates, so allocations count them.
func TestEqualSecondNamesTakeLinearTime(t *testing.T) {
	const fields = 1000
	v := &Type{Kind: Struct}
	for i := range fields {
		v.Fields = append(v.Fields, Field{Name: string([]byte{'a', byte(i / 32), byte(i % 32)}), Type: &Type{Kind: String}})
	}
	var got *ice.Schema
	allocations := testing.AllocsPerRun(1, func() { got, _, _ = Evolve(TableSchema(KeyValue()), 100, v, []string{"A____STRING_7"}) })
	names := valueNames(t, got)
	if allocations > 200*fields || slices.Contains(names, "a____string_7") || !slices.Contains(names, "a____string_1001") {
		t.Errorf("%.0f allocations for %d columns, from %s on", allocations, len(names), names[0])
	}
}

// Each pair keeps the full name of its column twice.
func TestForgedNotesNameALimitedNumberOfPairs(t *testing.T) {
	var clauses []string
	for id := range 10_000 {
		clauses = append(clauses, fmt.Sprint(widenedClause, "int", idsPrefix, 100+id))
	}
	forged := ice.NewSchema(0, ice.NestedField{ID: 1, Name: strings.Repeat("c", 10_000), Type: ice.PrimitiveTypes.Float64, Doc: strings.Join(clauses, "; ")})
	if got := len(PlanRetyping(forged).Pairs); got == 0 || got*10_000 > pairsBytesMax {
		t.Errorf("the plan has %d pairs", got)
	}
}
