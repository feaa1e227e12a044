// Package secretfile creates the keys and tokens of a development cluster. A crash leaves the whole
// file or none.
package secretfile

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"tidewater/internal/disk"
)

// secretBytes is what a key ring requires.
const secretBytes = 32

// Ensure creates a file with one line of random bytes in base64, which only its owner can read. It
// leaves an existing file as it is.
func Ensure(path string) error {
	_, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		err = create(path)
	}
	if err != nil {
		return fmt.Errorf("create %s: %w", path, err)
	}
	return nil
}

func create(path string) error {
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	f, err := os.CreateTemp(dir, ".secret-")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	secret := make([]byte, secretBytes)
	rand.Read(secret)
	_, err = fmt.Fprintln(f, base64.StdEncoding.EncodeToString(secret))
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	// A link never replaces the secret of a process that was faster. Some file systems have no links.
	if err := os.Link(f.Name(), path); err != nil && !errors.Is(err, fs.ErrExist) {
		if err := os.Rename(f.Name(), path); err != nil {
			return err
		}
	}
	return disk.SyncDir(dir)
}
