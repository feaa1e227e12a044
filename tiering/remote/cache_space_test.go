package remote

import (
	"strconv"
	"testing"

	"tidewater/internal/disk"
)

// A reader of old records must not take the space at which a broker refuses its largest producer.
func TestCacheLeavesTheOwedSpace(t *testing.T) {
	const chunk = 1 << 20
	fs := disk.NewMem(20 * chunk)
	c, err := OpenCache(CacheConfig{FS: fs, Dir: "cache", BytesMax: 100 * chunk, FreeBytesMin: 3 * chunk, OwedBytes: func() int64 { return 5 * chunk }})
	if err != nil {
		t.Fatal(err)
	}
	for i := range 20 {
		c.put([]string{strconv.Itoa(i)}, []int64{0, chunk}, disk.Alloc(chunk))
	}
	if free, err := fs.Free(); err != nil || free/chunk != 8 {
		t.Errorf("%d MiB are free, want 8; error %v", free/chunk, err)
	}
}

// Each file takes memory that no pool counts.
func TestCacheLimitsTheFilesOfTinySegments(t *testing.T) {
	c, err := OpenCache(CacheConfig{FS: disk.NewMem(2 << 30), Dir: "cache", BytesMax: 1 << 30})
	if err != nil {
		t.Fatal(err)
	}
	files := int(c.filesMax()) + 10
	for i := range files {
		c.put([]string{strconv.Itoa(i)}, []int64{0, 100}, disk.Alloc(disk.BlockBytes)[:100])
	}
	if n := c.order.Len(); n != int(c.filesMax()) || !c.anyThere([]string{strconv.Itoa(files - 1)}) {
		t.Errorf("the cache has %d of %d files, or lacks the newest", n, files)
	}
}
