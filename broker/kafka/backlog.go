package kafka

import (
	"context"
	"sync/atomic"

	"tidewater/internal/loop"
)

// backlogBytesMax is how many bytes of a connection's batches may wait for room in their logs
// before its reader pauses. It is four requests of the size that clients send by default.
const backlogBytesMax = 4 << 20

// backlog counts the batches of a connection that wait for room in their logs.
//
// A log refuses a batch if too many bytes wait. The producer sends it again, behind its later
// batches, and without idempotence that changes their order. So the reader stops before it gets
// there, and TCP slows the producer.
type backlog struct {
	bytes  atomic.Int64
	shrunk chan struct{} // has room for one signal
	// count is add, made once so that an append allocates nothing for it.
	count func(bytes int)
}

func newBacklog() *backlog {
	b := &backlog{shrunk: make(chan struct{}, 1)}
	b.count = b.add
	return b
}

// add is logio.AppendRequest.Waits.
func (b *backlog) add(bytes int) {
	if b.bytes.Add(int64(bytes)) < backlogBytesMax && bytes < 0 {
		loop.Wake(b.shrunk)
	}
}

// await returns when the backlog is below its limit, or with the error of the first context that
// ends. Logs limit how long a batch waits, so the backlog does shrink.
func (b *backlog) await(live, draining context.Context) error {
	for b.bytes.Load() >= backlogBytesMax {
		select {
		case <-b.shrunk:
		case <-draining.Done():
			return draining.Err()
		case <-live.Done():
			return live.Err()
		}
	}
	return nil
}
