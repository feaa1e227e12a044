package sim

import (
	"testing"
	"time"

	"tidewater/tiering/move"
)

// Each fault lets a broker rely on a write that only the old bucket has. The check at the switch
// catches that.
func TestPlantedBucketMoveFaults(t *testing.T) {
	s := shape(func(s *Shape) {
		s.BucketMoveEvery, s.Length, s.ProduceEvery = time.Second, 6*time.Second, 120*time.Millisecond
	})
	clean := func(c *Config) { c.BucketMove = move.Fault{} }
	for _, c := range []struct {
		name  string
		fault move.Fault
	}{
		{"no last pass", move.Fault{SkipLastPass: true}},
		{"pause within the lease", move.Fault{PauseEarly: true}},
		{"late write counts", move.Fault{TrustLateResult: true}},
	} {
		t.Run(c.name, func(t *testing.T) {
			caught(t, 20, Config{Shape: s, BucketMove: c.fault}, clean, moved, archived, past, cold, held, working)
		})
	}
}
