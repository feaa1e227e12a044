package objstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"sync"
)

// Stream is the body of an object that does not have to be in memory. Its size and checksum are
// known before it is read, and a Store creates an object only from bytes that match both.
type Stream struct {
	// Size is the number of bytes, at least 1.
	Size int64
	// CRC is the CRC-32C of all bytes.
	CRC uint32
	// Open returns a reader at the first byte. A Store calls it for each attempt, and closes each
	// reader before it opens the next one and before it returns. Another goroutine may call Read, but
	// never during or after Close.
	Open func(ctx context.Context) io.ReadCloser
}

// ErrChanged: a Stream returned fewer or other bytes than its Size and CRC announced.
var ErrChanged = errors.New("body does not match its size and checksum")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// compareBytes is how much of an object Matches requests and holds at a time.
const compareBytes = 4 << 20

// ReadAll returns the checked bytes of s, for stores that keep objects in memory anyway.
func (s Stream) ReadAll(ctx context.Context) ([]byte, error) {
	r, err := s.open(ctx)
	if err != nil {
		return nil, err
	}
	defer r.finish()
	body := make([]byte, s.Size)
	if _, err := r.Read(body); err != nil {
		return nil, err
	}
	return body, nil
}

// Matches reports whether a stored object has the same bytes as s. get reads a range of the object,
// as Store.Get does.
func (s Stream) Matches(ctx context.Context, get func(offset, length int64) ([]byte, error)) (bool, error) {
	r, err := s.open(ctx)
	if err != nil {
		return false, err
	}
	defer r.finish()
	own := make([]byte, min(s.Size, compareBytes))
	for at := int64(0); at < s.Size; {
		n, err := r.Read(own)
		if err != nil {
			return false, err
		}
		length := int64(n)
		// Request one byte beyond the end, so that a longer object differs.
		if at+length == s.Size {
			length++
		}
		stored, err := get(at, length)
		if err != nil || !bytes.Equal(stored, own[:n]) {
			return false, err
		}
		at += int64(n)
	}
	return true, nil
}

func (s Stream) open(ctx context.Context) (*streamReader, error) {
	if s.Size < 1 {
		return nil, fmt.Errorf("read body: size is %d, at least 1 is required", s.Size)
	}
	return &streamReader{ctx: ctx, source: s.Open(ctx), left: s.Size, want: s.CRC}, nil
}

// streamReader reads a Stream once, and checks its size and checksum.
type streamReader struct {
	ctx  context.Context
	want uint32

	// mu is held while the source reads, on purpose. net/http reads a body in a goroutine of its own,
	// even after the request has returned, and finish must wait for that read.
	mu     sync.Mutex
	source io.ReadCloser // nil after finish
	left   int64
	sum    uint32
	err    error // why the source failed
}

// Read fills p, unless the stream ends before.
func (r *streamReader) Read(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.err != nil:
		return 0, r.err
	case r.left == 0:
		return 0, io.EOF
	case r.source == nil:
		return 0, io.ErrClosedPipe
	}
	p = p[:min(int64(len(p)), r.left)]
	n, err := io.ReadFull(r.source, p)
	// The checksum is of the copy in p: these are the bytes that the store gets.
	r.sum = crc32.Update(r.sum, castagnoli, p[:n])
	r.left -= int64(n)
	switch {
	case err != nil && r.ctx.Err() != nil:
		r.err = fmt.Errorf("read body: %w: %w", ErrUnavailable, err)
	case err == io.EOF || err == io.ErrUnexpectedEOF:
		r.err = fmt.Errorf("%w: it ends %d bytes early", ErrChanged, r.left)
	case err != nil:
		r.err = fmt.Errorf("read body: %w", err)
	case r.left == 0 && r.sum != r.want:
		r.err = fmt.Errorf("%w: CRC-32C is %08x, expected %08x", ErrChanged, r.sum, r.want)
	}
	// After a failure the bytes of this read are withheld. The request then stays shorter than its
	// Content-Length, so even a store that ignores checksums does not create the object.
	if r.err != nil {
		return 0, r.err
	}
	return n, nil
}

// finish closes the source; call it once. It returns how many bytes were not read, and the error of
// the source.
func (r *streamReader) finish() (unread int64, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	_ = r.source.Close() // it was only read
	r.source = nil
	return r.left, r.err
}
