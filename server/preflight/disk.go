package preflight

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/dustin/go-humanize"

	"tidewater/internal/disk"
)

const (
	// freeBytesMin is twice what a journal may hold.
	freeBytesMin = 4 << 30
	// syncs is how many writes are timed. Their median should be below syncSlow, which any SSD meets.
	syncs    = 15
	syncSlow = 10 * time.Millisecond
)

// Disk is a data directory to check. The directory need not exist.
type Disk struct {
	Dir string
	// Open opens a directory as the broker does.
	Open func(dir string) (disk.FS, error)
	// TightBytes returns the free space below which a broker treats a disk of this size as short.
	TightBytes func(total int64) int64
}

// Check tests rights, file system, free space, direct I/O, and the time of a sync.
func (d Disk) Check() []Finding {
	at, info, err := nearest(d.Dir)
	var scratch string
	if err == nil {
		scratch, err = os.MkdirTemp(at, ".tidewater-check-")
	}
	if err != nil {
		return []Finding{{"directory", Failed, fmt.Sprintf("cannot write to %s: %v", d.Dir, err), "create the directory, and make the broker's user its owner"}}
	}
	defer os.RemoveAll(scratch)
	found := []Finding{passed("directory", "%s does not exist yet; the broker can create it", d.Dir)}
	if at == filepath.Clean(d.Dir) {
		// Root may write everywhere, which proves nothing about the user that the broker runs as.
		owner, ok := info.Sys().(*syscall.Stat_t)
		found[0] = passed("directory", "%s is writable", d.Dir).or(ok && os.Geteuid() == 0 && owner.Uid != 0, Warning,
			"the directory has another owner than root: run this check and the broker as that user")
	}
	if kind := unfitFileSystem(at); kind != "" {
		found = append(found, Finding{"file system", Warning, d.Dir + " is on " + kind, "use XFS or ext4 on a local disk or a block volume"})
	}
	files, err := d.Open(scratch)
	var took time.Duration
	if err == nil {
		took, err = timeSyncs(files)
	}
	if err != nil {
		return append(found, Finding{"sync", Failed, fmt.Sprintf("cannot write and sync a file in %s: %v", at, err), "free space on the disk, or replace it"})
	}
	direct := passed("direct I/O", "%s supports it", d.Dir)
	if !files.Direct() {
		direct = Finding{"direct I/O", Warning, d.Dir + " does not support it; the broker uses the page cache", "for steady latency, use XFS or ext4 on Linux"}
	}
	sync := passed("sync", "%s: a write and its sync take %s", d.Dir, took.Round(10*time.Microsecond))
	return append(found, d.space(files), direct,
		sync.or(took > syncSlow, Warning, "each write with acks=all waits this long: use an SSD that other programs do not load"))
}

// nearest returns dir, or the closest directory above it that exists.
func nearest(dir string) (string, fs.FileInfo, error) {
	for dir = filepath.Clean(dir); ; dir = filepath.Dir(dir) {
		info, err := os.Stat(dir)
		if !errors.Is(err, fs.ErrNotExist) || dir == filepath.Dir(dir) {
			return dir, info, err
		}
	}
}

func (d Disk) space(files disk.FS) Finding {
	free, errFree := files.Free()
	total, errTotal := files.Total()
	if errFree != nil || errTotal != nil || total == math.MaxInt64 {
		return Finding{Check: "free space", Status: Skipped, Detail: d.Dir + ": the system does not report it"}
	}
	want := max(freeBytesMin, d.TightBytes(total))
	return passed("free space", "%s: %s of %s", d.Dir, size(free), size(total)).
		or(free < want, Warning, "free at least "+size(want)+", or use a larger disk; a broker slows producers on a nearly full disk")
}

// timeSyncs returns the median time to overwrite a block and sync it, as the journal does.
func timeSyncs(files disk.FS) (_ time.Duration, err error) {
	f, err := files.Create("sync")
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	block := disk.Alloc(disk.BlockBytes)
	took := make([]time.Duration, syncs)
	for i := range took {
		began := time.Now()
		if _, err := f.WriteAt(block, 0); err != nil {
			return 0, err
		}
		if err := f.Sync(); err != nil {
			return 0, err
		}
		took[i] = time.Since(began)
	}
	slices.Sort(took)
	return took[syncs/2], nil
}

func size(bytes int64) string { return humanize.IBytes(uint64(bytes)) }
