package tablefs

import (
	"bytes"
	"context"
	"fmt"
	"strings"

	iceio "github.com/apache/iceberg-go/io"
)

// WriterIO is IO with which the library can also write files, below one location that ends in a
// slash. A file is in memory until it is closed.
func (f FS) WriterIO(ctx context.Context, below string) iceio.IO {
	return writerIO{IO: f.IO(ctx), ctx: ctx, fs: f, below: below}
}

type writerIO struct {
	iceio.IO
	ctx   context.Context
	fs    FS
	below string
}

// WriteFile implements iceio.WriteFileIO.
func (w writerIO) WriteFile(location string, body []byte) error {
	if !strings.HasPrefix(location, w.below) {
		return fmt.Errorf("write %s: it is outside %s", location, w.below)
	}
	return w.fs.Write(w.ctx, location, body)
}

// Create implements iceio.WriteFileIO.
func (w writerIO) Create(location string) (iceio.FileWriter, error) {
	return &newFile{io: w, location: location}, nil
}

type newFile struct {
	bytes.Buffer
	io       writerIO
	location string
}

// Close stores the file.
func (f *newFile) Close() error { return f.io.WriteFile(f.location, f.Bytes()) }
