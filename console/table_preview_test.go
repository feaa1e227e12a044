package console

import (
	"runtime"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/scan"
)

type fileAt struct {
	ice.DataFile
	path string
}

func (f fileAt) FilePath() string               { return f.path }
func (fileAt) UpperBoundValues() map[int][]byte { return nil }

// Whoever may commit to a table can list any object of the bucket as its data file.
func TestPreviewReadsOnlyTheCommittersFiles(t *testing.T) {
	meta, err := icetable.NewMetadata(ice.NewSchema(0), ice.UnpartitionedSpec, icetable.UnsortedSortOrder, "s3://b/mine", nil)
	if err != nil {
		t.Fatal(err)
	}
	name := "/data/" + strings.Repeat("ab", 16) + ".parquet"
	table := &scan.Table{Metadata: meta}
	files := []scan.File{{DataFile: fileAt{path: "s3://b/secret" + name}}, {DataFile: fileAt{path: "s3://b/mine/data/engine.parquet"}}}
	if f := newestFile(table, files); f != nil {
		t.Fatalf("the preview reads %s", f.FilePath())
	}
	if f := newestFile(table, append(files, scan.File{DataFile: fileAt{path: "s3://b/mine" + name}})); f == nil || f.FilePath() != "s3://b/mine"+name {
		t.Fatalf("the preview reads %v, want the committer's file", f)
	}
}

// As text, each element of a list repeats the names of its fields. In a record it takes one byte.
func TestCellOfLongListTakesLittleMemory(t *testing.T) {
	name := strings.Repeat("n", 100)
	lists := array.NewListBuilder(memory.DefaultAllocator, arrow.StructOf(arrow.Field{Name: name, Type: arrow.FixedWidthTypes.Boolean}))
	elements := lists.ValueBuilder().(*array.StructBuilder)
	for _, n := range []int{1, 200_000} {
		lists.Append(true)
		for range n {
			elements.Append(true)
			elements.FieldBuilder(0).(*array.BooleanBuilder).Append(true)
		}
	}
	column := lists.NewArray()
	one := `[{"` + name + `":true}`
	if got := *cellOf(column, 0); got != one+"]" {
		t.Errorf("a short list is shown as %s", got)
	}
	var got string
	if n := allocated(func() { got = *cellOf(column, 1) }); n > 4<<20 || !strings.HasPrefix(got, one+",{") || !strings.HasSuffix(got, "…") {
		t.Errorf("%d bytes were allocated to show %s", n, got)
	}
}

func allocated(fn func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	fn()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}
