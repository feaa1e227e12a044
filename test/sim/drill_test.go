package sim

import (
	"testing"
	"time"
)

// A drill of a running cluster writes nothing, and restores all that the bucket had confirmed.
func TestDrillsWhileTheClusterRuns(t *testing.T) {
	drills := 0
	for seed := uint64(1); seed <= 3; seed++ {
		r := play(t, Config{Seed: seed, DrillDir: t.TempDir(), Shape: transacting(func(s *Shape) {
			s.Length, s.CrashEvery, s.OutageEvery, s.TransferEvery = 8*time.Second, 3*time.Second, 5*time.Second, 2*time.Second
		})})
		report(t, r)
		drills += r.Drills
	}
	if drills == 0 {
		t.Error("no drill succeeded")
	}
}

// The fault lets a drill restore into the bucket, which must refuse that.
func TestDrillWithoutOverlayIsCaught(t *testing.T) {
	cfg := Config{Shape: shape(func(s *Shape) { s.Length = 5 * time.Second }), DrillDir: t.TempDir(), DrillWithoutOverlay: true}
	caught(t, 5, cfg, func(c *Config) { c.DrillWithoutOverlay = false }, readOnly)
}
