package logio

import (
	"bytes"

	"tidewater/internal/record"
)

// AbortedFor returns a list of aborted transactions that is not much longer than batches, because
// the memory pools count only batches. Thousands of transactions can span one offset, but a reader
// needs only those whose producer has a batch or a marker in its result.
func AbortedFor(batches [][]byte, aborted []AbortedTxn) []AbortedTxn {
	if len(aborted) <= len(batches) {
		return aborted
	}
	producers := map[int64]bool{}
	for _, b := range batches {
		producers[record.Batch(b).ProducerID()] = true
	}
	var needed []AbortedTxn
	for _, a := range aborted {
		if producers[a.ProducerID] {
			needed = append(needed, a)
		}
	}
	return needed
}

// Drop releases the batches and removes them from the result, so that a caller can wait for their
// memory without holding them.
func (r *ReadResult) Drop() {
	if r.Release != nil {
		r.Release()
	}
	*r = ReadResult{Offsets: r.Offsets, Followed: r.Followed}
}

// Shrink is for a result that is a part of one with wholeBytes. A small part gets memory of its
// own, and releases that of the whole.
func (r *ReadResult) Shrink(wholeBytes int) {
	r.Aborted = AbortedFor(r.Batches, r.Aborted)
	if 3*r.Size() < wholeBytes {
		r.Detach()
	}
}

// Detach copies the batches, and releases the memory that they were a part of.
func (r *ReadResult) Detach() {
	copies := make([][]byte, len(r.Batches))
	for i, b := range r.Batches {
		copies[i] = bytes.Clone(b)
	}
	if r.Release != nil {
		r.Release()
	}
	r.Batches, r.Release = copies, nil
}
