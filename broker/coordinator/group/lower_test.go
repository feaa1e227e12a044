package group

import (
	"testing"

	"tidewater/internal/record"
)

// An offset that was committed before a recovery from a lost majority may lie above the end of the
// recovered log. The group is given that end, and no leader epoch from before the loss.
func TestStoredOffsetAboveALossIsLowered(t *testing.T) {
	w := newWorld(t)
	at := topicPartition{"t", 0}
	w.c.With("g", func(k *core) {
		g := k.groupOf("g", payer{}, w.now)
		k.cfg.LostFrom = func(_ string, _ int32, epoch record.LeaderEpoch) (record.Offset, bool) {
			return 100, epoch > 0 && epoch <= 65
		}
		for _, c := range []struct{ offset, want, epoch, wantEpoch int64 }{
			{110, 100, 3, -1}, {90, 90, 3, -1}, {110, 110, 66, 66}, {110, 110, -1, -1},
		} {
			g.offsets[at] = offset{offset: c.offset, epoch: int32(c.epoch)}
			if got := k.fetchOne(g, at, 0); got.Offset != c.want || int64(got.LeaderEpoch) != c.wantEpoch {
				t.Errorf("committed at %d in epoch %d, fetched %d in epoch %d; want %d and %d",
					c.offset, c.epoch, got.Offset, got.LeaderEpoch, c.want, c.wantEpoch)
			}
		}
	})
}
