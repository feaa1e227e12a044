package registry

import (
	"github.com/spf13/pflag"

	"tidewater/internal/setting"
)

// Settings say where the schema registry listens.
type Settings struct {
	// RegistryAddr serves the schema registry, with the security of KafkaAddr; empty disables it. With
	// RegistryIfFree, the broker starts without the registry if the address is in use.
	RegistryAddr   string
	RegistryIfFree bool
}

// SetDefaults implements setting.Feature. The defaults are the zero values.
func (s *Settings) SetDefaults() { *s = Settings{} }

// Flags implements setting.Feature.
func (s *Settings) Flags(f *pflag.FlagSet) {
	f.StringVar(&s.RegistryAddr, "registry-addr", s.RegistryAddr,
		"listen address of the schema registry, host:port (usually port 8081), with the security of kafka-addr; empty disables it")
	f.BoolVar(&s.RegistryIfFree, "registry-if-free", s.RegistryIfFree, "start without the schema registry if registry-addr is in use")
	_ = f.MarkHidden("registry-if-free") // 'tidewater dev' sets it for its brokers
}

// Validate returns all faults of the settings.
func (s *Settings) Validate() error {
	var f setting.Faults
	f.Address("registry-addr", s.RegistryAddr)
	return f.Err()
}
