package drill

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/metrics"
	"time"

	"tidewater/internal/disk"
	"tidewater/internal/loop"
	"tidewater/internal/objstore"
)

// Limits bound a drill. One that passes a limit ends and fails. 0 is no limit.
type Limits struct {
	// CPUs is only reported: the limit holds for the whole process, so the caller sets it.
	CPUs int `json:"cpus"`
	// MemoryBytes is for what the Go runtime of the process holds, and DiskBytes for the drill's
	// directory. Both are measured every watchEvery.
	MemoryBytes int64 `json:"memory_bytes"`
	DiskBytes   int64 `json:"disk_bytes"`
	// ReadBytes is for objects read from the bucket.
	ReadBytes int64 `json:"read_bytes"`
}

// watchEvery is the pause between two measurements of memory and disk.
const watchEvery = 250 * time.Millisecond

// watcher ends a drill that passes a limit.
type watcher struct {
	limits Limits
	dir    string
	store  *objstore.ReadOnly
	cancel context.CancelFunc
	done   chan struct{}

	// The goroutine owns what follows until done is closed.
	memoryBytes, diskBytes int64 // the highest so far
	passed                 error
}

// watch returns a context that ends when a limit is passed. The caller must call stop.
func watch(ctx context.Context, limits Limits, dir string, store *objstore.ReadOnly) (context.Context, *watcher) {
	w := &watcher{limits: limits, dir: dir, store: store, done: make(chan struct{})}
	ctx, w.cancel = context.WithCancel(ctx)
	go func() {
		defer close(w.done)
		_ = loop.Every(ctx, watchEvery, w.measure) // ends only with ctx
	}()
	return ctx, w
}

// stop measures a last time, and returns which limit was passed, nil for none.
func (w *watcher) stop() error {
	w.cancel()
	<-w.done
	w.measure()
	return w.passed
}

func (w *watcher) measure() {
	w.memoryBytes, w.diskBytes = max(w.memoryBytes, memoryBytes()), max(w.diskBytes, disk.DirBytes(w.dir))
	switch l := w.limits; {
	case w.passed != nil:
	case w.store.Usage().Limited:
		w.passed = fmt.Errorf("the drill must read more than its limit of %s from the bucket: raise --drill-read-max, or verify fewer --samples",
			size(l.ReadBytes))
	case l.MemoryBytes > 0 && w.memoryBytes > l.MemoryBytes:
		w.passed = fmt.Errorf("the drill uses %s of memory, its limit is %s: raise --drill-memory-max", size(w.memoryBytes), size(l.MemoryBytes))
	case l.DiskBytes > 0 && w.diskBytes > l.DiskBytes:
		w.passed = fmt.Errorf("the drill uses %s of disk, its limit is %s: raise --drill-disk-max", size(w.diskBytes), size(l.DiskBytes))
	}
	if w.passed != nil {
		w.cancel()
	}
}

// memoryBytes returns the memory that counts for the Go runtime's own limit.
func memoryBytes() int64 {
	s := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(s)
	return int64(s[0].Value.Uint64() - s[1].Value.Uint64())
}

const (
	// dirPrefix begins the name of a drill's directory.
	dirPrefix = "tidewater-drill-"
	// markFile is in a drill's directory once the drill has locked it. No other directory is deleted.
	markFile = "DRILL"
)

// makeDir creates and locks a private directory in parent. It first deletes those of drills that
// were killed.
func makeDir(parent string) (dir string, remove func() error, err error) {
	marks, _ := fs.Glob(os.DirFS(parent), dirPrefix+"*/"+markFile) // fails only for a bad pattern
	for _, mark := range marks {
		old := filepath.Join(parent, filepath.Dir(mark))
		if info, err := os.Lstat(old); err != nil || !info.IsDir() {
			continue // a link may lead anywhere
		}
		// The lock fails if the drill still runs, or belongs to another user.
		if unlock, err := disk.Lock(old); err == nil {
			_ = errors.Join(os.RemoveAll(old), unlock()) // the next drill tries again
		}
	}
	if dir, err = os.MkdirTemp(parent, dirPrefix); err != nil {
		return "", nil, fmt.Errorf("create the drill's directory: %w: set --drill-dir to a directory that you may write to", err)
	}
	unlock, err := disk.Lock(dir)
	if err != nil {
		return "", nil, errors.Join(err, os.RemoveAll(dir))
	}
	remove = func() error { return errors.Join(os.RemoveAll(dir), unlock()) }
	if err := os.WriteFile(filepath.Join(dir, markFile), nil, 0o600); err != nil {
		return "", nil, errors.Join(err, remove())
	}
	return dir, remove, nil
}
