package admin

import (
	"crypto/tls"
	"log/slog"

	"github.com/spf13/pflag"

	"tidewater/internal/clientnet"
	"tidewater/internal/setting"
	"tidewater/security/certfile"
)

// Settings say where the admin address listens, what guards it, and how the broker logs.
type Settings struct {
	// AdminAddr serves /health/live, /health/ready, /metrics, and cluster administration; empty
	// disables it.
	AdminAddr string
	// AdminTokenFile has the bearer token that AdminAddr requires for everything except health and
	// metrics. Without it, an address that is not loopback serves only these. AdminCert and
	// AdminKey are PEM files for TLS there; set both or none.
	AdminTokenFile string
	AdminCert      string
	AdminKey       string
	// LogFormat is "json" or "text"; empty means text.
	LogFormat string
}

// SetDefaults implements setting.Feature.
func (s *Settings) SetDefaults() { *s = Settings{AdminAddr: "127.0.0.1:9644", LogFormat: "text"} }

// Flags implements setting.Feature.
func (s *Settings) Flags(f *pflag.FlagSet) {
	f.StringVar(&s.AdminAddr, "admin-addr", s.AdminAddr,
		"listen address for the console, health, metrics and cluster administration, host:port; empty disables it")
	f.StringVar(&s.AdminTokenFile, "admin-token-file", s.AdminTokenFile,
		"file with the bearer token that admin-addr requires, except for health and metrics; reread at each request")
	f.StringVar(&s.AdminCert, "admin-cert", s.AdminCert, "PEM file: TLS certificate of admin-addr")
	f.StringVar(&s.AdminKey, "admin-key", s.AdminKey, "PEM file: private key of admin-cert")
	f.StringVar(&s.LogFormat, "log-format", s.LogFormat, "format of a broker's log on standard error: text, or json for one object per line")
}

// Validate returns all faults of the settings, and of the token's file.
func (s *Settings) Validate() error {
	var f setting.Faults
	f.When(s.LogFormat != "" && s.LogFormat != "text" && s.LogFormat != "json", "log-format: %q: want text or json", s.LogFormat)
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

// WarnIfOpen logs what other machines can do at an address without a token. login says that the
// console has one, and remoteConsole that it serves other machines without.
func (s *Settings) WarnIfOpen(log *slog.Logger, login, remoteConsole bool) {
	switch {
	case s.AdminTokenFile != "" || clientnet.IsLoopback(s.AdminAddr):
	case login:
		log.Warn("admin-addr is open to other machines and has no token; it serves health, metrics and the console, "+
			"and the admin API only to super users until admin-token-file is set", "address", s.AdminAddr)
	case remoteConsole:
		log.Warn("the console has no login; everybody who reaches admin-addr can read and delete all data",
			"address", s.AdminAddr, "option", "console-allow-remote")
	default:
		log.Warn("admin-addr is open to other machines and has no token; it serves health and metrics only until admin-token-file is set",
			"address", s.AdminAddr)
	}
}
