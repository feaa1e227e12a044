package server

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestAdminConfigIsChecked(t *testing.T) {
	for word, change := range map[string]func(*Config){
		"no such file":        func(c *Config) { c.AdminTokenFile = filepath.Join(t.TempDir(), "none") },
		"16 to":               func(c *Config) { c.AdminTokenFile = writeToken(t, "short\n") },
		"printable ASCII":     func(c *Config) { c.AdminTokenFile = writeToken(t, "correct horse battery") },
		"admin-cert, admin-k": func(c *Config) { c.AdminCert = "cert.pem" },
	} {
		cfg := testConfig(t.TempDir())
		change(&cfg)
		if err := cfg.Validate(); err == nil || !strings.Contains(err.Error(), word) {
			t.Errorf("want %q, got %v", word, err)
		}
	}
}
