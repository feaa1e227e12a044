package deviation

import (
	"testing"

	"tidewater/internal/limit/turns"
)

func TestComparisonWithoutFreeMemoryIsExactAndTakesNoTurn(t *testing.T) {
	ctx, reads := turns.NewPool(0).WithJob(t.Context(), func() string { return "" }), 0
	rows := func(from, to uint64) rowHashes {
		return func(fn func(uint64)) error {
			if reads++; turns.JobOf(ctx).HasTurn() {
				t.Error("the comparison has the turn")
			}
			for i := from; i < to; i++ {
				fn(i * 0x9e3779b97f4a7c15)
			}
			return nil
		}
	}
	// The sums and each of two passes read both sides.
	if edited, err := countUnpaired(ctx, rows(1, 400_000), rows(200_000, 400_007)); edited != 7 || reads != 6 || err != nil {
		t.Errorf("%d edited rows after %d reads: %v", edited, reads, err)
	}
}
