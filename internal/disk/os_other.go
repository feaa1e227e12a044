//go:build !linux

package disk

import (
	"errors"
	"io/fs"
	"math"
	"os"
)

// openDirect is 0 where there is no flag of direct I/O: the page cache serves.
const openDirect = 0

func dataSync(f *os.File) error { return f.Sync() }

func allocate(*os.File, int64) error { return errors.ErrUnsupported }

func punch(*os.File, int64, int64) error { return errors.ErrUnsupported }

func usedBytes(info fs.FileInfo) int64 { return info.Size() }

// freeBytes claims no bound where it cannot be asked; a full disk still shows
// as ErrFull at the write.
func freeBytes(string) (int64, error) { return math.MaxInt64, nil }

func totalBytes(string) (int64, error) { return math.MaxInt64, nil }

// releaseFiles is 0: no removed file is held.
func releaseFiles() int64 { return 0 }

// soleOwner always returns an error, so removed files are freed at once.
func soleOwner(*os.File) error { return errors.ErrUnsupported }

// hugePages does nothing on this system.
func hugePages([]byte) {}
