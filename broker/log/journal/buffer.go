package journal

import (
	"fmt"

	"tidewater/internal/disk"
)

// Sizes of the write buffer. It starts small and grows on demand. When it is full at its largest
// size, it is written but not synced. It shrinks after shrinkAfter flushes that needed less. From
// bufferBytesHuge on it uses huge pages. These make writes cheaper, and one write of bufferBytesMax
// runs a device at full speed. Sizes in between are useless, because a whole huge page is used
// anyway.
const (
	bufferBytesMin  = 64 << 10
	bufferBytesHuge = 2 << 20
	bufferBytesMax  = 4 << 20
	shrinkAfter     = 64
)

// buffer collects records and writes them to the active file in whole blocks, each block once.
type buffer struct {
	b   []byte // aligned; its length is what may be filled
	n   int    // bytes in use
	off int64  // file offset of b[0]; a multiple of the block size
	// dirty: bytes were written since the last sync.
	dirty bool

	peak    int // the largest flush since the last check of the size
	flushes int
}

// put appends p. If the buffer is full, it is written to f.
func (w *buffer) put(p []byte, f disk.File) error {
	for len(p) > 0 {
		if w.n == len(w.b) {
			if err := w.grow(f); err != nil {
				return err
			}
		}
		n := copy(w.b[w.n:], p)
		w.n += n
		p = p[n:]
	}
	return nil
}

func (w *buffer) grow(f disk.File) error {
	if len(w.b) >= bufferBytesMax {
		return w.write(f)
	}
	b := allocBuffer(2 * len(w.b))
	copy(b, w.b[:w.n])
	w.b = b
	return nil
}

// bufferSize returns the size of the buffer for n bytes.
func bufferSize(n int) int {
	for _, size := range [...]int{bufferBytesMin, 2 * bufferBytesMin, bufferBytesHuge} {
		if n <= size {
			return size
		}
	}
	return bufferBytesMax
}

func allocBuffer(n int) []byte {
	if n = bufferSize(n); n >= bufferBytesHuge {
		return disk.AllocHuge(n)
	}
	return disk.Alloc(n)
}

// write writes the buffer to the file. Its content must be whole blocks.
func (w *buffer) write(f disk.File) error {
	if _, err := f.WriteAt(w.b[:w.n], w.off); err != nil {
		return fmt.Errorf("write %d bytes at %d: %w", w.n, w.off, err)
	}
	w.peak = max(w.peak, w.n)
	w.off += int64(w.n)
	w.n = 0
	w.dirty = true
	return nil
}

// writeOut fills the last block with zeros and writes everything.
func (w *buffer) writeOut(f disk.File) error {
	if w.n == 0 {
		return nil
	}
	whole := int(disk.RoundUp(int64(w.n)))
	clear(w.b[w.n:whole])
	w.n = whole
	return w.write(f)
}

// flushed shrinks the buffer if the last flushes did not need its size. The buffer must be empty.
func (w *buffer) flushed() {
	if w.flushes++; w.flushes < shrinkAfter {
		return
	}
	if bufferSize(2*w.peak) < len(w.b) {
		w.b = allocBuffer(2 * w.peak)
	}
	w.flushes, w.peak = 0, 0
}
