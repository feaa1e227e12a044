package sim

import (
	"testing"

	"tidewater/broker/log/journal"
	sharedfiles "tidewater/broker/log/shared"
)

// Each fault destroys batches in a shared file to which a segment still refers. Their readers then
// find damage on a disk that has none.
func TestLostSharedBatchesAreCaught(t *testing.T) {
	s := shape(func(s *Shape) { s.LargeBytes, s.LocalBytes = 300, 16<<10 })
	t.Run("journal reuses the file", func(t *testing.T) {
		caught(t, 20, Config{Shape: s, Journal: journal.Fault{ReuseShared: true}}, func(c *Config) { c.Journal = journal.Fault{} }, sane, working)
	})
	t.Run("hole is too large", func(t *testing.T) {
		caught(t, 20, Config{Shape: s, Sweeps: sharedfiles.Fault{FreeNeighbor: true}}, func(c *Config) { c.Sweeps = sharedfiles.Fault{} }, sane, working)
	})
}
