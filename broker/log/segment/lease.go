package segment

import (
	"slices"

	"tidewater/internal/disk"
	"tidewater/internal/logio"
)

// readBufferBytes fits what a consumer requests from a partition by default, 1 MiB, plus the bytes
// from the nearest index point on, in whole blocks.
const readBufferBytes = 1<<20 + 2*indexEveryBytes

// readBuffer is a size of buffers, for reads of from to bytes. spareMax unused ones are kept,
// enough for an answer with 16 partitions.
type readBuffer struct {
	from, bytes, spareMax int
	huge                  bool // in huge pages: a direct read pins one page instead of hundreds
}

// Other sizes get memory of their own. The smaller buffers are mainly for a last batch that ends
// after the first buffer.
var readBuffers = [...]readBuffer{{32 << 10, 256 << 10, 16, false}, {256 << 10, readBufferBytes, 16, true}}

// Lease holds the buffers with the batches of one or more reads. Release lets other reads use them
// again. Without Release, the garbage collector frees them. A Lease has one caller at a time.
type Lease struct {
	// Ahead, if not nil, lets a read continue where the one before has ended.
	Ahead *logio.ReadAhead

	cache *Cache
	bufs  [][]byte
	rest  []byte // of the last buffer that carve has begun
}

// Release returns the buffers. The batches of the reads must not be used afterwards.
func (r *Lease) Release() {
	if r.cache == nil {
		return
	}
	r.cache.mu.Lock()
	defer r.cache.mu.Unlock()
	for _, b := range r.bufs {
		size := slices.IndexFunc(readBuffers[:], func(of readBuffer) bool { return len(b) == of.bytes })
		if spare := &r.cache.spareReads[size]; len(*spare) < readBuffers[size].spareMax {
			*spare = append(*spare, b)
		}
	}
	r.bufs, r.rest = nil, nil
}

// alloc returns n bytes with undefined content.
func (r *Lease) alloc(n int) []byte {
	size := slices.IndexFunc(readBuffers[:], func(of readBuffer) bool { return n >= of.from && n <= of.bytes })
	if size < 0 {
		return disk.Alloc(n)
	}
	b := r.cache.spareRead(size)
	switch of := readBuffers[size]; {
	case b != nil:
	case of.huge:
		b = disk.AllocHuge(of.bytes)
	default:
		b = disk.Alloc(of.bytes)
	}
	r.bufs = append(r.bufs, b)
	return b[:n]
}

// carve returns n bytes, whole blocks, from a larger buffer. The batches in shared files are read
// one by one, and a buffer for each would need more of them than the cache keeps.
func (r *Lease) carve(n int) []byte {
	if len(r.rest) < n {
		// Begin with a small buffer: a fetch may need only one batch of each of many partitions.
		size := readBuffers[0].bytes
		if len(r.bufs) > 0 || n > size {
			size = readBufferBytes
		}
		r.rest = r.alloc(max(n, size))
	}
	b := r.rest[:n:n]
	r.rest = r.rest[n:]
	return b
}

func (c *Cache) spareRead(size int) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	spare := c.spareReads[size]
	last := len(spare) - 1
	if last < 0 {
		return nil
	}
	b := spare[last]
	spare[last] = nil
	c.spareReads[size] = spare[:last]
	return b
}
