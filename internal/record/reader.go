package record

import (
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"
)

// Header is a record header. Value nil and empty differ, as in Kafka.
type Header struct {
	Key   string
	Value []byte
}

// Record is one record of a batch. Key and Value point into the batch (or its
// decompressed body) and are nil when Kafka's field is null.
type Record struct {
	Offset    Offset
	Timestamp int64 // milliseconds since the Unix epoch
	Key       []byte
	Value     []byte
	Headers   []Header
}

// Reader walks the records of one batch. The zero value is ready for Reset; it
// keeps its buffers from batch to batch, so a Record is valid until the next
// Reset.
type Reader struct {
	batch Batch
	body  []byte
	left  int32
	buf   []byte // decompressed body, reused
	rec   Record
	err   error
	// borrowed is set while body is the process's buffer for large bodies.
	borrowed bool
	streamed int64 // see StreamedBytes
	headers  int64 // see HeaderCount
}

// borrowedKeyBytesMax is where the keys of headers are cut in a borrowed body. They are copies, so
// whole ones could take as much memory as the body.
const borrowedKeyBytesMax = 64

// Reset starts on batch b, decompressing it. bodyBytesMax bounds the
// decompressed size (0 is DecompressedBytesMax); a larger one is ErrCorrupt.
func (r *Reader) Reset(b Batch, bodyBytesMax int) error {
	r.batch, r.left, r.err = b, b.RecordCount(), nil
	body := []byte(b[HeaderBytes:])
	if b.Codec() != None {
		var err error
		r.buf, err = Decompress(r.buf[:0], body, b.Codec(), bodyBytesMax)
		if err != nil {
			r.left, r.err = 0, fmt.Errorf("batch at offset %d: %w", b.BaseOffset(), err)
			return r.err
		}
		body = r.buf
	}
	r.body = body
	return nil
}

// borrow is Reset for a body of any size. A large one gets the process's one buffer for such
// bodies. The caller must call done, and must neither wait nor read another batch before.
func (r *Reader) borrow(b Batch) (done func()) {
	if !errors.Is(r.Reset(b, PromptBytes), ErrLarge) {
		return func() {}
	}
	*r = Reader{batch: b} // keeps no buffer while it waits
	body, release, err := b.whole()
	if err != nil {
		r.err = fmt.Errorf("batch at offset %d: %w", b.BaseOffset(), err)
		return func() {}
	}
	r.body, r.left, r.err, r.borrowed = body, b.RecordCount(), nil, true
	return func() {
		r.body, r.left, r.rec, r.borrowed = nil, 0, Record{}, false
		release()
	}
}

// Release drops the references to the batch. The Reader keeps its own buffer.
func (r *Reader) Release() { *r = Reader{buf: r.buf} }

// Keep makes the records of a successful Reset stay valid after the next one. Call it before Next.
// They then keep at most twice their size. The Reader's own buffer can be thousands of times
// larger, because zstd frames need not declare their size.
func (r *Reader) Keep() {
	switch {
	case r.batch.Codec() == None:
	case cap(r.buf) > 2*len(r.buf):
		r.body = append([]byte{}, r.buf...)
	default:
		r.buf = nil
	}
}

// Body returns the decompressed records that a Reset has left to read.
func (r *Reader) Body() []byte { return r.body }

// Records yields the records of a batch with a valid checksum. It stops at the first malformed
// record, which Err reports. The producer wrote that record, and no consumer can read past it.
// Large batches take turns, so the loop must neither wait nor read another batch. In a batch that
// decompresses to more than PromptBytes, a header has only the first 64 bytes of its key.
func (r *Reader) Records(b Batch) iter.Seq[*Record] {
	return func(yield func(*Record) bool) {
		defer r.borrow(b)()
		if r.err != nil {
			return
		}
		for r.Next() && yield(r.Record()) {
		}
	}
}

// Next moves to the next record; false at the end or at an error, which Err
// tells apart.
func (r *Reader) Next() bool {
	if r.left == 0 || r.err != nil {
		if r.err == nil && len(r.body) != 0 {
			r.err = fmt.Errorf("%w: offset %d: %d bytes after the last record", ErrCorrupt, r.batch.BaseOffset(), len(r.body))
		}
		return false
	}
	r.left--
	if err := r.decode(); err != nil {
		r.err = fmt.Errorf("batch at offset %d: %w", r.batch.BaseOffset(), err)
		return false
	}
	return true
}

// Record is the current record; its slices are valid until the next Reset, its
// Headers slice until the next Next.
func (r *Reader) Record() *Record { return &r.rec }

// RestFits reports whether the batch has an offset above the current one for each record that Next
// has yet to read.
func (r *Reader) RestFits() bool { return r.rec.Offset+Offset(r.left) <= r.batch.LastOffset() }

// Err is what ended the walk, nil at the proper end.
func (r *Reader) Err() error { return r.err }

// HeadersMax bounds the headers of a record. One takes two bytes in a batch, which compression
// makes nothing of, and 40 in memory: a batch of 20 kB could have a hundred million.
const HeadersMax = 1 << 18

// ErrManyHeaders is the ErrCorrupt for a record above that bound. Consumers may still read it.
var ErrManyHeaders = fmt.Errorf("%w: a record has more than %d headers", ErrCorrupt, HeadersMax)

func (r *Reader) decode() error {
	n, w := binary.Varint(r.body)
	if w <= 0 || n < 0 || n > int64(len(r.body)-w) {
		return fmt.Errorf("%w: record length", ErrCorrupt)
	}
	c := cursor{b: r.body[w : w+int(n)]}
	r.body = r.body[w+int(n):]
	c.take(1) // attributes: unused by Kafka
	ts := c.varint()
	delta := c.varint()
	r.rec.Key = c.bytes()
	r.rec.Value = c.bytes()
	count := c.varint()
	if c.bad || count < 0 || count > int64(len(c.b)) || !r.place(ts, delta) {
		return fmt.Errorf("%w: record fields", ErrCorrupt)
	}
	if count > HeadersMax {
		return ErrManyHeaders
	}
	clear(r.rec.Headers) // a record with fewer headers would keep the keys of earlier ones
	r.rec.Headers = slices.Grow(r.rec.Headers[:0], int(count))
	for range count {
		k := c.bytes()
		v := c.bytes()
		if c.bad || k == nil {
			return fmt.Errorf("%w: record header", ErrCorrupt)
		}
		if r.borrowed {
			k = k[:min(len(k), borrowedKeyBytesMax)]
		}
		r.rec.Headers = append(r.rec.Headers, Header{Key: string(k), Value: v})
	}
	if len(c.b) != 0 {
		return fmt.Errorf("%w: %d bytes after a record's fields", ErrCorrupt, len(c.b))
	}
	return nil
}

// place sets the record's offset and timestamp from its delta fields. It returns false if the
// offset is outside the batch.
func (r *Reader) place(ms, delta int64) bool {
	r.rec.Offset = r.batch.BaseOffset() + Offset(delta)
	r.rec.Timestamp = r.batch.BaseTimestamp() + ms
	if r.batch.LogAppendTime() {
		r.rec.Timestamp = r.batch.MaxTimestamp()
	}
	return delta >= 0 && delta <= int64(r.batch.LastOffsetDelta())
}

// cursor reads fields off b; bad sticks at the first one that does not fit.
type cursor struct {
	b   []byte
	bad bool
}

func (c *cursor) take(n int64) []byte {
	if c.bad || n < 0 || n > int64(len(c.b)) {
		c.bad = true
		return nil
	}
	p := c.b[:n:n]
	c.b = c.b[n:]
	return p
}

func (c *cursor) varint() int64 {
	v, w := binary.Varint(c.b)
	if c.bad || w <= 0 {
		c.bad = true
		return 0
	}
	c.b = c.b[w:]
	return v
}

// bytes reads a length-prefixed field; length -1 is nil.
func (c *cursor) bytes() []byte {
	n := c.varint()
	if n == -1 {
		return nil
	}
	return c.take(n)
}
