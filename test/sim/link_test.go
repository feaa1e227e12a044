package sim

import (
	"testing"
	"time"
)

// A mirror equals its source although leaders change with appends in flight. After a cutover, no
// leader appends for the link.
func TestLinkUnderFaults(t *testing.T) {
	for seed := uint64(1); seed <= 4; seed++ {
		r := play(t, Config{Seed: seed, Shape: shape(func(s *Shape) {
			s.Brokers, s.Link, s.CutoverAfter = 3, true, time.Duration(seed%2)*6*time.Second
			s.CrashEvery, s.PowerShare, s.PartitionEvery, s.TransferEvery = 3*time.Second, 5, 4*time.Second, time.Second
		})})
		report(t, r)
	}
}

func TestAppendAfterCutoverIsCaught(t *testing.T) {
	s := shape(func(s *Shape) { s.Link, s.CutoverAfter, s.Length = true, 2*time.Second, 4*time.Second })
	caught(t, 2, Config{Shape: s, LinkIgnoresFloor: true}, func(c *Config) { c.LinkIgnoresFloor = false }, same)
}
