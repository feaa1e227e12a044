package remote

import (
	"math/bits"
	"slices"
	"sync"

	"tidewater/internal/disk"
)

const (
	// reusedBytesMin is the smallest buffer that is used again. Smaller ones are cheap to allocate, and
	// the alignment for direct I/O would add too much to their size.
	reusedBytesMin = 32 << 10
	// spareShare is the limit of unused buffers, in quarters of the memory's budget.
	spareShare = 1
)

// buffers keeps the memory of spans for the next ones. A new buffer costs about as much as filling
// it from the network: the runtime clears it, the kernel maps it, and the collector frees it.
type buffers struct {
	mu       sync.Mutex
	bytesMax int64
	spare    [][]byte // the oldest first
	bytes    int64    // capacity of spare
	taken    bool     // take was called since the last sweep
}

// take returns n bytes with undefined content. The capacity is at most a quarter larger.
func (b *buffers) take(n int64) []byte {
	if n < reusedBytesMin {
		return make([]byte, n)
	}
	if p := b.takeSpare(n); p != nil {
		return p[:n]
	}
	// Requests differ a little in size. Round up by at most an eighth, so that the next one fits.
	step := int64(1) << (bits.Len64(uint64(n)) - 4)
	return disk.Alloc(int((n + step - 1) / step * step))[:n]
}

func (b *buffers) takeSpare(n int64) []byte {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.taken = true
	for i, p := range slices.Backward(b.spare) {
		if size := int64(cap(p)); n <= size && size <= n+n/4 {
			b.spare = slices.Delete(b.spare, i, i+1)
			b.bytes -= size
			return p
		}
	}
	return nil
}

// put keeps a buffer from take, to which nothing else may refer. It replaces the oldest ones.
func (b *buffers) put(p []byte) {
	size := int64(cap(p))
	b.mu.Lock()
	defer b.mu.Unlock()
	if size < reusedBytesMin || size > b.bytesMax {
		return
	}
	b.spare = append(b.spare, p)
	b.bytes += size
	b.evict()
}

// resize sets the limit, which must not be negative.
func (b *buffers) resize(bytesMax int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.bytesMax = bytesMax
	b.evict()
}

// evict frees the oldest buffers above the limit. The caller holds the lock.
func (b *buffers) evict() {
	for b.bytes > b.bytesMax {
		b.bytes -= int64(cap(b.spare[0]))
		b.spare = slices.Delete(b.spare, 0, 1)
	}
}

// sweep frees the spare buffers if none was needed since the last call.
func (b *buffers) sweep() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.taken {
		b.spare, b.bytes = nil, 0
	}
	b.taken = false
}
