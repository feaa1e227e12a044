package console

import (
	"context"
	"net/http"
)

const (
	// freeBytes is the memory that a request may use outside the pool. visitsMax bounds the sum.
	freeBytes = 512 << 10
	// textFactor is about how much memory a byte of a form or a schema takes: as it arrives, decoded,
	// and escaped in a page.
	textFactor = 8
	// listingsPerPersonMax is low, because one user's groups can take 100 MiB in such a page.
	listingsPerPersonMax = 2
)

var errConsoleBusy = refuse(http.StatusTooManyRequests, "The console is busy with other requests. Close some of its tabs, and try again.")

// listing limits a page that loads all topics, partitions, groups, offsets, transactions,
// transforms or views. It learns their size only when it has them, so it cannot reserve memory.
func listing(h handler) handler {
	return func(v *pageRequest) error {
		ctx, stop := context.WithTimeout(v.ctx, messageTurnTimeout)
		defer stop()
		err := errConsoleBusy
		v.console.listings.Do(ctx, v.person(), func() { err = h(v) })
		return err
	}
}

// reserveForm waits for the memory that the body of the request needs.
func (v *pageRequest) reserveForm(ctx context.Context) error {
	size := textFactor * min(v.r.ContentLength, formBytesMax)
	if size < 0 { // the length is unknown
		size = textFactor * formBytesMax
	}
	if size > freeBytes {
		if n, _ := v.memory.Take(ctx, size, size); n == 0 {
			return errConsoleBusy
		}
	}
	return nil
}

// growMemory raises the memory of the request to size bytes. It does not wait, because the caller
// has the data already, and drops it after an error.
func (v *pageRequest) growMemory(size int64) error {
	if v.memory == nil {
		return nil
	}
	if more := size - v.memory.Used(); more > freeBytes && !v.memory.TryTake(more) {
		return errConsoleBusy
	}
	return nil
}

// pageBuffer collects a page, and reserves its memory as it grows. Many pages can grow at once, and
// a browser may read slowly.
type pageBuffer struct {
	v    *pageRequest
	text []byte
}

// Write implements io.Writer.
func (b *pageBuffer) Write(p []byte) (int, error) {
	if size := len(b.text) + len(p); size > cap(b.text) {
		if err := b.v.growMemory(int64(size)); err != nil {
			return 0, err
		}
	}
	b.text = append(b.text, p...)
	return len(p), nil
}
