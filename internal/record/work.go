package record

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"

	"github.com/klauspost/compress/flate"
	"github.com/klauspost/compress/gzip"
)

// Work limits the blocks of one compressed batch or file. Sizes do not limit the time to decompress
// it: a block of 16 bytes can make the decoder build tables for 6 µs. The zero value is ready.
type Work struct {
	spent    int
	partEnd  int       // see BeginPart; 0 without parts
	inflater *inflater // nil before the first stream
}

// A unit of work is about a quarter of a microsecond. An encoder that flushes after each record can
// put more than 100,000 records into a batch.
const (
	workMax          = 1 << 22
	partWorkMax      = workMax / 32 // enough for 128 MiB from a usual encoder
	zstdTablesWork   = 32
	deflateBlockWork = 8 // the library does not report whether a block has tables
	inflaterWork     = 16
)

var errBlocks = errors.New("too many compressed blocks; flush the compressor less often, or write fewer records at a time")

func (w *Work) spend(units int) error {
	if w.spent += units; w.spent > workMax || w.partEnd > 0 && w.spent > w.partEnd {
		return errBlocks
	}
	return nil
}

// BeginPart limits the work until its next call to about 30 ms. It is for a file whose reader lets
// others have the processor between its parts.
func (w *Work) BeginPart() { w.partEnd = w.spent + partWorkMax }

// CheckZstd counts the blocks of zstd frames. It fails if they are too many, or incomplete.
func (w *Work) CheckZstd(src []byte) error {
	_, _, err := zstdBytes(src, w)
	return err
}

// zstdHasTables reports whether the compressed block at the start of b describes a Huffman or FSE
// table (RFC 8878, section 3.1.1.3). The result for an invalid block does not matter, because the
// decoder stops there.
func zstdHasTables(b []byte) bool {
	var first [8]byte
	copy(first[:], b)
	header := binary.LittleEndian.Uint64(first[:])
	format := header >> 2 & 3
	at := [...]uint64{1, 2, 1, 3}[format]
	switch header & 3 { // the type of the literals
	case 0: // raw
		at += [...]uint64{header >> 3 & 0x1f, header >> 4 & 0xfff, header >> 4 & 0xfffff}[at-1]
	case 1: // one byte, repeated
		at++
	case 2:
		return true
	default: // with the table of an earlier block
		bits := [...]uint64{10, 10, 14, 18}[format]
		at = (4+2*bits)/8 + header>>(4+bits)&(1<<bits-1)
	}
	var sequences [4]byte // their number, and then the modes of three tables
	copy(sequences[:], b[min(at, uint64(len(b))):])
	modes := sequences[1]
	if sequences[0] == 255 {
		modes = sequences[3]
	} else if sequences[0] >= 128 {
		modes = sequences[2]
	}
	const described = 2
	return sequences[0] != 0 && (modes>>6 == described || modes>>4&3 == described || modes>>2&3 == described)
}

// Inflate returns a reader of the deflate stream in src, which fails after too many blocks. The
// next call uses that reader again: a new one takes 40 kB, and a stream can have two bytes.
func (w *Work) Inflate(src *bytes.Reader) io.Reader {
	w.spent += inflaterWork
	if w.inflater == nil {
		w.inflater = &inflater{z: flate.NewReader(src).(resumableReader)}
	}
	r := w.inflater
	r.err = r.z.ResetCP(src, flate.InflateCheckpoint{})
	applyOption(r.z, flate.WithEobCallback(func(flate.InflateCheckpoint) {
		if r.err = w.spend(deflateBlockWork); r.err != nil {
			src.Reset(nil) // a Read continues for as long as it finds empty blocks
		}
	}))
	return r
}

// applyOption sets an option again after a reset. The library does not export T, its reader's type.
func applyOption[T any](reader any, option func(T)) { option(reader.(T)) }

// resumableReader is the library's reader. ResetCP keeps all its buffers, which Reset does not.
type resumableReader interface {
	io.Reader
	ResetCP(io.Reader, flate.InflateCheckpoint) error
}

type inflater struct {
	z   resumableReader
	err error
}

func (r *inflater) Read(p []byte) (int, error) {
	n, err := r.z.Read(p)
	if r.err != nil {
		return 0, r.err
	}
	return n, err
}

// gzipUncountedBytes is too small for more blocks with tables than Work allows. Counting needs a
// new decoder, which would slow down ordinary batches.
const gzipUncountedBytes = 2 << 20

// gzipReader is a gzip.Reader that counts the blocks of a large input. The library then only reads
// the headers of the members.
type gzipReader struct {
	z         gzip.Reader
	src       *bytes.Reader
	work      Work
	member    io.Reader // nil for a small input
	crc, size uint32    // of the member so far
	err       error
}

func (r *gzipReader) Reset(src *bytes.Reader) error {
	*r = gzipReader{z: r.z, src: src}
	if src.Len() <= gzipUncountedBytes {
		return r.z.Reset(src)
	}
	return r.beginMember()
}

// beginMember returns io.EOF after the last member.
func (r *gzipReader) beginMember() error {
	if err := r.z.Reset(r.src); err != nil {
		return err
	}
	r.member, r.crc, r.size = r.work.Inflate(r.src), 0, 0
	return nil
}

func (r *gzipReader) endMember() error {
	var trailer [8]byte
	if _, err := io.ReadFull(r.src, trailer[:]); err != nil {
		return io.ErrUnexpectedEOF
	}
	if binary.LittleEndian.Uint32(trailer[:]) != r.crc || binary.LittleEndian.Uint32(trailer[4:]) != r.size {
		return gzip.ErrChecksum
	}
	return r.beginMember()
}

func (r *gzipReader) Read(p []byte) (n int, _ error) {
	if r.member == nil {
		return r.z.Read(p)
	}
	for n == 0 && len(p) > 0 && r.err == nil {
		n, r.err = r.member.Read(p)
		r.crc, r.size = crc32.Update(r.crc, crc32.IEEETable, p[:n]), r.size+uint32(n)
		if errors.Is(r.err, io.EOF) {
			r.err = r.endMember()
		}
	}
	return n, r.err
}

// DecodeGzip fills dst from the members in src. It fails if they have another size, or too many
// blocks.
func DecodeGzip(dst, src []byte) error {
	s, err := newStream(src, Gzip)
	if err != nil {
		return err
	}
	defer s.Close()
	if _, err := io.ReadFull(s, dst); err != nil {
		return err
	}
	// This read also verifies the last checksum.
	more, err := io.Copy(io.Discard, io.LimitReader(s, 1))
	if more > 0 {
		return tooLarge(Gzip, len(dst))
	}
	return err
}
