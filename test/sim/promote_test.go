package sim

import (
	"testing"
	"time"
)

// A complete promote of a cluster whose topics are all tiered keeps transactions open. Their
// writers end them on the new cluster, and none is lost or torn.
func TestPromoteKeepsTransactionsOpen(t *testing.T) {
	open := 0
	for seed := uint64(1); seed <= 4; seed++ {
		r := play(t, Config{Seed: seed, Shape: transacting(func(s *Shape) {
			s.Length, s.TieredRegister, s.PromoteEvery, s.CrashEvery = 8*time.Second, true, 3*time.Second, 5*time.Second
		})})
		report(t, r)
		open += r.KeptOpen
	}
	if open == 0 {
		t.Error("no promote kept a transaction open")
	}
}
