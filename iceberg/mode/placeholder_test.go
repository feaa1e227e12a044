package mode

import (
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"

	"tidewater/schema/serde"
)

// The JSON of a nested element can have gigabytes.
func TestSearchForPlaceholdersPrintsNoNestedValue(t *testing.T) {
	row := `[["a"]` + strings.Repeat(",[]", len(serde.Placeholder)-1) + "]"
	lists, _, err := array.FromJSON(memory.DefaultAllocator, arrow.ListOf(arrow.ListOf(arrow.BinaryTypes.String)), strings.NewReader("["+row+"]"))
	if err != nil {
		t.Fatal(err)
	}
	if n := testing.AllocsPerRun(100, func() { IsPlaceholder(lists, 0) }); n > 0 {
		t.Errorf("%v allocations", n)
	}
}
