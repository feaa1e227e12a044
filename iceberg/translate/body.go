package translate

import (
	"context"
	"hash/crc32"
	"io"
	"net"
	"slices"
	"sync"

	"tidewater/internal/objstore"
	"tidewater/internal/rawbytes"
)

// fileBuffer holds a file in pieces, from its encoding to the end of its upload. The pieces are
// never joined: Go cannot interrupt one large copy, so a garbage collection that starts meanwhile
// would stop the whole process until the copy ends.
type fileBuffer struct {
	pieces [][]byte
	size   int
	crc    uint32 // CRC-32C of all bytes
}

// Each piece is as large as all before it, within these bounds. A round may have a thousand small
// files open, one for each table partition.
const (
	pieceBytesMin = 4 << 10
	pieceBytesMax = 1 << 20
)

// pieces pools unused pieces of the largest size.
var pieces = sync.Pool{New: func() any { return (*[pieceBytesMax]byte)(rawbytes.Make(pieceBytesMax)) }}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Write appends p. It never fails.
func (b *fileBuffer) Write(p []byte) (int, error) {
	written := len(p)
	b.crc = crc32.Update(b.crc, castagnoli, p)
	for len(p) > 0 {
		last := len(b.pieces) - 1
		if last < 0 || len(b.pieces[last]) == cap(b.pieces[last]) {
			b.pieces = append(b.pieces, newPiece(b.size))
			last++
		}
		piece := b.pieces[last]
		n := copy(piece[len(piece):cap(piece)], p)
		b.pieces[last], p = piece[:len(piece)+n], p[n:]
		b.size += n
	}
	return written, nil
}

func newPiece(size int) []byte {
	if size < pieceBytesMax {
		return make([]byte, 0, max(size, pieceBytesMin))
	}
	return pieces.Get().(*[pieceBytesMax]byte)[:0]
}

// Tell returns the number of bytes written.
func (b *fileBuffer) Tell() int64 { return int64(b.size) }

// stream returns everything that was written. The stream is valid until release is called.
func (b *fileBuffer) stream() objstore.Stream {
	return objstore.Stream{Size: int64(b.size), CRC: b.crc, Open: func(context.Context) io.ReadCloser {
		unread := net.Buffers(slices.Clone(b.pieces)) // reading changes the list
		return io.NopCloser(&unread)
	}}
}

// release empties the body, and lets other files use its memory.
func (b *fileBuffer) release() {
	for _, p := range b.pieces {
		if cap(p) == pieceBytesMax {
			pieces.Put((*[pieceBytesMax]byte)(p[:pieceBytesMax]))
		}
	}
	*b = fileBuffer{}
}
