package record

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

// Each caller gets its own zstd encoder. In a shared one, all users would wait in one queue. An
// encoder takes twice its window, so ordinary bodies get a small window.
var smallZstdEncoders, largeZstdEncoders sync.Pool

func appendZstd(dst, src []byte) (_ []byte, err error) {
	pool, window := &smallZstdEncoders, 1<<20
	if len(src) > window {
		pool, window = &largeZstdEncoders, zstdStreamWindowMax
	}
	e, ok := pool.Get().(*zstd.Encoder)
	if !ok {
		if e, err = zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(window)); err != nil {
			return nil, fmt.Errorf("make zstd encoder: %w", err)
		}
	}
	defer pool.Put(e)
	return e.EncodeAll(src, dst), nil
}

// A new gzip writer allocates about 1 MiB, however small its input is.
var gzipWriters = sync.Pool{New: func() any { return gzip.NewWriter(nil) }}

// Compress appends src, compressed, to dst. An unknown codec is ErrCodec.
func Compress(dst, src []byte, c Codec) ([]byte, error) {
	switch c {
	case None:
		return append(dst, src...), nil
	case Snappy:
		return appendSnappy(dst, src), nil
	case Zstd:
		return appendZstd(dst, src)
	}
	out := bytes.NewBuffer(dst)
	var w io.WriteCloser
	switch c {
	case Gzip:
		z := gzipWriters.Get().(*gzip.Writer)
		defer gzipWriters.Put(z)
		defer func() { *out = bytes.Buffer{} }() // the idle writer must not keep the result
		z.Reset(out)
		w = z
	case LZ4:
		w = lz4.NewWriter(out)
	default:
		return nil, fmt.Errorf("%w: %d", ErrCodec, int8(c))
	}
	if _, err := w.Write(src); err != nil {
		return nil, fmt.Errorf("compress %s: %w", c, err)
	}
	if err := w.Close(); err != nil {
		return nil, fmt.Errorf("compress %s: %w", c, err)
	}
	return out.Bytes(), nil
}

// snappyPieceBytes is how much is encoded at a time. The encoder takes a buffer that is larger than
// its input.
const snappyPieceBytes = 1 << 20

// appendSnappy appends src as one block. A block is a length and a series of elements, which refer
// to earlier bytes only by distance. So the elements of several blocks can follow one length.
func appendSnappy(dst, src []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(src)))
	var block []byte
	for piece := range slices.Chunk(src, snappyPieceBytes) {
		block = snappy.Encode(block[:cap(block)], piece)
		_, lengthBytes := binary.Uvarint(block)
		dst = append(dst, block[lengthBytes:]...)
	}
	return dst
}

// Recompress returns the batch with its records compressed by c, everything else
// as it was. It is done once, on the leader, before the append (topic property
// compression.type). The result takes no more memory than it is long: it is kept for readers.
//
// If the records have more than PromptBytes, and the result would exceed bytesMax, Recompress may
// return ErrLarge instead of building it. The caller still checks the size of a result.
func (b Batch) Recompress(c Codec, bytesMax int) (Batch, error) {
	body := []byte(b[HeaderBytes:])
	if b.Codec() != None {
		var err error
		body, err = Decompress(nil, body, b.Codec(), PromptBytes)
		if errors.Is(err, ErrLarge) {
			var done func()
			if body, done, err = b.whole(); err == nil {
				defer done()
			}
		}
		if err != nil {
			return nil, err
		}
	} else if len(body) > PromptBytes {
		defer lockLarge()() // the process builds one large result at a time
	}
	if len(body) <= PromptBytes {
		return b.WithBody(body, c)
	}
	size, fits := estimateCompressed(body, c, bytesMax)
	if !fits {
		return nil, fmt.Errorf("%w: as %s, the batch has more than %d bytes", ErrLarge, c, bytesMax)
	}
	return b.withBody(body, c, size+estimateMargin)
}

// estimateMargin is how far the result of estimateCompressed is usually off, at most.
const estimateMargin = 1 << 20

// estimateCompressed returns about the size of the compressed body, and whether that may fit in
// bytesMax. It compresses pieces, and does not keep them. No match reaches into an earlier piece,
// so a small bytesMax gets a wide margin.
func estimateCompressed(body []byte, c Codec, bytesMax int) (size int, fits bool) {
	out := make([]byte, 0, PromptBytes+estimateMargin)
	for piece := range slices.Chunk(body, PromptBytes) {
		out, _ = Compress(out[:0], piece, c) // withBody reports an unknown codec
		if size += len(out); size-estimateMargin > max(bytesMax, 4*PromptBytes) {
			return size, false
		}
	}
	// Snappy shrinks nothing to less than a 22nd.
	return size, c != Snappy || len(body)/22 <= bytesMax
}

// WithBody returns the batch with the records in body, compressed by c. The result is like that of
// Recompress.
func (b Batch) WithBody(body []byte, c Codec) (Batch, error) { return b.withBody(body, c, 0) }

// withBody compresses into a buffer of expectedBytes. One that doubles takes four times as much.
func (b Batch) withBody(body []byte, c Codec, expectedBytes int) (Batch, error) {
	if c != None {
		var err error
		if body, err = Compress(make([]byte, 0, expectedBytes), body, c); err != nil {
			return nil, err
		}
	}
	out := make(Batch, HeaderBytes+len(body))
	copy(out, b[:HeaderBytes])
	copy(out[HeaderBytes:], body)
	binary.BigEndian.PutUint32(out[8:], uint32(len(out)-lengthEnd))
	binary.BigEndian.PutUint16(out[21:], b.attributes()&^attrCodec|uint16(c))
	out.SetCRC()
	return out, nil
}
