package segment

import (
	"bytes"
	"errors"
	"fmt"
	"sync"

	"tidewater/broker/log/shared"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// Batches that are at most spanGapBytes apart in a shared file come in one read. That is the
// padding and the marks between the batches of a partition that is alone on its disk.
const spanGapBytes = 4 * disk.BlockBytes

// fetch reads the batch that a reference stands for, into memory from alloc, and checks it.
func (w *walker) fetch(header record.Batch, at shared.Location, alloc func(int) []byte) (record.Batch, error) {
	b, err := w.readShared(at, header.Size(), alloc)
	return b, w.checkFetched(header, at, b, err)
}

func (w *walker) readShared(at shared.Location, n int64, alloc func(int) []byte) ([]byte, error) {
	if w.shared == nil {
		return nil, fmt.Errorf("%s refers to shared files, and was opened without them", w.name)
	}
	return w.shared.Read(at, n, alloc)
}

// checkFetched checks the result of reading a batch in a shared file.
func (w *walker) checkFetched(header record.Batch, at shared.Location, b []byte, err error) error {
	switch {
	case errors.Is(err, shared.ErrMissing):
	case err != nil:
		return err
	case !bytes.HasPrefix(b, header):
		// The header has the CRC of the batch. So a valid batch with this header is the right one.
		err = fmt.Errorf("read %x, expected %x", b[:24], header[:24])
	default:
		err = record.Batch(b).Check()
	}
	if err != nil {
		return fmt.Errorf("%w: %s: batch at offset %d, in %s: %v", errReferred, w.name, header.BaseOffset(), w.shared.Describe(at), err)
	}
	return nil
}

// fetchBuffer returns memory for a batch in a shared file, by the walker's rules for its views.
func (w *walker) fetchBuffer(n int) []byte {
	if !w.reuse || cap(w.fetched) < n {
		w.fetched = disk.Alloc(n)
	}
	return w.fetched[:n]
}

// batchRef is a batch of a Read that is still only its header.
type batchRef struct {
	slot int // in collector.batches
	at   shared.Location
	err  error
}

// span is a part of a shared file with one or more batches.
type span struct {
	at      shared.Location
	bytes   int64
	batches []batchRef
}

// refer notes that the newest batch of the result is only a header so far.
func (r *collector) refer(at shared.Location) {
	one := batchRef{slot: len(r.batches) - 1, at: at}
	size := record.Batch(r.batches[one.slot]).Size()
	if n := len(r.spans); n > 0 {
		s := &r.spans[n-1]
		gap := at.Position - s.at.Position - s.bytes
		if at.Use == s.at.Use && gap >= 0 && gap <= spanGapBytes && s.bytes+gap+size <= readBufferBytes-2*disk.BlockBytes {
			s.bytes, s.batches = s.bytes+gap+size, append(s.batches, one)
			return
		}
	}
	r.spans = append(r.spans, span{at: at, bytes: size, batches: []batchRef{one}})
}

// fetch replaces the headers in the result by their batches. It reads the spans side by side: one
// after the other, each would wait for the disk. If a batch fails, the result ends before it.
func (r *collector) fetch(w *walker, sideBySide func(n int, do func(i int))) error {
	spans := r.spans
	r.spans = nil
	var leasing sync.Mutex
	alloc := func(n int) []byte {
		leasing.Lock()
		defer leasing.Unlock()
		return r.lease.carve(n)
	}
	read := func(i int) {
		s := &spans[i]
		all, err := w.readShared(s.at, s.bytes, alloc)
		for j := range s.batches {
			one := &s.batches[j]
			header, b := record.Batch(r.batches[one.slot]), []byte(nil)
			if err == nil {
				from := one.at.Position - s.at.Position
				b = all[from : from+header.Size() : from+header.Size()]
			}
			if one.err = w.checkFetched(header, one.at, b, err); one.err == nil {
				r.batches[one.slot] = b
			}
		}
	}
	if sideBySide != nil && len(spans) > 1 {
		sideBySide(len(spans), read)
	} else {
		for i := range spans {
			read(i)
		}
	}
	for _, s := range spans {
		for _, one := range s.batches {
			if one.err != nil {
				r.cut(one.slot)
				return one.err
			}
		}
	}
	return nil
}

// cut drops the batches from a slot on, so that another attempt can read them.
func (r *collector) cut(slot int) {
	for _, b := range r.batches[slot:] {
		r.left += record.Batch(b).Size()
	}
	r.batches, r.done = r.batches[:slot], false
}
