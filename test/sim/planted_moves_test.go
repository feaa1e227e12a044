package sim

import (
	"testing"
	"time"

	"tidewater/broker/replicas/dirmove"
)

// Replicas move between two data directories while brokers crash at any step. Each case disables
// one safeguard of the move.
func TestPlantedMoveFaults(t *testing.T) {
	dying := shape(func(s *Shape) { s.Dirs, s.CrashEvery, s.PowerShare = 2, 300*time.Millisecond, 5 })
	for _, c := range []struct {
		name  string
		fault dirmove.Fault
		rules []Rule
	}{
		// The move is recorded as complete while the new directory lacks journal entries or the
		// newest segments.
		{"new directory counts before it has all", dirmove.Fault{DecideFirst: true}, []Rule{sane, votes, acked}},
		// A crash loses the replica while neither journal has it.
		{"old journal forgets the replica first", dirmove.Fault{ForgetFirst: true}, []Rule{sane, votes, acked, rest}},
		// The copied files use disk space and are never deleted.
		{"a canceled move leaves its copy", dirmove.Fault{KeepCopy: true}, []Rule{sane, rest}},
	} {
		t.Run(c.name, func(t *testing.T) {
			if *seedFlag != 0 {
				t.Skip("-seed selects a single history")
			}
			caught(t, seedsMax, Config{Shape: dying, Moves: c.fault}, func(cfg *Config) { cfg.Moves = dirmove.Fault{} }, c.rules...)
		})
	}
}
