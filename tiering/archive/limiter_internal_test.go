package archive

import (
	"math"
	"testing"
	"time"
)

// Tail objects and segments share the limit and the allowance. Segments get at least half.
func TestLimitIsSharedByTailsAndSegments(t *testing.T) {
	const seconds, mib = 1000, 1 << 20
	for _, c := range []struct{ offered, tails, segments float64 }{{5, 5, 40}, {20, 20, 28}, {27, 24, 24}, {100, 24, 24}} {
		now := time.Unix(0, 0)
		l := &Limiter{Limits: func() Limits { return Limits{BytesPerSecond: 40 * mib} }, Now: func() time.Time { return now }}
		var tails, segments float64
		for second := 1.0; second <= seconds; second++ {
			now = now.Add(time.Second)
			for ; l.admit(); segments += 64 {
				l.charge(64 * mib)
			}
			for tails < second*c.offered && l.admitTail() {
				object := min(8, second*c.offered-tails)
				tails += object
				l.chargeTail(int(object * mib))
			}
			if c.offered == c.tails && tails < second*c.offered {
				t.Fatalf("%+v: segments have delayed a tail object in second %v", c, second)
			}
		}
		if math.Abs(tails/seconds-c.tails) > 0.2 || math.Abs(segments/seconds-c.segments) > 0.2 || !l.Throttling() {
			t.Errorf("%+v: tail objects got %.1f MiB/s, and segments %.1f", c, tails/seconds, segments/seconds)
		}
	}
}
