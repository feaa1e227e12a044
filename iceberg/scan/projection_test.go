package scan_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	ice "github.com/apache/iceberg-go"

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
