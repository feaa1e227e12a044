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

func TestClaimedRoomIsNotGivenTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New(1024*mib, nil)
		b.Measure(func() int64 { return 500 * mib }, func() {})
		release, ok := b.Claim(300 * mib)
		if !ok || b.HasRoom(300*mib) || !b.HasRoom(50*mib) {
			t.Errorf("granted: %t; then only a small claim should fit", ok)
		}
		if release(); !b.HasRoom(300 * mib) {
			t.Error("the released room does not fit")
		}
		if n := b.refusals.Load(); n != 1 {
			t.Errorf("%d refusals were counted, want 1", n)
		}
	})
}
