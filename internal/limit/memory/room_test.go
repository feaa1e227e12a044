package memory

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestRoomCountsGarbageUntilItIsCollected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var live, garbage int64
		collections := 0
		m := &roomMeter{total: 1024 * mib, measure: func() int64 { return (live + garbage) * mib },
			collect: func() { garbage, collections = 0, collections+1 }}
		for _, c := range []struct {
			name                  string
			after                 time.Duration
			live, garbage, wanted int64
			fits                  bool
			collections           int
		}{
			{"an idle broker", time.Second, 100, 100, 640, true, 0},
			{"garbage is in the way", time.Second, 400, 400, 370, true, 1},
			{"a little new garbage", time.Second, 400, 100, 370, true, 1},
			{"live data are in the way", time.Second, 600, 100, 370, false, 2},
			{"a retry at once", collectEvery / 2, 600, 100, 370, false, 2},
			{"smaller work goes on", measurementLasts, 600, 100, 100, true, 2},
			{"the data have gone", collectEvery, 100, 600, 370, true, 3},
		} {
			time.Sleep(c.after)
			live, garbage = c.live, c.garbage
			if fits := m.fits(time.Now(), c.wanted*mib); fits != c.fits || collections != c.collections {
				t.Errorf("%s: fits %t after %d collections, want %t after %d", c.name, fits, collections, c.fits, c.collections)
			}
		}
	})
}
