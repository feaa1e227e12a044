package transform

import "github.com/spf13/pflag"

// Settings are those of the transforms on a broker.
type Settings struct {
	// Transforms allows the broker to run their code.
	Transforms bool
}

// SetDefaults implements setting.Feature.
func (s *Settings) SetDefaults() { *s = Settings{Transforms: true} }

// Flags implements setting.Feature.
func (s *Settings) Flags(f *pflag.FlagSet) {
	f.BoolVar(&s.Transforms, "transforms", s.Transforms, "run the code of transforms; false refuses to deploy, test and run them")
}

// Validate implements setting.Feature.
func (s *Settings) Validate() error { return nil }
