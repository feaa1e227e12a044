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
type readBuffer struct{ from, bytes, spareMax int }

// alloc takes at most about twice the size of a read, because the pool of Fetch answers counts
// only the batches. So none is in huge pages, which take 4 MiB of the heap for 1 MiB. Other sizes
// get memory of their own.
var readBuffers = [...]readBuffer{
	{32 << 10, 64 << 10, 16}, {64 << 10, 128 << 10, 16}, {128 << 10, 256 << 10, 16}, {256 << 10, 512 << 10, 16}, {512 << 10, readBufferBytes, 16},
}

// firstCarvedBytes is the size of the first buffer that carve takes.
const firstCarvedBytes = 256 << 10

// Lease holds the buffers with the batches of one or more reads. Release lets other reads use them
// again. Without Release, the garbage collector frees them. A Lease has one caller at a time.
type Lease struct {
	// Ahead, if not nil, lets a read continue where the one before has ended.
	Ahead *logio.ReadAhead
	// Admit, if not nil, decides whether to read a first batch that exceeds both the read's limit and
	// the largest buffer. If it returns false, the read returns nothing.
	Admit func(bytes int) bool

	cache *Cache
	bufs  [][]byte
	rest  []byte // of the last buffer that carve has begun
	bytes int64
}

// Bytes returns the size of all buffers that the reads have taken since the last Release.
func (r *Lease) Bytes() int64 { return r.bytes }

// Release returns the buffers. The batches of the reads must not be used afterwards.
func (r *Lease) Release() {
	if r.cache == nil {
		return
	}
	r.cache.mu.Lock()
	defer r.cache.mu.Unlock()
	for _, b := range r.bufs {
		size := slices.IndexFunc(readBuffers[:], func(of readBuffer) bool { return len(b) == of.bytes })
		if spare := &r.cache.spareReads[size]; len(*spare) < r.cache.scaled(readBuffers[size].spareMax) {
			*spare = append(*spare, b)
		}
	}
	r.bufs, r.rest, r.bytes = nil, nil, 0
}

// alloc returns n bytes with undefined content.
func (r *Lease) alloc(n int) []byte {
	size := slices.IndexFunc(readBuffers[:], func(of readBuffer) bool { return n >= of.from && n <= of.bytes })
	if size < 0 {
		r.bytes += int64(n + disk.BlockBytes)
		return disk.Alloc(n)
	}
	b := r.cache.spareRead(size)
	if b == nil {
		b = disk.Alloc(readBuffers[size].bytes)
	}
	r.bufs, r.bytes = append(r.bufs, b), r.bytes+int64(len(b))
	return b[:n]
}

// carve returns n bytes, whole blocks, from a larger buffer. The batches in shared files are read
// one by one, and a buffer for each would need more of them than the cache keeps.
func (r *Lease) carve(n int) []byte {
	if len(r.rest) < n {
		// Begin with a small buffer: a fetch may need only one batch of each of many partitions.
		size := firstCarvedBytes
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
