package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// ReserveFile occupies space that a broker gives back when its disk is full. It has no content.
const ReserveFile = "reserve"

const (
	// reserveBytes is the full size of the reserve. Half of it is for starts only, because another
	// process may take all space that a running broker gives back.
	reserveBytes = 16 << 20
	// WorkingBytes is the free space that the reserve provides. A start needs about half of it.
	WorkingBytes = 4 << 20
)

// ReleaseReserve shrinks the reserve of a locked directory until WorkingBytes are free, or nothing
// is left. A start calls it before its first write.
func ReleaseReserve(dir string) error { return resizeReserve(dir, 0, false) }

// AdjustReserve is ReleaseReserve for a running broker. It keeps half of the reserve, and creates
// or refills the reserve if there is space. It does nothing where files cannot be preallocated.
func AdjustReserve(dir string) error { return resizeReserve(dir, reserveBytes/2, true) }

func resizeReserve(dir string, keep int64, refill bool) error {
	free, err := freeBytes(dir)
	if err != nil {
		return err
	}
	name, size := filepath.Join(dir, ReserveFile), int64(0)
	if info, err := os.Stat(name); err == nil {
		size = usedBytes(info) // a copy of the directory may have holes
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	// Between one and two times WorkingBytes nothing changes, so the size does not oscillate.
	switch surplus := free - 2*WorkingBytes; {
	case free < WorkingBytes && size > keep:
		err = os.Truncate(name, max(size-RoundUp(WorkingBytes-free), keep))
	case refill && surplus > 0 && size < reserveBytes:
		err = allocateFile(name, size+min(surplus, reserveBytes-size))
	}
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return fmt.Errorf("resize the reserve of disk space: %w", full(err))
	}
	return nil
}

func allocateFile(name string, size int64) error {
	f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(allocate(f, size), f.Close())
}
