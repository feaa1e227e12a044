package registry

import "tidewater/internal/setting"

// Settings say where the schema registry listens.
type Settings struct {
	// RegistryAddr serves the schema registry, with the security of KafkaAddr; empty disables it. With
	// RegistryIfFree, the broker starts without the registry if the address is in use.
	RegistryAddr   string
	RegistryIfFree bool
}

// Validate returns all faults of the settings.
func (s *Settings) Validate() error {
	var f setting.Faults
	f.Address("registry-addr", s.RegistryAddr)
	return f.Err()
}
