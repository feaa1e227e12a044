package main

import (
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"tidewater/broker/replicas/datadir"
)

// The check accepts good settings without creating the data directory, and names each fault of bad
// ones with its remedy.
func TestCheckSaysWhatToChange(t *testing.T) {
	t.Parallel()
	dir, bucket := filepath.Join(t.TempDir(), "data"), t.TempDir()
	good := []string{"check", "--data-dir", dir, "--kafka-addr", "127.0.0.1:0", "--admin-addr", "", "--catalog-addr", "", "--memory", "64MiB"}
	if out := must(t, "", append(good, "--bucket", "file://"+bucket)...); !strings.Contains(out, "conditional writes") {
		t.Errorf("the bucket was not checked:\n%s", out)
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatalf("the check has created the data directory: %v", err)
	}
	if err := datadir.NewIdentity(7).Save(dir); err != nil {
		t.Fatal(err)
	}
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	out, said, err := cli(t, "", append(good, "--admin-addr", taken.Addr().String(), "--bucket", "file://"+bucket+"/missing")...)
	if exit := (*exec.ExitError)(nil); !errors.As(err, &exit) || exit.ExitCode() != exitDifference || !strings.Contains(said, "3 checks failed") {
		t.Errorf("the check ends with %v and says %q:\n%s", err, said, out)
	}
	for _, want := range []string{"belongs to node 7", "or change admin-addr", "that the bucket exists"} {
		if !strings.Contains(out, want) {
			t.Errorf("the output lacks %q:\n%s", want, out)
		}
	}
}
