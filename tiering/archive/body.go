package archive

import (
	"context"
	"fmt"
	"io"

	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// heldBody returns the object that e describes, from batches in memory. The store compares the
// checksum with the bytes that it sends.
func heldBody(header []byte, batches [][]byte, e *manifest.Entry) objstore.Stream {
	return objstore.Stream{
		Size: int64(len(header)) + e.Length,
		CRC:  record.JoinSums(manifest.CRC(header), e.CRC, e.Length),
		Open: func(context.Context) io.ReadCloser { return &segmentReader{current: header, queue: batches} },
	}
}

// segmentReader reads a segment object once: current, queue, and then the batches from next to end.
// It borrows one read of the Source at a time.
type segmentReader struct {
	ctx       context.Context
	source    Source
	current   []byte   // the unread part of the header or of a batch
	queue     [][]byte // the batches after current
	release   func()   // of the read that returned queue; nil for held batches
	next, end record.Offset
	ahead     logio.ReadAhead
	// check gets each batch of a read before any of them is returned.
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
	batches, release, err := borrow(r.ctx, r.source, r.next, r.end, readBytes, &r.ahead)
	if err != nil {
		return err
	}
	for _, batch := range batches {
		if err := r.check(batch); err != nil {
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
func borrow(ctx context.Context, source Source, from, limit record.Offset, bytesMax int, ahead *logio.ReadAhead) ([][]byte, func(), error) {
	batches, release, err := source.Borrow(ctx, from, limit, bytesMax, ahead)
	if err != nil {
		return nil, nil, fmt.Errorf("read segment at offset %d: %w", from, err)
	}
	if len(batches) == 0 {
		release()
		return nil, nil, fmt.Errorf("read segment at offset %d: nothing there, segment ends at %d: %w", from, limit, record.ErrCorrupt)
	}
	return batches, release, nil
}
