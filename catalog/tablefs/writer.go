package tablefs

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"sync/atomic"

	iceio "github.com/apache/iceberg-go/io"

	"tidewater/internal/tablefile"
)

// openFilesMax limits the files that are written at a time. The library opens one for each
// partition of the rows that it gets, and a user's file can have rows of millions of partitions.
const openFilesMax = 32

// WriterIO is like IO, but the library can also write files below one location, which ends in a
// slash. A file stays in memory until it is closed.
func (f FS) WriterIO(ctx context.Context, below string) iceio.WriteFileIO {
	return writerIO{IO: f.IO(ctx), ctx: ctx, fs: f, below: below, open: new(atomic.Int32)}
}

type writerIO struct {
	iceio.IO
	ctx   context.Context
	fs    FS
	below string
	open  *atomic.Int32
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
	if w.open.Add(1) > openFilesMax {
		w.open.Add(-1)
		return nil, fmt.Errorf("%w: its rows are in more than %d partitions", tablefile.ErrRefused, openFilesMax)
	}
	return &newFile{io: w, location: location}, nil
}

type newFile struct {
	bytes.Buffer
	io       writerIO
	location string
	closed   bool
}

// Close stores the file.
func (f *newFile) Close() error {
	if !f.closed {
		defer f.io.open.Add(-1)
	}
	f.closed = true
	return f.io.WriteFile(f.location, f.Bytes())
}
