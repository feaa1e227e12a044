package sim

import (
	"strings"
	"testing"
	"time"

	"tidewater/recovery/restored"
)

// goingBack returns a history in which single brokers often cannot reach the bucket, so that the
// ends in restore points are far apart.
func goingBack(seed uint64, change func(*Shape)) Config {
	return Config{Seed: seed, PastEvery: time.Second, Shape: losing(func(s *Shape) {
		s.RestoreEvery, s.DeleteEvery = 0, 0
		change(s)
	})}
}

// A restore to a past time shows each transaction whole or not at all.
func TestRestoreToAPastTimeTearsNothing(t *testing.T) {
	if *seedFlag != 0 {
		t.Skip("-seed selects a single history")
	}
	restores := 0
	for seed := uint64(1); seed <= 2; seed++ {
		for _, change := range []func(*Shape){func(*Shape) {}, deleting} {
			cfg := goingBack(seed, change)
			cfg.Line = func(line string) { restores += strings.Count(line, "restored a copy") }
			report(t, play(t, cfg))
		}
	}
	if t.Logf("%d restores", restores); restores < 20 {
		t.Error("too few restores were checked")
	}
}

func TestPlantedEndsOfARestorePoint(t *testing.T) {
	if *seedFlag != 0 {
		t.Skip("-seed selects a single history")
	}
	cfg := goingBack(0, func(*Shape) {})
	cfg.Restore.Unextended, cfg.Restore.Torn = true, true // else the restore aborts what it would tear
	caught(t, 10, cfg, func(cfg *Config) { cfg.Restore = restored.Fault{} }, torn)
}
