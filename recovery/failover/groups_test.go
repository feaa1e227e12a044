package failover

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/loop"
	"tidewater/recovery/offline"
)

// The groups together take longer than the timeout. Only the one that hangs loses its offsets.
func TestManyGroupsKeepTheirOffsets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		list := make([]offline.GroupOffsets, 10*adoptionsAtOnce)
		list[0].Group = "hangs"
		var r offline.PromoteReport
		adoptAll(t.Context(), list, &r, func(ctx context.Context, g offline.GroupOffsets) (bool, error) {
			if g.Group == "hangs" {
				return false, loop.Sleep(ctx, time.Hour)
			}
			return true, loop.Sleep(ctx, time.Minute)
		})
		if len(r.Groups) != len(list)-1 || len(r.LostGroups) != 1 {
			t.Errorf("%d groups have their offsets; lost: %v", len(r.Groups), r.LostGroups)
		}
	})
}
