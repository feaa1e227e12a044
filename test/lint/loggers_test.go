package lint

import (
	"slices"
	"strings"
	"testing"

	"tidewater/internal/observe/loglevel"
)

// TestLoggers shows that the log level of every package that writes lines can be set.
func TestLoggers(t *testing.T) {
	for _, p := range packages(t) {
		name := strings.TrimPrefix(p.ImportPath, module)
		if slices.Contains([]string{"internal/observe/loglevel", "internal/observe/loglimit", "server/preflight", "tidewatertest"}, name) ||
			strings.HasPrefix(name, "cmd/") || strings.HasPrefix(name, "test/") {
			continue // they make logs for others, or want none
		}
		// Package history writes to the logger of its tables, and so needs no import.
		writes := slices.Contains(p.Imports, "log/slog") || name == "iceberg/history"
		if writes != slices.Contains(loglevel.Names(), strings.ReplaceAll(name, "/", ".")) {
			t.Errorf("%s writes lines: %v; loglevel.Names says otherwise", name, writes)
		}
	}
}
