package columns

import (
	"testing"

	"tidewater/schema/avro"
	"tidewater/schema/serde"
)

func TestLongFixedTypeGetsABinaryColumn(t *testing.T) {
	for size, want := range map[int]Kind{fixedBytesMax: Fixed, fixedBytesMax + 1: Binary} {
		if got := scalarColumn(&avro.Type{Kind: "fixed", Size: size}, Fixed, serde.Logical{}); got.Kind != want {
			t.Errorf("%d bytes: %v, want %v", size, got.Kind, want)
		}
	}
}
