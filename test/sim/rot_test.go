package sim

import (
	"testing"
	"time"
)

// Bits in flushed files flip repeatedly. No client may receive corrupt data, and the brokers must
// repair their segments.
func TestRotIsMended(t *testing.T) {
	if *seedFlag != 0 {
		t.Skip("-seed selects a single history")
	}
	mended := int64(0)
	for seed := uint64(1); seed <= 6; seed++ {
		r := play(t, Config{Seed: seed, Shape: three(func(s *Shape) {
			s.RotEvery, s.LocalBytes, s.LargeBytes = 600*time.Millisecond, 64<<10, int64(seed%2)*300
		})})
		report(t, r)
		mended += r.RotMended
	}
	if mended < 3 {
		t.Errorf("only %d segments were repaired, too few for a meaningful test", mended)
	}
}
