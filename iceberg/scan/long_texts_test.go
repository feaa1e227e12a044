package scan

import (
	"errors"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
)

func TestLongTextsAreCheckedAtAnyDepth(t *testing.T) {
	for letter, want := range map[string]error{"ä": nil, "\xff": errLongText} {
		lists := array.NewListBuilder(memory.DefaultAllocator, arrow.BinaryTypes.String)
		lists.Append(true)
		lists.ValueBuilder().AppendNull()
		lists.ValueBuilder().(*array.StringBuilder).Append(strings.Repeat(letter, 2*quotedBytesMax))
		if err := checkLongTexts(lists.NewArray().Data(), false); !errors.Is(err, want) {
			t.Errorf("%q: got %v, want %v", letter, err, want)
		}
	}
}
