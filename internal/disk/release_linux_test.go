package disk

import (
	"errors"
	"io/fs"
	"os"
	"syscall"
	"testing"
	"time"
)

// largeFile makes a file that is large enough to be released in steps.
func largeFile(t *testing.T, d *OS, name string) {
	t.Helper()
	f, err := d.Create(name)
	must(t, err)
	for at := int64(0); at < releaseBytes; at += releaseStep {
		write(t, f, Alloc(releaseStep), at)
	}
	must(t, f.Close())
}

// unlinked removes a file's name while it is held for its release, as Remove does where there is
// room.
func unlinked(t *testing.T, d *OS, name string) *unlinkedFile {
	t.Helper()
	f, err := os.OpenFile(d.path(name), os.O_RDWR, 0)
	must(t, err)
	must(t, os.Remove(d.path(name)))
	return &unlinkedFile{file: f, dir: d.root, size: releaseBytes, bytes: releaseBytes}
}

// The space of a large file is freed in small steps with pauses. Freeing half a gigabyte at once
// blocks every sync on the device for a quarter of a second.
func TestLargeFilesAreReleasedInSteps(t *testing.T) {
	d := newOS(t)
	largeFile(t, d, "f")
	f := unlinked(t, d, "f")
	defer f.file.Close()
	var sizes []int64
	must(t, d.shrink(f, func(time.Duration) {
		info, err := f.file.Stat()
		must(t, err)
		sizes = append(sizes, info.Size())
	}))
	if len(sizes) != releaseBytes/releaseStep-1 || sizes[0] != releaseBytes-releaseStep || sizes[len(sizes)-1] != releaseStep {
		t.Errorf("sizes %v, want steps of %d", sizes, releaseStep)
	}
}

// Whoever still reads a removed segment, and whoever gave it a second name for a backup, reads all
// of it.
func TestRemovedFilesStayWholeForOthers(t *testing.T) {
	d := newOS(t)
	t.Run("reader", func(t *testing.T) {
		largeFile(t, d, "read")
		reader, err := d.Open("read")
		must(t, err)
		f := unlinked(t, d, "read")
		defer f.file.Close()
		if err := d.shrink(f, func(time.Duration) {}); !errors.Is(err, errRead) {
			t.Errorf("with a reader: %v", err)
		}
		if size, err := reader.Size(); err != nil || size != releaseBytes {
			t.Errorf("the reader sees %d bytes, %v", size, err)
		}
		must(t, reader.Close())
		if err := d.shrink(f, func(time.Duration) {}); err != nil {
			t.Errorf("when the reader is gone: %v", err)
		}
	})
	t.Run("second name", func(t *testing.T) {
		largeFile(t, d, "linked")
		must(t, os.Link(d.path("linked"), d.path("backup")))
		f := unlinked(t, d, "linked")
		defer f.file.Close()
		if d.shrink(f, func(time.Duration) {}) == nil {
			t.Error("a file with another name was cut")
		}
		if info, err := os.Stat(d.path("backup")); err != nil || info.Size() != releaseBytes {
			t.Errorf("the other name has %v, %v", info, err)
		}
	})
}

// The system tells of a failed sync once. If it tells the release, those who count on the directory
// hear of it all the same.
func TestFailedSyncIsNotKeptFromOthers(t *testing.T) {
	d := newOS(t)
	must(t, d.SyncDir("."))
	largeFile(t, d, "f")
	f := unlinked(t, d, "f")
	defer f.file.Close()
	f.dir = os.DevNull // opens, and refuses a sync
	if d.shrink(f, func(time.Duration) {}) == nil {
		t.Fatal("the sync did not fail")
	}
	if size, err := f.file.Seek(0, 2); err != nil || size != releaseBytes {
		t.Errorf("the file was cut to %d bytes, %v", size, err)
	}
	if d.SyncDir(".") == nil || d.MkdirAll("new") == nil {
		t.Error("nobody else hears of it")
	}
}

// A sync that finds no room fails for its caller alone: there may be room the next time.
func TestFullDiskIsNotAFailedSync(t *testing.T) {
	d := newOS(t)
	noRoom := func() error { return &fs.PathError{Op: "sync", Path: d.root, Err: syscall.ENOSPC} }
	if err := d.syncHeard(noRoom); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("the caller is told %v", err)
	}
	must(t, d.SyncDir("."))
}

// Names are gone when Remove and RemoveAll return. What is held waits for the sync of the directory
// that had the name, without which a power cut could bring back a short file, and all is let go in
// the end.
func TestRemovedNamesAreGoneAtOnce(t *testing.T) {
	d := newOS(t)
	must(t, d.MkdirAll("dir/below"))
	must(t, d.MkdirAll("other"))
	for _, name := range []string{"other/one", "dir/two", "dir/below/three"} {
		largeFile(t, d, name)
	}
	d.releaser.running = true // by the test, below
	must(t, d.Remove("other/one"))
	must(t, d.RemoveAll("dir"))
	for _, name := range []string{"other/one", "dir"} {
		if _, err := os.Stat(d.path(name)); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if err := d.Remove("other/one"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("removed twice: %v", err)
	}
	for _, f := range d.releaser.waiting { // none where room is short
		want := d.root
		if f.file.Name() == d.path("other/one") {
			want = d.path("other")
		}
		if f.dir != want {
			t.Errorf("%s waits for %s, want %s", f.file.Name(), f.dir, want)
		}
	}
	d.releaseWaiting()
	if files, bytes := d.releaser.files.Load(), d.releaser.bytes.Load(); files != 0 || bytes != 0 || d.releaser.running {
		t.Errorf("%d files of %d bytes are still held", files, bytes)
	}
}
