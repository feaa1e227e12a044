//go:build !linux

package s3

import "os"

// writeOut does nothing here: the file's final sync writes all of it.
func writeOut(*os.File, int64, int64) error { return nil }
