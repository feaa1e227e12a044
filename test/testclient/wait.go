package testclient

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"tidewater/internal/testwait"
)

// Until polls until ok returns nil.
func Until(t *testing.T, what string, ok func() error) {
	t.Helper()
	end := time.Now().Add(testwait.Max)
	for {
		err := ok()
		if err == nil {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("%s: not within %s: %v", what, testwait.Max, err)
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-t.Context().Done():
			t.Fatal(t.Context().Err())
		}
	}
}

// WriteFile writes a private temporary file, and returns its path.
func WriteFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
