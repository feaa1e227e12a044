// Package tablefile is the only way by which the files of Iceberg tables reach Iceberg's library.
// Users write these files, and the library decodes them without limits: a file of a hundred
// kilobytes can end the process, and each process after it that reads the same table.
//
//	manifest, manifest list ▸ Budget.Open ▸ a plain copy, within limits ▸ library
//	manifest, manifest list ▸ Edit ▸ the same file with other paths (bucket move)
//	metadata file, request  ▸ Measure ▸ within limits ▸ library
//	the broker's data file  ▸ OpenParquet ▸ checked footer and pages ▸ library
//	any data or delete file ▸ Rows.Open ▸ checked footer, chunks and vectors ▸ library ▸ Allocator
//
// The limits are on the decoded size. docs/formats/table-limits.md has the main ones. A test in
// test/lint fails if another package calls the library's decoders.
//
// There are no goroutines. Semaphores limit how many large manifests and data files the process has
// open. The process also shares a small cache of parsed Avro schemas.
package tablefile

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
)

// ErrRefused means that a file is malformed or passes a limit. Reading it again does not help.
var ErrRefused = errors.New("file is refused")

func refused(why error) error { return fmt.Errorf("%w: %w", ErrRefused, why) }

// LibraryError wraps an error of a library's decoder in ErrRefused. It returns nil, the error of an
// Open, and that of a context unchanged. A library can turn a failed read into text, so a caller
// with Rows gives precedence to Rows.Err.
func LibraryError(err error) error {
	_, opening := errors.AsType[*fs.PathError](err)
	if err == nil || opening || errors.Is(err, ErrRefused) || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	return refused(err)
}

// CutError replaces a very long error by its start, wrapped in ErrRefused. Libraries quote strings
// of a file, which can have megabytes, and each table keeps its last error.
func CutError(err error) error {
	const bytesMax = 8 << 10
	if err == nil || len(err.Error()) <= bytesMax {
		return err
	}
	return fmt.Errorf("%w: %.2048s", ErrRefused, err.Error())
}
