package s3

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// writeOut writes a range of a file to the device, and waits for that. It does not make the range
// durable.
func writeOut(f *os.File, offset, length int64) error {
	err := unix.SyncFileRange(int(f.Fd()), offset, length, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT)
	// Some sandboxes lack the call. Any other error counts, since the final sync may not repeat it.
	if errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return os.NewSyscallError("sync_file_range", err)
}
