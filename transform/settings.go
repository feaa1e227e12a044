package transform

import (
	"github.com/spf13/pflag"

	"tidewater/internal/setting"
)

// Settings limit the transforms on a broker.
type Settings struct {
	// TransformMemory limits the memory of all child processes together, in bytes. It is not a part
	// of the broker's own budget.
	TransformMemory int64
}

// SetDefaults implements setting.Feature.
func (s *Settings) SetDefaults() { *s = Settings{TransformMemory: 2 << 30} }

// Flags implements setting.Feature.
func (s *Settings) Flags(f *pflag.FlagSet) {
	f.Var((*setting.Bytes)(&s.TransformMemory), "transform-memory",
		"most memory for the processes that run transforms, in addition to memory; transforms that do not fit take turns; 0 turns transforms off")
}

// Validate implements setting.Feature.
func (s *Settings) Validate() error {
	var f setting.Faults
	f.When(s.TransformMemory < 0, "transform-memory: %d bytes: want 0 or more", s.TransformMemory)
	return f.Err()
}
