package record

import (
	"context"
	"encoding/binary"
	"errors"
	"testing"
)

// Shows that records are counted as they are, with every codec, and that a count that
// cannot be is not plausible.
func TestCount(t *testing.T) {
	for _, c := range codecs {
		if b := build(t, c); !b.CountPlausible() || countError(b) != nil {
			t.Errorf("%s: %d sound records in %d bytes: plausible %v, %v", c, b.RecordCount(), len(b), b.CountPlausible(), countError(b))
		}
		for _, claim := range []int32{1, int32(len(sample())) + 1, 1 << 30} {
			b := build(t, c)
			binary.BigEndian.PutUint32(b[57:], uint32(claim))
			if claim == 1<<30 && b.CountPlausible() {
				t.Errorf("%s: %d records in %d bytes are plausible", c, claim, len(b))
			}
			if err := countError(b); !errors.Is(err, ErrCorrupt) {
				t.Errorf("%s: %d records claimed of %d: %v", c, claim, len(sample()), err)
			}
		}
	}
}

func countError(b Batch) error {
	var r Reader
	for range r.Heads(context.Background(), b) {
	}
	return r.Err()
}
