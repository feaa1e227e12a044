package guest

// This file bounds the cache of compiled modules. Each module has a folder that is named by its
// hash. The cache is only an aid: if anything fails here, the child compiles the module.

import (
	"crypto/sha256"
	"encoding/hex"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"tidewater/internal/disk"
)

const (
	// cacheBytesMax has room for about 25 modules that were written in Go.
	cacheBytesMax = 256 << 20
	// With less free space there is no cache, because its files count for no user.
	cacheFreeBytesMin = 4 * cacheBytesMax
	// entryBytesMin is what an entry counts at least. That limits the number of folders.
	entryBytesMin = 1 << 20
)

// cacheEntry returns the folder for a module, and marks it as used.
func cacheEntry(dir string, code []byte) string {
	sum := sha256.Sum256(code)
	entry, now := filepath.Join(dir, hex.EncodeToString(sum[:])), time.Now()
	_ = os.MkdirAll(entry, 0o700)
	_ = os.Chtimes(entry, now, now)
	return entry
}

// cacheLimit returns how many bytes the cache may have on the disk of dir.
func cacheLimit(dir string, freeBytesMin int64) int64 {
	if free, err := disk.FreeBytes(dir); err != nil || free <= freeBytesMin {
		return 0
	}
	return cacheBytesMax
}

// trimCache keeps the entries that were used last, up to bytesMax.
func trimCache(dir string, bytesMax int64) {
	listed, _ := os.ReadDir(dir)
	var entries []fs.FileInfo
	for _, e := range listed {
		sum, notHex := hex.DecodeString(e.Name())
		if info, err := e.Info(); err == nil && notHex == nil && len(sum) == sha256.Size {
			entries = append(entries, info)
		}
	}
	slices.SortFunc(entries, func(a, b fs.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	for _, e := range entries {
		entry := filepath.Join(dir, e.Name())
		if size := max(disk.DirBytes(entry), entryBytesMin); size <= bytesMax {
			bytesMax -= size
		} else {
			_ = os.RemoveAll(entry)
		}
	}
}
