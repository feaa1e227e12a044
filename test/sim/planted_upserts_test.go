package sim

import (
	"testing"
	"time"

	"tidewater/iceberg/snapshot"
)

// Each case plants one trap in a table with one row per key. The comparison with the map must catch
// it.
func TestPlantedUpsertFaults(t *testing.T) {
	for _, c := range []struct {
		name  string
		shape *Shape
		fault snapshot.Faults
	}{
		// Another writer has moved the old rows, so the deletes miss them.
		{"a retry keeps its first positions", shape(func(s *Shape) { s.Merges = true; s.upsert(2) }), snapshot.Faults{KeepPositions: true}},
		// The rows stay that the deleted records would have replaced.
		{"the table passes deleted records", shape(func(s *Shape) { deleting(s); s.upsert(3) }), snapshot.Faults{PassMissedRecords: true}},
		// The rows that an aborted transaction has replaced do not return.
		{"a restore only removes the aborted rows", losing(func(s *Shape) { s.Length = 10 * time.Second; s.upsert(2) }),
			snapshot.Faults{TruncateUpserts: true}},
	} {
		t.Run(c.name, func(t *testing.T) {
			if *seedFlag != 0 {
				t.Skip("-seed selects a single history")
			}
			caught(t, seedsMax, Config{Shape: c.shape, Commit: c.fault}, func(cfg *Config) { cfg.Commit = snapshot.Faults{} }, latest)
		})
	}
}
