package server

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

// privateFrom reports each file of a data directory that another user of the machine could read, if
// everybody may enter the data directory itself.
func privateFrom(t *testing.T, dir string) {
	t.Helper()
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := e.Info()
		switch {
		case err != nil:
			return err
		case e.IsDir() && info.Mode()&0o011 == 0: // nobody else gets further
			return fs.SkipDir
		case !e.IsDir() && info.Mode()&0o044 != 0:
			t.Errorf("other users can read %s (%s)", path, info.Mode())
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// Other users of the machine can read no file of a data directory, even if its operator lets
// everybody enter it. This also holds for a directory whose controller's store was created for
// everybody.
func TestDataDirectoryIsPrivate(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t.TempDir())
	n := openNode(t, cfg)
	n.topic("t", 1, nil)
	n.fill("t", 0, 0, 10)
	privateFrom(t, cfg.DataDir)
	n.close()

	store := filepath.Join(cfg.DataDir, "controller")
	files, err := os.ReadDir(store)
	if err != nil || len(files) == 0 {
		t.Fatalf("the controller's store has %d files, %v", len(files), err)
	}
	for _, f := range files {
		if info, err := f.Info(); err != nil || info.Mode()&0o077 != 0 && info.Size() > 0 { // LOCK is empty
			t.Errorf("%s has mode %s, %v", f.Name(), info.Mode(), err)
		}
		if err := os.Chmod(filepath.Join(store, f.Name()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Chmod(store, 0o755); err != nil {
		t.Fatal(err)
	}
	openNode(t, cfg)
	privateFrom(t, cfg.DataDir)
}
