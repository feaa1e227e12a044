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
