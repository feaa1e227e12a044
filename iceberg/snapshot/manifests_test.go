package snapshot

import (
	"fmt"
	"slices"
	"testing"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
)

// specsAndSchema are metadata that the library has not checked against each other.
type specsAndSchema struct {
	icetable.Metadata
	specs  []ice.PartitionSpec
	schema *ice.Schema
}

func (m specsAndSchema) PartitionSpecs() []ice.PartitionSpec { return m.specs }
func (m specsAndSchema) CurrentSchema() *ice.Schema          { return m.schema }

// A user has turned the source of many partition fields into a large struct.
func TestSourcesOfPartitionFieldsAreCopiedOnce(t *testing.T) {
	const n = 500
	large := &ice.StructType{}
	fields := []ice.PartitionField{{SourceIDs: []int{1}, FieldID: 999, Name: "text", Transform: ice.IdentityTransform{}}}
	for i := range n {
		list := &ice.ListType{ElementID: 10 + n + i, Element: ice.PrimitiveTypes.Int32}
		large.FieldList = append(large.FieldList, ice.NestedField{ID: 10 + i, Name: fmt.Sprint("f", i), Type: list})
		fields = append(fields, ice.PartitionField{SourceIDs: []int{2}, FieldID: 1000 + i, Name: fmt.Sprint("p", i), Transform: ice.VoidTransform{}})
	}
	meta := specsAndSchema{specs: []ice.PartitionSpec{ice.NewPartitionSpecID(3, fields...)},
		schema: ice.NewSchema(0, ice.NestedField{ID: 1, Name: "a", Type: ice.PrimitiveTypes.String}, ice.NestedField{ID: 2, Name: "s", Type: large})}
	var text []bool
	allocations := testing.AllocsPerRun(1, func() { text = textPartitions(meta)[3] })
	if allocations > 20*n || len(text) != n+1 || !text[0] || slices.Contains(text[1:], true) {
		t.Errorf("%.0f allocations for %d fields", allocations, len(text))
	}
}

// Eight readable manifests can merge into more than the broker reads, however small they are
// stored.
func TestLargeEntriesGoToSeveralManifests(t *testing.T) {
	for boundBytes, want := range map[int]int{16: 8, 5 << 20: 4, pieceBytesMax: 1} {
		b, err := ice.NewDataFileBuilder(*ice.UnpartitionedSpec, ice.EntryContentData, "s3://lake/a", ice.ParquetFile, nil, nil, nil, 1, 1)
		if err != nil {
			t.Fatal(err)
		}
		file := b.LowerBoundValues(map[int][]byte{1: make([]byte, boundBytes)}).Build()
		if n := firstPiece(AddedEntries(1, slices.Repeat([]ice.DataFile{file}, 8))); n != want {
			t.Errorf("with bounds of %d bytes, the first manifest has %d files, want %d", boundBytes, n, want)
		}
	}
}
