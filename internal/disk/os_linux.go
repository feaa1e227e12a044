package disk

import (
	"fmt"
	"io/fs"
	"os"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// openDirect is the flag of direct I/O.
const openDirect = unix.O_DIRECT

// dataSync makes the file's data and the metadata needed to read it durable.
func dataSync(f *os.File) error { return call(f, "fdatasync", unix.Fdatasync) }

func allocate(f *os.File, size int64) error {
	return call(f, "allocate", func(fd int) error { return unix.Fallocate(fd, 0, 0, size) })
}

func punch(f *os.File, off, n int64) error {
	return call(f, "punch a hole in", func(fd int) error {
		return unix.Fallocate(fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, off, n)
	})
}

// call makes a system call on a file, and repeats it if a signal interrupts it.
func call(f *os.File, what string, do func(fd int) error) error {
	conn, err := f.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	if err := conn.Control(func(fd uintptr) {
		for {
			if failed = do(int(fd)); failed != unix.EINTR {
				return
			}
		}
	}); err != nil {
		return err
	}
	if failed != nil {
		return fmt.Errorf("%s %s: %w", what, f.Name(), failed)
	}
	return nil
}

// usedBytes returns the space that a file takes: its size, less its holes.
func usedBytes(info fs.FileInfo) int64 {
	const statBlockBytes = 512
	return min(info.Size(), info.Sys().(*syscall.Stat_t).Blocks*statBlockBytes)
}

// freeBytes is what an ordinary user may still write below dir.
func freeBytes(dir string) (int64, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0, fmt.Errorf("statfs %s: %w", dir, err)
	}
	return usableBytes(&st), nil
}

// reservedInodes are for the files that a start creates.
const reservedInodes = 256

// usableBytes also counts inodes, which small files use up first: a file system with a tenth of its
// inodes left has at most a tenth of its space left. So all limits of space protect both.
func usableBytes(st *unix.Statfs_t) int64 {
	blocks := st.Bavail
	if st.Files > 2*reservedInodes && st.Ffree < st.Files/2 { // btrfs reports none
		left := max(float64(st.Ffree)-reservedInodes, 0) / float64(st.Files)
		blocks = min(blocks, uint64(left*float64(st.Blocks-st.Bfree+st.Bavail)))
	}
	return int64(blocks) * st.Bsize
}

// totalBytes leaves out the blocks that are kept for root, as df does for its percentage.
func totalBytes(dir string) (int64, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0, fmt.Errorf("statfs %s: %w", dir, err)
	}
	return int64(st.Blocks-st.Bfree+st.Bavail) * st.Bsize, nil
}

// releaseFiles is how many removed files may be held open: a small part of what the process may
// have.
var releaseFiles = sync.OnceValue(func() int64 {
	var most unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &most) != nil {
		return 0
	}
	return int64(min(most.Cur/32, 1000))
})

// soleOwner returns errRead unless f has been removed and no other process or file descriptor has
// it open. The kernel grants a write lease only then.
func soleOwner(f *os.File) error {
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return err
	}
	if st.Nlink > 0 {
		return fmt.Errorf("%s has another name", f.Name())
	}
	_, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_WRLCK)
	if err == unix.EAGAIN {
		return errRead
	}
	return err
}

// hugePages requests huge pages for b, even where small pages are already mapped. This only affects
// speed, so errors are ignored.
func hugePages(b []byte) {
	_ = unix.Madvise(b, unix.MADV_HUGEPAGE)
	_ = unix.Madvise(b, unix.MADV_COLLAPSE)
}
