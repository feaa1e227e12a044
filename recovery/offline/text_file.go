package offline

import (
	"errors"

	"tidewater/internal/disk"
)

// textBufferBytes is the size of a write to a textFile, a multiple of disk.BlockBytes.
const textBufferBytes = 64 << 10

// textFile writes a file of any length to a disk.FS, which accepts whole blocks only.
type textFile struct {
	file    disk.File
	buffer  []byte // follows the written bytes
	written int64
}

// createText creates a file that does not exist yet.
func createText(fs disk.FS, name string) (*textFile, error) {
	file, err := fs.Create(name)
	if err != nil {
		return nil, err
	}
	return &textFile{file: file, buffer: disk.Alloc(textBufferBytes)[:0]}, nil
}

// Write implements io.Writer. After an error, only Close may be called.
func (f *textFile) Write(p []byte) (n int, _ error) {
	for n < len(p) {
		copied := copy(f.buffer[len(f.buffer):textBufferBytes], p[n:])
		f.buffer, n = f.buffer[:len(f.buffer)+copied], n+copied
		if len(f.buffer) == textBufferBytes {
			if _, err := f.file.WriteAt(f.buffer, f.written); err != nil {
				return n, err
			}
			f.buffer, f.written = f.buffer[:0], f.written+textBufferBytes
		}
	}
	return n, nil
}

// Close writes the rest, and makes the contents durable. The caller syncs the directory.
func (f *textFile) Close() error {
	// The last block is written whole, and the file is then cut to its length.
	_, err := f.file.WriteAt(f.buffer[:disk.RoundUp(int64(len(f.buffer)))], f.written)
	if err == nil {
		err = f.file.Truncate(f.written + int64(len(f.buffer)))
	}
	if err == nil {
		err = f.file.Sync()
	}
	return errors.Join(err, f.file.Close())
}
