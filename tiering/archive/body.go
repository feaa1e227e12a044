package archive

import (
	"context"
	"fmt"
	"io"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// segmentBody is where the bytes of a segment object come from if they have no extent
// (read_once.go).
//
// The key and the header of an object depend on all its batches, but are sent before them. So the
// batches are read twice: once to check them and to build header and index, and once into the
// request. Only the first batches stay in memory in between, so that a small object is read once.
//
//	object   ├ header ┼── held ──┼────── read again from the Source ──────┤
//	                             ^ resume                                 ^ end
type segmentBody struct {
	source   Source
	held     [][]byte
	releases []func() // of the reads that returned held
	// resume is an offset in the first batch that is not held.
	resume record.Offset
}

// hold keeps batches, which follow those that are held already, until release.
func (s *segmentBody) hold(batches [][]byte, release func()) {
	s.held = append(s.held, batches...)
	s.releases = append(s.releases, release)
	s.resume = record.Batch(batches[len(batches)-1]).NextOffset()
}

// release returns the memory of the held batches to the Source.
func (s *segmentBody) release() {
	for _, release := range s.releases {
		release()
	}
}

// stream returns the object that e describes. Its size and checksum are those of the first read.
// The store compares them with the bytes that it sends, so the second read needs no other check.
func (s *segmentBody) stream(header []byte, e *manifest.Entry) objstore.Stream {
	end := e.Next()
	return objstore.Stream{
		Size: int64(len(header)) + e.Length,
		CRC:  record.JoinSums(manifest.CRC(header), e.CRC, e.Length),
		Open: func(ctx context.Context) io.ReadCloser {
			return &segmentReader{ctx: ctx, source: s.source, current: header, queue: s.held, next: s.resume, end: end}
		},
	}
}

// segmentReader reads a segmentBody once. It borrows one read of the Source at a time.
type segmentReader struct {
	ctx       context.Context
	source    Source
	current   []byte   // the unread part of the header or of a batch
	queue     [][]byte // the batches after current
	release   func()   // of the read that returned queue; nil for held batches
	next, end record.Offset
	// check, if not nil, gets each batch of a read before any of them is returned.
	check func(batch []byte) error
}

// Read implements io.Reader.
func (r *segmentReader) Read(p []byte) (int, error) {
	for len(r.current) == 0 {
		if len(r.queue) == 0 {
			if err := r.refill(); err != nil {
				return 0, err
			}
		}
		r.current, r.queue = r.queue[0], r.queue[1:]
	}
	n := copy(p, r.current)
	r.current = r.current[n:]
	return n, nil
}

// refill replaces the batches that were read by the next ones.
func (r *segmentReader) refill() error {
	_ = r.Close()
	if r.next >= r.end {
		return io.EOF
	}
	batches, release, err := borrow(r.ctx, r.source, r.next, r.end, readBytes)
	if err != nil {
		return err
	}
	for i := 0; r.check != nil && i < len(batches); i++ {
		if err := r.check(batches[i]); err != nil {
			release()
			return err
		}
	}
	r.queue, r.release, r.next = batches, release, record.Batch(batches[len(batches)-1]).NextOffset()
	return nil
}

// Close releases the batches that r has borrowed. It never fails.
func (r *segmentReader) Close() error {
	if r.release != nil {
		r.release()
	}
	r.current, r.queue, r.release = nil, nil, nil
	return nil
}

// borrow reads at least one batch of [from, limit), which is part of a sealed segment.
func borrow(ctx context.Context, source Source, from, limit record.Offset, bytesMax int) (batches [][]byte, release func(), err error) {
	batches, release, err = source.Borrow(ctx, from, limit, bytesMax)
	if err != nil {
		return nil, nil, fmt.Errorf("read segment at offset %d: %w", from, err)
	}
	if len(batches) == 0 {
		release()
		return nil, nil, fmt.Errorf("read segment at offset %d: nothing there, segment ends at %d: %w", from, limit, record.ErrCorrupt)
	}
	return batches, release, nil
}
