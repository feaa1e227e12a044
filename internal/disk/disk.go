// Package disk is the file system for the log: aligned writes that go to the device, and explicit
// syncs of files and directories. What was synced survives a power cut.
//
// There are three implementations. OS uses direct I/O, or the page cache on file systems without
// it. Mem is in memory: after Crash it has what was synced, and maybe some of the rest. Fault wraps
// one of these, and injects errors, torn writes and delays by file name.
//
// The package starts one goroutine, in which OS frees the space of large removed files. Files are
// safe for concurrent ReadAt. All other calls of a File have one caller at a time.
package disk

import (
	"errors"
	"io"
)

// BlockBytes is the alignment of offsets, lengths and memory for File.WriteAt
// and File.ReadAt on a file opened for direct I/O.
const BlockBytes = 4096

var (
	// ErrLocked: another process uses the directory. The caller names the directory and stops.
	ErrLocked = errors.New("directory is in use by another process")
	// ErrFull: no space left. The caller refuses new writes with a retriable error, and continues to
	// serve reads.
	ErrFull = errors.New("disk is full")
)

// FS is one disk: names are slash-separated and relative to its root.
// A missing name is fs.ErrNotExist.
type FS interface {
	// Open opens an existing file. Create creates one, and returns fs.ErrExist if it exists. Both use
	// direct I/O if the file system supports it.
	Open(name string) (File, error)
	Create(name string) (File, error)
	// Rename replaces to; it lasts once SyncDir of the directory returned.
	Rename(from, to string) error
	Remove(name string) error
	RemoveAll(name string) error
	MkdirAll(dir string) error
	// List returns the names in dir, without the path, sorted.
	List(dir string) ([]string, error)
	// SyncDir makes creations, renames and removals in dir durable.
	SyncDir(dir string) error
	// Free is the number of bytes that can still be written.
	Free() (int64, error)
	// Total is the size of the file system in bytes, less what only the system may use;
	// math.MaxInt64 where it is not known.
	Total() (int64, error)
	// Direct reports whether direct I/O is in use (known after the first Open or Create).
	Direct() bool
	// Sparse reports whether the file system supports File.Allocate and File.Punch.
	Sparse() bool
}

// File is an open file.
type File interface {
	// ReadAt and WriteAt need block-aligned offsets and lengths. Memory from Alloc avoids a copy. At
	// the end of the file, ReadAt returns io.EOF with the bytes that it has read.
	io.ReaderAt
	io.WriterAt
	// Sync makes the data written so far durable (fdatasync). After an error
	// the state on disk is unknown: the caller stops using the disk.
	Sync() error
	// Truncate sets the size; growth reads as zeros.
	Truncate(size int64) error
	// Allocate reserves space for the first size bytes without writing them, and grows the file to
	// that size. Data stays, and new space reads as zeros. Later writes there do not fail with ErrFull.
	Allocate(size int64) error
	// Punch frees the whole blocks [off, off+n), which then read as zeros. The size stays.
	Punch(off, n int64) error
	Size() (int64, error)
	Close() error
}
