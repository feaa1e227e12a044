package record

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"

	"tidewater/internal/guard"
)

// Compressed data can claim any size, and 20 kB can hold 200 MB. Three rules keep the memory small:
//
//   - What a header claims is no reason to allocate. A buffer grows with the bytes that were really
//     decompressed.
//   - A body of up to PromptBytes is decompressed whole. Of a larger one only a part is in memory
//     (open), if the codec allows it.
//   - In the whole process, one body at a time is larger than that and whole in memory (large).

const (
	// DecompressedBytesMax bounds a batch's body when the caller names no bound:
	// twice Kafka's largest request (100 MiB).
	DecompressedBytesMax = 200 << 20
	// PromptBytes is more than the bodies of nearly all batches have.
	PromptBytes = 8 << 20
)

// ErrLarge is an ErrCorrupt: the body has more bytes than the caller wants.
var ErrLarge = fmt.Errorf("%w: the body is too large", ErrCorrupt)

// large has the one buffer for a body of more than PromptBytes. It is kept while others wait for
// it: garbage of this size would take more memory than the buffer.
var large struct {
	waiting atomic.Int32
	sync.Mutex
	buf []byte
}

// xerialMagic begins the framing that Kafka's Java snappy producers use.
var xerialMagic = []byte{0x82, 'S', 'N', 'A', 'P', 'P', 'Y', 0}

const xerialHeaderBytes = 16 // magic, version, compatible version

// zstdDecoders has a decoder for each caller. In a shared one, all users would wait in one queue.
var zstdDecoders sync.Pool

// DecodeZstd appends the frames in src to dst, up to its capacity. Call Work.CheckZstd first.
func DecodeZstd(dst, src []byte) (out []byte, err error) {
	d, ok := zstdDecoders.Get().(*zstd.Decoder)
	if !ok {
		if d, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecodeAllCapLimit(true)); err != nil {
			return nil, err
		}
	}
	out, err = d.DecodeAll(src, dst)
	zstdDecoders.Put(d)
	return out, err
}

// decodeLargeZstd uses a new decoder, because a decoder keeps a reference to its last output.
func decodeLargeZstd(dst, src []byte) ([]byte, error) {
	d, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecodeAllCapLimit(true), zstd.WithDecoderMaxMemory(DecompressedBytesMax))
	if err != nil {
		return nil, err
	}
	defer d.Close()
	return d.DecodeAll(src, dst)
}

// A stream is a decompressor that is used again, with its tables and buffers.
type stream struct {
	src bytes.Reader
	z   interface {
		io.Reader
		Reset(src *bytes.Reader) error
	}
	pool *sync.Pool
}

type lz4Reader struct{ *lz4.Reader }

func (r lz4Reader) Reset(src *bytes.Reader) error {
	r.Reader.Reset(&lz4Source{src: src})
	return nil
}

// lz4LegacyMagic begins a frame of a format that Kafka does not use.
const lz4LegacyMagic = "\x02\x21\x4c\x18"

// lz4Source fails at a series of empty legacy frames. The library reads their magic numbers one by
// one, and calls itself for each. Nothing can recover from the overflow of the stack.
type lz4Source struct {
	src    io.Reader
	magics int  // in a row
	work   Work // a block takes two or three reads
}

func (s *lz4Source) Read(p []byte) (int, error) {
	const magicsMax = 8 // a checksum can have the same bytes
	if err := s.work.spend(1); err != nil {
		return 0, err
	}
	n, err := s.src.Read(p)
	if string(p[:n]) != lz4LegacyMagic {
		s.magics = 0
	} else if s.magics++; s.magics > magicsMax {
		return 0, errors.New("too many empty legacy frames; use the standard frame format")
	}
	return n, err
}

var gzipStreams, lz4Streams sync.Pool

// newStream returns a stream of src. The caller closes it.
func newStream(src []byte, c Codec) (*stream, error) {
	pool := &gzipStreams
	if c == LZ4 {
		pool = &lz4Streams
	}
	s, ok := pool.Get().(*stream)
	if !ok {
		s = &stream{pool: pool, z: new(gzipReader)}
		if c == LZ4 {
			s.z = lz4Reader{lz4.NewReader(nil)}
		}
	}
	s.src.Reset(src)
	if err := guard.Call(func() error { return s.z.Reset(&s.src) }); err != nil {
		s.Close()
		return nil, fmt.Errorf("%w: %s: %v", ErrCorrupt, c, err)
	}
	return s, nil
}

func (s *stream) Read(p []byte) (int, error) { return guardedReader{s.z}.Read(p) }

// guardedReader returns the panic of a decompressor as an error. This file guards each call that
// decompresses, because many goroutines make them, and some hold the lock of large.
type guardedReader struct{ z io.Reader }

func (r guardedReader) Read(p []byte) (n int, err error) {
	err = guard.Call(func() (err error) { n, err = r.z.Read(p); return err })
	return n, err
}

func (s *stream) Close() {
	s.src.Reset(nil)
	if z, ok := s.z.(lz4Reader); ok {
		_ = z.Reset(&s.src) // returns the buffers of a frame that was not read to its end
		// Reset keeps the output of linked blocks as a dictionary. The next batch could copy from it,
		// and so read the records of another user.
		s.z = lz4Reader{lz4.NewReader(nil)}
	}
	s.pool.Put(s)
}

// Decompress appends the decompressed src to dst. More than bytesMax (0 is
// DecompressedBytesMax) is ErrLarge, a bad stream ErrCorrupt, an unknown codec ErrCodec.
func Decompress(dst, src []byte, c Codec, bytesMax int) ([]byte, error) {
	if bytesMax == 0 {
		bytesMax = DecompressedBytesMax
	}
	switch c {
	case None:
		return append(dst, src...), nil
	case Snappy:
		return unsnappy(dst, src, bytesMax)
	case Zstd:
		return new(Work).Unzstd(dst, src, bytesMax)
	case Gzip, LZ4:
		return unstream(dst, src, c, bytesMax)
	}
	return dst, fmt.Errorf("%w: %d", ErrCodec, int8(c))
}

// collectAboveBytes is the size of a buffer for which garbage is collected first. The runtime
// allocates before it collects, so it would exceed its memory limit by the whole buffer.
const collectAboveBytes = usualBodyBytesMax + 2*zstdBlockBytesMax

// usualBodyBytesMax is the largest body that a broker with the least memory admits.
const usualBodyBytesMax = 64 << 20

// grow is slices.Grow, but replaces an empty buffer with a large one of the exact size. slices.Grow
// would copy the old capacity, and add up to a quarter.
func grow(dst []byte, n int) []byte {
	if len(dst) == 0 && n > max(cap(dst), PromptBytes) {
		if n > collectAboveBytes {
			runtime.GC()
		}
		return make([]byte, 0, n)
	}
	return slices.Grow(dst, n)
}

// unstream is Decompress for the codecs that declare no size.
func unstream(dst, src []byte, c Codec, bytesMax int) ([]byte, error) {
	s, err := newStream(src, c)
	if err != nil {
		return dst, err
	}
	defer s.Close()
	dst = grow(dst, min(4*len(src), bytesMax))
	first := min(max(PromptBytes, cap(dst)-len(dst)-1), bytesMax)
	if dst, err = readBounded(dst, s, c, first); first == bytesMax || !errors.Is(err, ErrLarge) {
		return dst, err
	}
	// A buffer that doubles would take up to four times the size of this large body. So count the
	// rest, and begin again with a buffer that fits. readBounded has read one byte beyond its bound.
	rest, err := io.Copy(io.Discard, io.LimitReader(s, int64(bytesMax-first)))
	size := first + 1 + int(rest)
	switch {
	case size > bytesMax:
		return dst, tooLarge(c, bytesMax)
	case err != nil:
		return dst, fmt.Errorf("%w: %s: %v", ErrCorrupt, c, err)
	}
	return unstream(append(grow(nil, len(dst)+size+1), dst...), src, c, size)
}

// readBounded appends what r has to dst.
func readBounded(dst []byte, r io.Reader, c Codec, bytesMax int) ([]byte, error) {
	for start := len(dst); ; {
		if len(dst) == cap(dst) {
			dst = slices.Grow(dst, max(len(dst)-start, 512))
		}
		room := min(cap(dst)-len(dst), bytesMax+1-(len(dst)-start))
		n, err := r.Read(dst[len(dst) : len(dst)+room])
		dst = dst[:len(dst)+n]
		switch {
		case len(dst)-start > bytesMax:
			return dst[:start], tooLarge(c, bytesMax)
		case errors.Is(err, io.EOF):
			return dst, nil
		case err != nil:
			return dst[:start], fmt.Errorf("%w: %s: %v", ErrCorrupt, c, err)
		}
	}
}

// Unzstd appends the frames in src to dst. Above bytesMax, the error wraps ErrLarge.
//
// It needs no memory for the window that a frame declares, which is 128 MiB at zstd's level 22: the
// output is the window.
func (w *Work) Unzstd(dst, src []byte, bytesMax int) ([]byte, error) {
	least, most, err := zstdBytes(src, w)
	switch {
	case err != nil:
		return dst, fmt.Errorf("%w: zstd: %v", ErrCorrupt, err)
	case least > int64(bytesMax):
		return dst, tooLarge(Zstd, bytesMax)
	}
	decode := DecodeZstd
	start, room := len(dst), int(min(most, int64(bytesMax)))
	if room > PromptBytes {
		decode = decodeLargeZstd
		// The decoder checks its limits after it has appended a block. Without spare room, that block
		// would make it copy the whole buffer.
		room += 2 * zstdBlockBytesMax
	}
	dst = grow(dst, room)
	var out []byte
	err = guard.Call(func() (err error) { out, err = decode(dst[:start:start+room], src); return err })
	switch {
	case err == nil && len(out)-start <= bytesMax:
		return append(dst, out[start:]...), nil // out would hide the buffer's capacity
	case most > int64(bytesMax): // the decoder has several errors for a lack of room
		return dst[:start], tooLarge(Zstd, bytesMax)
	}
	return dst[:start], fmt.Errorf("%w: zstd: %v", ErrCorrupt, err)
}

// zstdBlockBytesMax is the largest output of one block.
const zstdBlockBytesMax = 128 << 10

// zstdBytes returns how many bytes src holds at least and at most, by the headers of its frames and
// blocks (RFC 8878, section 3.1.1). Kafka's Java client does not store the size. For frames that
// decodeLargeZstd must not get, least is above DecompressedBytesMax.
func zstdBytes(src []byte, w *Work) (least, most int64, err error) {
	frames, window := 0, uint64(0)
	for ; len(src) > 0; frames++ {
		var h zstd.Header
		if err := h.Decode(src); err != nil {
			return 0, 0, err
		}
		at := int64(h.HeaderSize)
		if h.Skippable {
			at += int64(h.SkippableSize)
		}
		frame := int64(0)
		for last := h.Skippable; !last; {
			if at+3 > int64(len(src)) {
				return 0, 0, io.ErrUnexpectedEOF
			}
			header := int64(src[at]) | int64(src[at+1])<<8 | int64(src[at+2])<<16
			kind, size := header>>1&3, header>>3
			last = header&1 != 0
			at += 3
			switch kind {
			case 0: // raw
				at, frame, least = at+size, frame+size, least+size
			case 1: // one byte, repeated
				at, frame, least = at+1, frame+size, least+size
			default:
				if zstdHasTables(src[at:]) {
					w.spent += zstdTablesWork
				}
				at, frame = at+size, frame+zstdBlockBytesMax
			}
			w.spent++
		}
		if err := w.spend(1); err != nil {
			return 0, 0, err
		}
		if h.HasCheckSum {
			at += 4
		}
		if at > int64(len(src)) {
			return 0, 0, io.ErrUnexpectedEOF
		}
		if h.HasFCS {
			frame = min(frame, int64(min(h.FrameContentSize, 1<<62)))
		}
		most, src, window = most+frame, src[at:], max(window, h.WindowSize)
	}
	if frames > 1 && most > DecompressedBytesMax {
		least = most // the decoder's limit applies to each frame, so it would stop too late
	}
	if most > PromptBytes && window > DecompressedBytesMax {
		// decodeLargeZstd refuses this window, so all readers must treat the body as too large.
		least, most = max(least, int64(window)), max(most, int64(window))
	}
	return least, most, nil
}

func unsnappy(dst, src []byte, bytesMax int) ([]byte, error) {
	if !bytes.HasPrefix(src, xerialMagic) {
		return unsnappyBlock(dst, src, bytesMax)
	}
	if len(src) < xerialHeaderBytes {
		return dst, fmt.Errorf("%w: snappy: short framing header", ErrCorrupt)
	}
	// A buffer that grows with each block would allocate five times the size of the body.
	start := len(dst)
	dst = grow(dst, min(xerialBytes(src[xerialHeaderBytes:]), bytesMax))
	for src = src[xerialHeaderBytes:]; len(src) > 0; {
		if len(src) < 4 {
			return dst, fmt.Errorf("%w: snappy: short block length", ErrCorrupt)
		}
		n := int64(binary.BigEndian.Uint32(src))
		if n > int64(len(src)-4) {
			return dst, fmt.Errorf("%w: snappy: block of %d bytes in %d", ErrCorrupt, n, len(src)-4)
		}
		var err error
		if dst, err = unsnappyBlock(dst, src[4:4+n], bytesMax-(len(dst)-start)); err != nil {
			return dst, err
		}
		src = src[4+n:]
	}
	return dst, nil
}

// xerialBytes returns the decompressed size of framed blocks, up to the first one whose length is
// impossible.
func xerialBytes(src []byte) (size int) {
	for len(src) >= 4 {
		n := int(binary.BigEndian.Uint32(src))
		if n > len(src)-4 {
			break
		}
		decoded, err := snappy.DecodedLen(src[4 : 4+n])
		if err != nil || decoded > snappyFactor*n {
			break
		}
		size, src = size+decoded, src[4+n:]
	}
	return size
}

// snappyFactor is above the best ratio of snappy: three bytes copy 64 at most.
const snappyFactor = 22

func unsnappyBlock(dst, src []byte, bytesMax int) ([]byte, error) {
	n, err := snappy.DecodedLen(src)
	switch {
	case err != nil:
		return dst, fmt.Errorf("%w: snappy: %v", ErrCorrupt, err)
	case n > snappyFactor*len(src):
		return dst, fmt.Errorf("%w: snappy: %d bytes claim to hold %d", ErrCorrupt, len(src), n)
	case n > bytesMax:
		return dst, tooLarge(Snappy, bytesMax)
	}
	start := len(dst)
	dst = grow(dst, n)
	if err := guard.Call(func() error { _, err := snappy.Decode(dst[start:start+n], src); return err }); err != nil {
		return dst[:start], fmt.Errorf("%w: snappy: %v", ErrCorrupt, err)
	}
	return dst[:start+n], nil
}

func tooLarge(c Codec, bytesMax int) error {
	return fmt.Errorf("%w: over %d bytes decompressed (%s)", ErrLarge, bytesMax, c)
}

// gzipFactor and lz4Factor are the best ratios of these codecs.
const gzipFactor, lz4Factor = 1032, 255

// MayExceed reports whether a reader could get more than bytesMax from the body. It decompresses
// nothing, so only false is certain.
func (b Batch) MayExceed(bytesMax int64) bool {
	if bytesMax >= DecompressedBytesMax {
		return false
	}
	src := []byte(b[HeaderBytes:])
	most := int64(len(src))
	switch c := b.Codec(); {
	case c == Gzip:
		most *= gzipFactor
	case c == LZ4:
		most *= lz4Factor
	case c == Zstd:
		_, most, _ = zstdBytes(src, new(Work)) // each reader stops at the same error
	case c == Snappy && bytes.HasPrefix(src, xerialMagic):
		most = int64(xerialBytes(src[min(xerialHeaderBytes, len(src)):]))
	case c == Snappy:
		n, _ := snappy.DecodedLen(src) // likewise
		most = int64(n)
	}
	return most > bytesMax
}

// LooksTooLarge reports whether Decompress refuses the body by its headers, whatever it holds.
// That applies to several zstd frames with many small blocks, and to a huge window.
func (b Batch) LooksTooLarge() bool {
	if b.Codec() != Zstd {
		return false
	}
	least, _, _ := zstdBytes(b[HeaderBytes:], new(Work)) // each reader stops at the same error
	return least > DecompressedBytesMax
}

// zstdStreamWindowMax is what zstd's levels 1 to 19 use.
const zstdStreamWindowMax = 8 << 20

// open returns the body as it is decompressed. The caller must limit what it reads, must call
// done, and must not open another body before. It keeps no more than wholeBytesMax in memory.
func (b Batch) open(wholeBytesMax int64) (body io.Reader, done func(), err error) {
	src := []byte(b[HeaderBytes:])
	c := b.Codec()
	switch c {
	case None:
		return bytes.NewReader(src), func() {}, nil
	case Gzip, LZ4:
		s, err := newStream(src, c)
		if err != nil {
			return nil, nil, err
		}
		return s, s.Close, nil
	case Zstd:
		var h zstd.Header
		if err := cmp.Or(h.Decode(src), new(Work).CheckZstd(src)); err != nil {
			return nil, nil, fmt.Errorf("%w: zstd: %v", ErrCorrupt, err)
		}
		if !h.SingleSegment && h.WindowSize <= zstdStreamWindowMax {
			z, err := zstd.NewReader(bytes.NewReader(src), zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(zstdStreamWindowMax))
			if err != nil {
				return nil, nil, fmt.Errorf("%w: zstd: %v", ErrCorrupt, err)
			}
			return guardedReader{z}, z.Close, nil
		}
	}
	// The decoder needs the whole output in memory, or a window of the same size.
	if b.MayExceed(wholeBytesMax) {
		return nil, nil, tooLarge(c, int(wholeBytesMax))
	}
	whole, done, err := b.whole()
	return bytes.NewReader(whole), done, err
}

// lockLarge waits for the turn to work on a large body.
func lockLarge() (unlock func()) {
	large.waiting.Add(1)
	large.Lock()
	large.waiting.Add(-1)
	return func() {
		if large.waiting.Load() == 0 {
			large.buf = nil
		}
		large.Unlock()
	}
}

// whole decompresses a large body. The caller must call done if there is no error.
func (b Batch) whole() (body []byte, done func(), err error) {
	done = lockLarge()
	// A buffer that is too small must not stay alive next to the new one.
	body, large.buf = large.buf[:0], nil
	// Empty blocks of zstd can make a small body look huge, so the first attempt has less room.
	if err = ErrLarge; b.Codec() == Zstd {
		body, err = Decompress(body, b[HeaderBytes:], Zstd, max(usualBodyBytesMax, min(cap(body)-2*zstdBlockBytesMax, DecompressedBytesMax)))
	}
	if errors.Is(err, ErrLarge) {
		body, err = Decompress(body, b[HeaderBytes:], b.Codec(), 0)
	}
	if large.buf = body; err != nil {
		done()
		return nil, nil, err
	}
	return large.buf, done, nil
}
