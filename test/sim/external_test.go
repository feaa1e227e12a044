package sim

import (
	"flag"
	"testing"
	"time"
)

var externalSeeds = flag.Uint64("external-seeds", 6, "how many seeds TestTableInAnExternalCatalog plays")

// No restore fences the old cluster in an external catalog, so that goes on committing until
// the new one has. Shows that the table equals the restored log in the end, also without
// aborted rows.
func TestTableInAnExternalCatalog(t *testing.T) {
	if *seedFlag != 0 {
		t.Skip("-seed selects a single history")
	}
	var sum Stats
	for seed := range *externalSeeds {
		external := func(s *Shape) {
			s.External, s.RestoreEvery, s.ZombieShare, s.OutageEvery = true, 3*time.Second, 10, 4*time.Second
			s.Brokers = 1 + 2*int(seed/2%2)
		}
		cfg := Config{Seed: seed + 1, Shape: shape(external)}
		if seed%2 == 1 {
			cfg.Shape = losing(external)
		}
		r := play(t, cfg)
		report(t, r)
		sum.add(r.Stats)
	}
	t.Logf("%+v", sum)
}
