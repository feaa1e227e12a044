package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/logio"
)

// A Fetch can take seconds after it has read a partition, and its client minutes to read the
// answer. Meanwhile the log or a cache may drop the batches. So a Fetch keeps none without a
// reservation, whatever their source is.

// reserveParts waits for the memory of a Fetch's partitions. A request of a few bytes can stand for
// a large session, which may grow during the wait. It returns false if ctx has ended first.
func (c *conn) reserveParts(ctx context.Context, m *kmsg.FetchRequest) bool {
	held := &c.fetch.partsMemory
	for {
		need := c.s.sessions.size(m) * fetchedBytes
		if c.fetch.hasReserved(need) {
			return true
		}
		held.release() // two Fetches must not wait for each other
		if c.reserve(ctx, &c.memory.partitions, need, need) == 0 {
			return false
		}
		*held = memoryCharge{&c.memory.partitions, need}
	}
}

// hasReserved reports whether the reservation is enough for partitions that need so many bytes.
func (f *fetch) hasReserved(bytes int) bool { return bytes <= max(2*f.partsMemory.bytes, ownBytes) }

// within returns how many of n bytes the partitions can fill. Memory that is reserved for nothing
// keeps others waiting.
func (f *fetch) within(n int) int {
	sum := 0
	for i := range f.parts {
		if sum += max(f.parts[i].want.bytesMax, 0); sum >= n {
			return n
		}
	}
	return max(sum, 1) // at least 1, else the wait would end without records
}

// grantFetch reserves memory for the records. It returns false if there is none and ctx has ended.
func (c *conn) grantFetch(ctx context.Context) bool {
	f := &c.fetch
	n := c.reserve(ctx, &c.memory.fetched, max(f.wanted-f.size, grantBytesMin), grantBytesMin)
	f.granted += n
	return n > 0
}

// reserveBatch waits for the memory of an answer's first batch, if that exceeds the reservation.
func (c *conn) reserveBatch(ctx context.Context, bytes int) bool {
	if bytes > c.fetch.granted {
		c.holdFetch(0) // two Fetches must not wait for each other
		c.fetch.granted = c.reserve(ctx, &c.memory.fetched, bytes, bytes)
	}
	return bytes <= c.fetch.granted
}

// holdFetch corrects the reservation to n bytes.
func (c *conn) holdFetch(n int) {
	c.memory.fetched.Add(int64(n - c.fetch.granted))
	c.fetch.granted = n
}

// readReserved reads from a log. The log announces no batch that it has in memory, and no chunk
// below logio.LargeChunkBytes. If such a result exceeds the reservation and the memory is short,
// readReserved drops it, waits, and reads again.
func (c *conn) readReserved(ctx context.Context, log consumerLog, want logio.ReadRequest) (logio.ReadResult, error) {
	res, err := log.Read(ctx, want)
	size := res.Size()
	extra := size - c.fetch.granted
	if err != nil || extra <= 0 {
		return res, err
	}
	if c.memory.fetched.TryTake(int64(extra)) {
		c.fetch.granted += extra
		return res, nil
	}
	if res.Drop(); !c.reserveBatch(ctx, size) {
		return res, nil
	}
	return log.Read(ctx, want)
}
