package tablefile

import (
	"errors"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
)

func TestDecimalDefaultsHaveShortExponents(t *testing.T) {
	for value, bad := range map[any]bool{nil: false, "-14.20": false, "0E-10": false, "1e-640000000": true, "1p-640000000": true} {
		for _, f := range []iceberg.NestedField{{InitialDefault: value}, {WriteDefault: value}} {
			f.Type = iceberg.DecimalTypeOf(9, 2)
			err := CheckDefaults([]iceberg.NestedField{{Type: &iceberg.StructType{FieldList: []iceberg.NestedField{f}}}})
			if errors.Is(err, ErrRefused) != bad {
				t.Errorf("default %v: %v", value, err)
			}
		}
	}
}

func TestNameMappingIsMeasured(t *testing.T) {
	for items, bad := range map[string]bool{strings.Repeat(`{"field-id":1,"names":["a"]},`, 5000): false, strings.Repeat("0,", 70_000): true} {
		if err := CheckNameMapping(iceberg.Properties{table.DefaultNameMappingKey: "[" + items + "{}]"}); errors.Is(err, ErrRefused) != bad {
			t.Errorf("%.30s: %v", items, err)
		}
	}
}

func TestDefaultsHaveTheTypeOfTheirColumn(t *testing.T) {
	for typ, values := range map[iceberg.Type][2]any{iceberg.StringType{}: {"a", 1.5}, iceberg.BooleanType{}: {true, "a"}, iceberg.Float64Type{}: {1.5, true}} {
		for i, value := range values {
			if err := CheckDefaults([]iceberg.NestedField{{Type: typ, InitialDefault: value}}); errors.Is(err, ErrRefused) != (i == 1) {
				t.Errorf("%s with the default %v: %v", typ, value, err)
			}
		}
	}
}

func TestPartitionSourcesAreNotNested(t *testing.T) {
	inner := &iceberg.StructType{FieldList: []iceberg.NestedField{{ID: 2, Name: "b", Type: iceberg.StringType{}}}}
	schema := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "a", Type: inner})
	for id, bad := range map[int]bool{1: true, 2: false, 3: false} { // 3 was dropped
		spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{id}, FieldID: 1000, Name: "p", Transform: iceberg.VoidTransform{}})
		if err := CheckPartitionFields(spec, schema); errors.Is(err, ErrRefused) != bad {
			t.Errorf("source %d: %v", id, err)
		}
	}
}

func TestLongPartitionNamesAreRefused(t *testing.T) {
	name := strings.Repeat(".", partitionNamesBytesMax+1)
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{1}, FieldID: 1000, Name: name, Transform: iceberg.VoidTransform{}})
	if err := CheckPartitionFields(spec, iceberg.NewSchema(0)); !errors.Is(err, ErrRefused) {
		t.Errorf("got %v", err)
	}
}

func TestManyPartitionFieldsAreRefused(t *testing.T) {
	var fields []iceberg.PartitionField
	for i := range partitionFieldsMax + 1 {
		fields = append(fields, iceberg.PartitionField{SourceIDs: []int{1}, FieldID: 1000 + i, Name: "p", Transform: iceberg.VoidTransform{}})
		if err := CheckPartitionFields(iceberg.NewPartitionSpec(fields...), iceberg.NewSchema(0)); errors.Is(err, ErrRefused) != (i == partitionFieldsMax) {
			t.Fatalf("%d fields: %v", i+1, err)
		}
	}
}

func TestAmbiguousColumnsAreNotWritten(t *testing.T) {
	type fields = []iceberg.NestedField
	column := func(id int, name string, inner ...iceberg.NestedField) iceberg.NestedField {
		if inner == nil {
			return iceberg.NestedField{ID: id, Name: name, Type: iceberg.PrimitiveTypes.Int64}
		}
		return iceberg.NestedField{ID: id, Name: name, Type: &iceberg.StructType{FieldList: inner}}
	}
	from := fields{column(1, "b"), column(2, "s", column(3, "b"))}
	for name, c := range map[string]struct {
		into fields
		bad  bool
	}{
		"the same":        {into: from},
		"renamed and new": {into: fields{column(1, "a"), column(4, "b")}},
		"moved":           {into: fields{column(3, "a")}, bad: true},
		"a repeated id":   {into: fields{column(-5, "a"), column(2, "s", column(-5, "b"))}, bad: true},
		"a repeated name": {into: fields{column(1, "b"), column(4, "b")}, bad: true},
	} {
		if err := CheckWritable(from, c.into); errors.Is(err, ErrRefused) != c.bad {
			t.Errorf("%s: %v", name, err)
		}
	}
}
