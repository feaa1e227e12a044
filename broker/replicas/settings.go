package replicas

import (
	"github.com/spf13/pflag"

	"tidewater/internal/setting"
)

// Settings limit the background work on a broker's replicas.
type Settings struct {
	// ScrubBytesPerSecond is the read rate of the daily check that finds corrupt segments; 0 disables
	// it.
	ScrubBytesPerSecond int64
	// CompactionBytesPerSecond is the read and write rate of log compaction; 0 disables it.
	CompactionBytesPerSecond int64
}

// SetDefaults implements setting.Feature.
func (s *Settings) SetDefaults() {
	*s = Settings{
		// 20 MB/s are 1.7 TB a day, and two percent of a slow SSD's rate.
		ScrubBytesPerSecond: 20 << 20,
		// A core could do several times as much, but clients come first.
		CompactionBytesPerSecond: 32 << 20,
	}
}

// Flags implements setting.Feature.
func (s *Settings) Flags(f *pflag.FlagSet) {
	f.Var((*setting.Bytes)(&s.ScrubBytesPerSecond), "scrub-bytes-per-second",
		"maximum read rate of the daily check that finds and repairs corrupt segments; 0 disables the check")
	f.Var((*setting.Bytes)(&s.CompactionBytesPerSecond), "compaction-bytes-per-second", "maximum read and write rate of log compaction; 0 disables compaction")
}

// Validate returns all faults of the settings.
func (s *Settings) Validate() error {
	var f setting.Faults
	f.When(s.ScrubBytesPerSecond < 0, "scrub-bytes-per-second: %d: want 0 or more", s.ScrubBytesPerSecond)
	f.When(s.CompactionBytesPerSecond < 0, "compaction-bytes-per-second: %d: want 0 or more", s.CompactionBytesPerSecond)
	return f.Err()
}
