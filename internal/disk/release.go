package disk

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// The space of a removed file of this size is freed in steps. If the file system reports free space
	// to the device at once (mount option discard), that takes the device about 0.4 ms per MiB, and
	// every sync waits for it.
	releaseBytes = 16 << 20
	releaseStep  = 2 << 20
	// After a step the device belongs to others for so many times as long as it took.
	releasePause = 4
	// If less space than this is free, the space of a removed file is freed at once, since the caller
	// may need it.
	releaseHurry = 4 << 30
	// How long a removed file waits for readers that still use it.
	releaseReaders = time.Minute
	releaseRetry   = 100 * time.Millisecond
)

// releaser frees the space of removed files, one file at a time, in a goroutine that runs as long
// as there are any.
type releaser struct {
	mu      sync.Mutex
	waiting []unlinkedFile
	running bool
	files   atomic.Int64 // that are held
	bytes   atomic.Int64 // of them, not given back yet
	// syncing is locked by a release that syncs a directory, and read-locked by all other syncs of
	// directories. lost is the first failed sync: the system reports the failure to one caller only,
	// but the others need it, too.
	syncing sync.RWMutex
	lost    atomic.Pointer[error]
}

// unlinkedFile is a file whose name is gone from dir, or is gone with it.
type unlinkedFile struct {
	file  *os.File
	dir   string
	size  int64
	bytes int64 // of its space; less than size if it has holes
	since time.Time
}

// Remove implements FS. The file system has the space of a large file soon, not at once.
func (d *OS) Remove(name string) error {
	full := d.path(name)
	held := d.holdLarge(nil, full, filepath.Dir(full))
	err := os.Remove(full)
	d.release(held)
	return err
}

// RemoveAll implements FS. The file system has the space of large files soon, not at once.
func (d *OS) RemoveAll(name string) error {
	full := d.path(name)
	var held []unlinkedFile
	// Remove files that cannot be checked, too. If that fails, RemoveAll returns the error.
	_ = filepath.WalkDir(full, func(at string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			held = d.holdLarge(held, at, filepath.Dir(full))
		}
		return nil
	})
	err := os.RemoveAll(full)
	if err != nil && len(held) > 0 {
		// Network file systems keep an open file in its folder under another name.
		for _, f := range held {
			d.letGo(f)
		}
		return os.RemoveAll(full)
	}
	d.release(held)
	return err
}

// holdLarge opens a file that is about to be removed, and adds it to held, so that its space stays
// until it is released. It does not if the file is small or cannot be opened, or if space or file
// descriptors are short.
func (d *OS) holdLarge(held []unlinkedFile, name, dir string) []unlinkedFile {
	info, err := os.Lstat(name)
	if err != nil || !info.Mode().IsRegular() || usedBytes(info) < releaseBytes || d.short() {
		return held
	}
	if d.releaser.files.Add(1) > releaseFiles() {
		d.releaser.files.Add(-1)
		return held
	}
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		d.releaser.files.Add(-1)
		return held
	}
	d.releaser.bytes.Add(usedBytes(info))
	return append(held, unlinkedFile{file: f, dir: dir, size: info.Size(), bytes: usedBytes(info), since: time.Now()})
}

// letGo closes a held file. The rest of its space is freed at once, or when the last reader closes
// it.
func (d *OS) letGo(f unlinkedFile) {
	_ = f.file.Close() // nothing was written through it
	d.releaser.bytes.Add(-f.bytes)
	d.releaser.files.Add(-1)
}

func (d *OS) short() bool {
	free, err := freeBytes(d.root)
	return err != nil || free < releaseHurry
}

func (d *OS) release(files []unlinkedFile) {
	if len(files) == 0 {
		return
	}
	r := &d.releaser
	r.mu.Lock()
	defer r.mu.Unlock()
	r.waiting = append(r.waiting, files...)
	if !r.running {
		r.running = true
		go d.releaseWaiting()
	}
}

// next takes the file that has waited longest; false ends the goroutine.
func (r *releaser) next() (unlinkedFile, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.waiting) == 0 {
		r.waiting, r.running = nil, false
		return unlinkedFile{}, false
	}
	f := r.waiting[0]
	r.waiting = r.waiting[1:]
	return f, true
}

func (d *OS) releaseWaiting() {
	pause := func(step time.Duration) {
		if !d.short() {
			time.Sleep(releasePause * step)
		}
	}
	for {
		f, ok := d.releaser.next()
		if !ok {
			return
		}
		if errors.Is(d.shrink(&f, pause), errRead) && time.Since(f.since) < releaseReaders {
			d.release([]unlinkedFile{f})
			time.Sleep(releaseRetry)
			continue
		}
		d.letGo(f)
	}
}

// errRead: another reader has the file open.
var errRead = errors.New("removed file is still in use")

// shrink cuts a file down, calling pause with the time that each step took. It
// leaves the file alone for as long as anybody could see it shorter than it was:
// under another name, through an open file, or after a power cut that brings the name back.
func (d *OS) shrink(f *unlinkedFile, pause func(step time.Duration)) error {
	if err := soleOwner(f.file); err != nil {
		return err
	}
	if err := d.syncRemoval(f.dir); err != nil {
		return err
	}
	for f.size > releaseStep {
		begin := time.Now()
		f.size -= releaseStep
		if err := f.file.Truncate(f.size); err != nil {
			return err
		}
		info, err := f.file.Stat()
		if err != nil {
			return err
		}
		d.releaser.bytes.Add(usedBytes(info) - f.bytes)
		f.bytes = usedBytes(info)
		pause(time.Since(begin))
	}
	return nil
}

// syncRemoval makes a removal from dir durable.
func (d *OS) syncRemoval(dir string) error {
	r := &d.releaser
	r.syncing.Lock()
	defer r.syncing.Unlock()
	return r.told(SyncDir(dir))
}

// syncHeard syncs directories for a caller, and returns errors that other syncs got.
func (d *OS) syncHeard(sync func() error) error {
	r := &d.releaser
	r.syncing.RLock()
	defer r.syncing.RUnlock()
	return r.told(sync())
}

// told stores the error of a failed sync for all later syncs of directories. It does not store a
// lack of space, because each caller gets that error until there is space.
func (r *releaser) told(err error) error {
	if failed, ok := errors.AsType[*fs.PathError](err); ok && failed.Op == "sync" && !errors.Is(full(err), ErrFull) {
		r.lost.CompareAndSwap(nil, &err)
	}
	if lost := r.lost.Load(); lost != nil && err == nil {
		return *lost
	}
	return err
}
