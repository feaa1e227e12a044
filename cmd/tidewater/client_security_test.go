package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/spf13/cobra"
)

// A command with several clients reads its password once, because the file may be a pipe.
func TestPasswordIsReadOnce(t *testing.T) {
	path := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(path, []byte("horse\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c := &cobra.Command{}
	c.SetContext(t.Context())
	c.Flags().String("user", "", "")
	c.Flags().String("password-file", "", "")
	if err := c.ParseFlags([]string{"--user=ada", "--password-file=" + path}); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if _, password, err := userAndPassword(c); password != "horse" {
			t.Fatalf("the password is %q: %v", password, err)
		}
		_ = os.Remove(path)
	}
}
