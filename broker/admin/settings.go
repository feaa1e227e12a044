package admin

import (
	"crypto/tls"
	"log/slog"

	"github.com/spf13/pflag"

	"tidewater/internal/setting"
	"tidewater/security/certfile"
)

// Settings say where the admin address listens, and what guards it.
type Settings struct {
	// AdminAddr serves /health/live, /health/ready, /metrics, and cluster administration; empty
	// disables it.
	AdminAddr string
	// AdminTokenFile has the bearer token that AdminAddr requires for everything except health and
	// metrics. Without it, an address that is not loopback serves only these. AdminCert and AdminKey
	// are PEM files for TLS there; set both or none.
	AdminTokenFile string
	AdminCert      string
	AdminKey       string
}

// SetDefaults implements setting.Feature.
func (s *Settings) SetDefaults() { *s = Settings{AdminAddr: "127.0.0.1:9644"} }

// Flags implements setting.Feature.
func (s *Settings) Flags(f *pflag.FlagSet) {
	f.StringVar(&s.AdminAddr, "admin-addr", s.AdminAddr,
		"listen address for the console, health, metrics and cluster administration, host:port; empty disables it")
	f.StringVar(&s.AdminTokenFile, "admin-token-file", s.AdminTokenFile,
		"file with the bearer token that admin-addr requires, except for health and metrics; reread at each request")
	f.StringVar(&s.AdminCert, "admin-cert", s.AdminCert, "PEM file: TLS certificate of admin-addr")
	f.StringVar(&s.AdminKey, "admin-key", s.AdminKey, "PEM file: private key of admin-cert")
}

// Validate returns all faults of the settings, and of the token's file.
func (s *Settings) Validate() error {
	var f setting.Faults
	f.Address("admin-addr", s.AdminAddr)
	f.When((s.AdminCert == "") != (s.AdminKey == ""), "admin-cert, admin-key: TLS at the admin address needs both")
	if s.AdminTokenFile != "" {
		_, err := ReadToken(s.AdminTokenFile)
		f.Of("admin-token-file", err)
	}
	return f.Err()
}

// AdminTLS reads the files, and again when they change. It returns nil without TLS at the admin
// address.
func (s *Settings) AdminTLS(log *slog.Logger) (*tls.Config, error) {
	if s.AdminCert == "" {
		return nil, nil
	}
	files, err := certfile.Open(certfile.Config{Cert: s.AdminCert, Key: s.AdminKey, Options: "admin-cert, admin-key", Log: log})
	if err != nil {
		return nil, err
	}
	return files.Server(), nil
}
