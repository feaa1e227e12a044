// Package tablefile is the only way by which the files of Iceberg tables reach Iceberg's library.
// Users write these files, and the library decodes them without limits: a file of a hundred
// kilobytes can end the process, and each process after it that reads the same table.
//
//	manifest, manifest list ▸ Budget.Open ▸ a plain copy, within limits ▸ library
//	manifest, manifest list ▸ Edit ▸ the same file with other paths (bucket move)
//	metadata file, request  ▸ Measure ▸ within limits ▸ library
//	data file, in a broker  ▸ OpenParquet ▸ checked footer and pages ▸ library
//
// The limits are on the decoded size. docs/formats/table.md lists them. A test in internal/lint
// fails if another package calls the library's decoders.
//
// There are no goroutines. A semaphore limits how many large manifests the process has open.
package tablefile

import (
	"errors"
	"fmt"
)

// ErrRefused means that a file is malformed or passes a limit. Reading it again does not help.
var ErrRefused = errors.New("file is refused")

func refused(why error) error { return fmt.Errorf("%w: %w", ErrRefused, why) }
