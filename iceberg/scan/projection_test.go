package scan_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/internal/tablefile"
)

func nestedMaps(levels int) ice.NestedField {
	t := ice.Type(long)
	for i := range levels {
		t = &ice.MapType{KeyID: 100 + i, KeyType: text, ValueID: 200 + i, ValueType: t}
	}
	return field(2, "maps", t)
}

func listOfStructs(width int) ice.NestedField {
	item := &ice.StructType{}
	for i := range width {
		item.FieldList = append(item.FieldList, field(100+i, fmt.Sprint("f", i), long))
	}
	return field(2, "items", &ice.ListType{ElementID: 3, Element: item})
}

func TestCostlyConversionsAreRefused(t *testing.T) {
	twin := field(7, "city", text)
	for name, c := range map[string]struct {
		file, table  ice.NestedField
		values, want string
	}{
		"nested maps in the table": {file: number, table: nestedMaps(16), want: "maps inside maps"},
		"nested maps in the file":  {file: nestedMaps(12), table: nestedMaps(1), want: "maps inside maps"},
		"nulls in each item": {file: listOfStructs(1), table: listOfStructs(1000),
			values: `, "items": [{}` + strings.Repeat(",{}", 10_000) + "]", want: "too much memory"},
		"long bytes for a string": {file: field(2, "b", ice.PrimitiveTypes.Binary), table: field(2, "b", text),
			values: `, "b": "` + strings.Repeat("////", 2000) + `"`, want: "a long string"},
		"a struct for a string": {file: origin, table: field(4, "origin", text), want: "another place or type"},
		"a field of another struct": {file: structOf(4, "origin", city, structOf(8, "inner", twin)), table: structOf(4, "origin", twin),
			want: "another place or type"},
	} {
		t.Run(name, func(t *testing.T) {
			e := newEngineTable(t)
			e.commit([]ice.DataFile{e.write([]ice.NestedField{offsetField, c.file}, `[{"kafka_offset": 0`+c.values+`}]`).Build()}, nil)
			e.setColumns(c.table)
			table := e.open()
			parts, err := table.Parts(t.Context())
			e.must(err)
			err = table.ReadPart(t.Context(), parts[0], nil, func(arrow.RecordBatch) error { return nil })
			if !errors.Is(err, tablefile.ErrRefused) || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want a refusal with %q", err, c.want)
			}
		})
	}
}

func TestRowsBetweenManyDeletesKeepTheirOrder(t *testing.T) {
	e := newEngineTable(t)
	e.setColumns(nestedMaps(2), number)
	var rows []string
	var want []int64
	for i := range int64(250) {
		if rows = append(rows, fmt.Sprintf(`"number": %d`, i%3)); i%3 != 1 {
			want = append(want, i)
		}
	}
	e.insert(rows...)
	e.deleteEqual(`[{"number": 1}]`, []int{3}, number)
	e.wantOffsets(want...)
}

// The library would cast 10^30 to the scale of the inner field, and panic in a goroutine of its
// own.
func TestRepeatedNegativeIDIsRefused(t *testing.T) {
	e := newEngineTable(t)
	whole, fraction := ice.DecimalTypeOf(38, 0), ice.DecimalTypeOf(38, 30)
	sc := arrow.NewSchema([]arrow.Field{{Name: "kafka_offset", Type: arrow.PrimitiveTypes.Int64},
		{Name: "x", Type: &arrow.Decimal128Type{Precision: 38, Scale: int32(whole.Scale())}, Nullable: true},
		{Name: "s", Nullable: true, Type: arrow.StructOf(arrow.Field{Name: "k", Type: arrow.PrimitiveTypes.Int64, Nullable: true},
			arrow.Field{Name: "x", Type: &arrow.Decimal128Type{Precision: 38, Scale: int32(fraction.Scale())}, Nullable: true})}}, nil)
	e.commit([]ice.DataFile{e.writeArrow(sc, `[{"kafka_offset": 0, "x": "1`+strings.Repeat("0", 30)+`"}]`).Build()}, nil)
	e.setColumns(field(-5, "x", fraction), structOf(100, "s", field(101, "k", long)))
	mapping := `[{"field-id":1,"names":["kafka_offset"]},{"field-id":-5,"names":["x"]},
		{"field-id":100,"names":["s"],"fields":[{"field-id":101,"names":["k"]},{"field-id":-5,"names":["x"]}]}]`
	_, _, err := e.Catalog.CommitTable(t.Context(), e.Table, nil,
		[]icetable.Update{icetable.NewSetPropertiesUpdate(ice.Properties{icetable.DefaultNameMappingKey: mapping})})
	e.must(err)
	table := e.open()
	parts, err := table.Parts(t.Context())
	e.must(err)
	err = table.ReadPart(t.Context(), parts[0], nil, func(arrow.RecordBatch) error { return nil })
	if !errors.Is(err, tablefile.ErrRefused) || !strings.Contains(err.Error(), "two columns with the id -5") {
		t.Errorf("got %v", err)
	}
}
