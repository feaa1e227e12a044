package sim

import (
	"testing"
	"time"

	"tidewater/recovery/restored"
)

// copying adds a consume-transform-produce loop, which must stay exactly-once through restores.
func copying(s *Shape) {
	s.copy()
	s.RestoreEvery = 3 * time.Second
}

// gapped spreads each round of tail objects over many small ones, which arrive in any order. So a
// restore finds parts of a round, and gaps in the numbers.
func gapped(s *Shape) { s.ConcurrentTails, s.TailBytesMax = true, 1<<10 }

// After a restore, consumers get each transaction whole or not at all, the table matches its log,
// and a copier has copied each record once.
func TestRestoreTearsNoTransaction(t *testing.T) {
	if *seedFlag != 0 {
		t.Skip("-seed selects a single history")
	}
	seeds := uint64(2)
	if !testing.Short() {
		seeds = max(10, *seedsFlag/10)
	}
	for seed := *fromFlag + 1; seed <= *fromFlag+seeds; seed++ {
		for name, shape := range map[string]func(*Shape){"plain": func(*Shape) {}, "deleting": deleting, "copying": copying, "gapped": gapped} {
			if report(t, play(t, Config{Seed: seed, Shape: losing(shape)})); t.Failed() {
				t.Fatalf("in the shape %s", name)
			}
		}
	}
}

// Each case disables one step that keeps transactions whole in a restore.
func TestPlantedTears(t *testing.T) {
	if *seedFlag != 0 {
		t.Skip("-seed selects a single history")
	}
	plain := losing(func(*Shape) {})
	for _, c := range []struct {
		name  string
		cfg   Config
		rules []Rule
	}{
		{"commits without proof are kept", Config{Shape: plain, Restore: restored.Fault{Torn: true}}, []Rule{torn}},
		{"commits before a gap in the tail are kept", Config{Shape: losing(gapped), Restore: restored.Fault{Torn: true}}, []Rule{torn}},
		{"commit markers in older segments stay", Config{Shape: plain, Restore: restored.Fault{NewestAborts: true}}, []Rule{torn}},
		{"aborted transactions are not reported", Config{Shape: plain, Restore: restored.Fault{Unreported: true}}, []Rule{lost}},
		{"the table keeps aborted rows", Config{Shape: plain, UntruncatedTable: true}, []Rule{rows}},
		{"copies of aborted or lost records stay", Config{Shape: losing(copying), Restore: restored.Fault{Unchained: true}},
			[]Rule{abortedRead, lost, once, rest}},
	} {
		t.Run(c.name, func(t *testing.T) {
			caught(t, seedsMax, c.cfg, func(cfg *Config) { cfg.Restore, cfg.UntruncatedTable = restored.Fault{}, false }, c.rules...)
		})
	}
}
