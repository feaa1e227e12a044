package restore

import (
	"context"
	"fmt"
	"os"
	"sync"

	"golang.org/x/sync/semaphore"

	"tidewater/internal/disk"
	"tidewater/internal/record"
)

const (
	// transferBytesMax bounds the tail objects and segments that are in memory at a time. A larger one
	// is there alone.
	transferBytesMax = 96 << 20
	// scratchMemoryBytes is how much of the scratch space is in memory. Most restores need no file.
	scratchMemoryBytes = 8 << 20
	// scratchFreeBytesMin is the least space that batches leave free on the disk.
	scratchFreeBytesMin = 256 << 20
)

// Workspace bounds the memory of one restore. It has a budget for the objects in transfer, and an
// append-only scratch space for the contents of tail objects. Nothing in it has to survive a crash.
// It is safe for concurrent use.
type Workspace struct {
	dir      string
	transfer *semaphore.Weighted

	mu sync.Mutex // held while the file is created, but not while it is read or written
	// The scratch space is front, followed by the file. front does not grow once the file exists.
	front []byte
	file  *os.File
	size  int64
	// batchBytesMax is the size from which the scratch space takes no more batches.
	batchBytesMax int64
	copies        map[record.PartitionID]tailCopy
}

// place is a range of the scratch space.
type place struct{ at, bytes int64 }

// NewWorkspace returns a workspace that creates its file in dir when it needs one. An empty dir is
// the system's temporary directory. The caller must call Close.
func NewWorkspace(dir string) *Workspace {
	if dir == "" {
		dir = os.TempDir()
	}
	return &Workspace{dir: dir, transfer: semaphore.NewWeighted(transferBytesMax), copies: map[record.PartitionID]tailCopy{}}
}

// Close removes the file. If that fails, the file stays until its directory is emptied.
func (w *Workspace) Close() {
	if w.file != nil {
		_ = w.file.Close()
		_ = os.Remove(w.file.Name())
	}
}

// reserve waits until the budget has room for an object. The caller must call release before it
// reserves again.
func (w *Workspace) reserve(ctx context.Context, bytes int64) (release func(), _ error) {
	bytes = min(bytes, transferBytesMax)
	if err := w.transfer.Acquire(ctx, bytes); err != nil {
		return nil, err
	}
	return func() { w.transfer.Release(bytes) }, nil
}

// takesBatches reports whether the disk has room for more batches.
func (w *Workspace) takesBatches() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.file == nil || w.size < w.batchBytesMax
}

// write appends p to the scratch space.
func (w *Workspace) write(p []byte) (place, error) {
	w.mu.Lock()
	to := place{w.size, int64(len(p))}
	var err error
	if w.file == nil && to.at+to.bytes <= scratchMemoryBytes {
		w.front = append(w.front, p...)
	} else if w.file == nil {
		err = w.create()
	}
	if err == nil {
		w.size += to.bytes
	}
	file, skip := w.file, int64(len(w.front))
	w.mu.Unlock()
	if file != nil {
		_, err = file.WriteAt(p, to.at-skip)
	}
	if err != nil {
		return place{}, fmt.Errorf("write scratch file in %s: %w", w.dir, err)
	}
	return to, nil
}

func (w *Workspace) create() error {
	if err := os.MkdirAll(w.dir, 0o700); err != nil {
		return err
	}
	free, err := disk.FreeBytes(w.dir)
	if err != nil {
		return err
	}
	// The other half is for a broker on the same disk, or for the segments of a rehearsal.
	w.batchBytesMax = (free - scratchFreeBytesMin) / 2
	w.file, err = os.CreateTemp(w.dir, "tidewater-tails-")
	return err
}

// read fills p from the scratch space. The range lies within that of one write.
func (w *Workspace) read(p []byte, at int64) error {
	w.mu.Lock()
	front, file := w.front, w.file
	w.mu.Unlock()
	if at < int64(len(front)) {
		copy(p, front[at:])
		return nil
	}
	if _, err := file.ReadAt(p, at-int64(len(front))); err != nil {
		return fmt.Errorf("read scratch file in %s: %w", w.dir, err)
	}
	return nil
}

// writeAll appends parts to the scratch space, and returns their positions: -1 for an empty one.
func (w *Workspace) writeAll(parts [][]byte) ([]int64, error) {
	const gatherBytes = 256 << 10 // small parts share a write of up to this size
	positions := make([]int64, 0, len(parts))
	var buffer []byte
	for len(parts) > 0 {
		n, p := 1, parts[0]
		if len(p) < gatherBytes {
			for n, buffer = 0, buffer[:0]; n < len(parts) && len(buffer)+len(parts[n]) <= gatherBytes; n++ {
				buffer = append(buffer, parts[n]...)
			}
			p = buffer
		}
		to, err := w.write(p)
		if err != nil {
			return nil, err
		}
		for _, part := range parts[:n] {
			if len(part) == 0 {
				positions = append(positions, -1)
				continue
			}
			positions = append(positions, to.at)
			to.at += int64(len(part))
		}
		parts = parts[n:]
	}
	return positions, nil
}
