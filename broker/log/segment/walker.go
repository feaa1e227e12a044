package segment

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"tidewater/broker/log/shared"
	"tidewater/internal/disk"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// windowBytesMax limits one read from the disk if batches are smaller. Direct reads of 1 MiB are
// nearly three times as fast as those of 16 KiB, and larger ones gain little.
const windowBytesMax = 1 << 20

// walker reads a segment file batch by batch. The bytes that it returns are views of its buffer.
type walker struct {
	file    disk.File
	name    string
	size    int64 // of the valid part of the file
	fileSum uint32
	// ahead is how much is read at a time, at least one block.
	ahead int64
	// reuse lets the next read overwrite the buffer, so views are valid only until then.
	reuse bool
	// lease owns the buffers. With nil, the garbage collector frees them.
	lease  *Lease
	shared *shared.Store

	buf     []byte
	bufPos  int64
	fetched []byte // with reuse: the buffer for batches in shared files
	// location is where the batch from the last peek is, if the file has a reference to it.
	location shared.Location

	pos   int64 // of the next batch or chunk header
	end   int64 // of the current chunk's batches; 0: pos is at a chunk header
	next  record.Offset
	chunk chunk
	// index is the entry before the next batch, if the walk began at a chunk header.
	index  record.Index
	others []Entry // of the current chunk, not yet reached
}

// walk returns a walker at the point. The caller releases the handle afterwards.
func (l *Log) walk(h *handle, p *logFile, at indexEntry, ahead int64) *walker {
	return &walker{file: h.file, name: h.name, size: p.info.Bytes, fileSum: p.fileSum, ahead: ahead, shared: l.cfg.Shared,
		pos: at.pos, end: at.end, next: at.offset}
}

// view returns the n bytes at pos. If they are not in the buffer, it reads from there on.
func (w *walker) view(pos, n int64) ([]byte, error) {
	if pos+n > w.size {
		return nil, fmt.Errorf("%w: %s: position %d: file ends at %d, expected %d bytes more", ErrCorrupt, w.name, pos, w.size, n)
	}
	if !w.holds(pos, n) {
		if err := w.load(pos, n); err != nil {
			return nil, err
		}
	}
	at := pos - w.bufPos
	return w.buf[at : at+n : at+n], nil
}

// holds reports whether the n bytes at pos are in the buffer.
func (w *walker) holds(pos, n int64) bool {
	return pos >= w.bufPos && pos+n <= w.bufPos+int64(len(w.buf))
}

func (w *walker) load(pos, n int64) error {
	// Direct I/O requires whole blocks.
	from := alignDown(pos)
	to := min(alignUp(max(pos+n, from+w.ahead)), w.size)
	kept := w.blocksFrom(from)
	switch {
	case w.reuse && int64(cap(w.buf)) >= to-from:
		w.buf = w.buf[:to-from]
	case w.lease != nil:
		w.buf = w.lease.alloc(int(to - from))
	default:
		w.buf = disk.Alloc(int(to - from))
	}
	// A batch may begin in the old buffer. Copy that part, which is cheaper than another read.
	have := copy(w.buf, kept)
	got, err := w.file.ReadAt(w.buf[have:], from+int64(have))
	if got += have; got < len(w.buf) {
		// The buffer is partly overwritten, so it must not serve later views. A short read without an I/O
		// error means that the file is shorter than the log expects.
		w.buf = w.buf[:0]
		if err == nil || errors.Is(err, io.EOF) {
			return fmt.Errorf("%w: %s: position %d: read %d bytes, expected %d", ErrCorrupt, w.name, from, got, to-from)
		}
		return fmt.Errorf("read segment %s at %d: %w", w.name, from, err)
	}
	w.bufPos = from
	return nil
}

// blocksFrom returns what the buffer has from the start of a block on.
func (w *walker) blocksFrom(start int64) []byte {
	if !w.holds(start, 1) {
		return nil
	}
	return w.buf[start-w.bufPos:]
}

// suspend saves the place of the walk, and the blocks that it has read but not used. a may be nil.
func (w *walker) suspend(a *logio.ReadAhead) {
	if a != nil {
		*a = logio.ReadAhead{File: w.name, FileSum: w.fileSum, Next: w.next, Position: w.pos, ChunkEnd: w.end,
			Blocks: slices.Clone(w.blocksFrom(alignDown(w.pos)))}
	}
}

// resume continues a suspended walk, if that was in the same file and has ended before offset.
func (w *walker) resume(a *logio.ReadAhead, offset record.Offset) {
	if a == nil || a.File != w.name || a.FileSum != w.fileSum || a.Next != offset {
		return
	}
	w.pos, w.end, w.next = a.Position, a.ChunkEnd, a.Next
	w.buf, w.bufPos = a.Blocks, alignDown(a.Position)
	*a = logio.ReadAhead{} // if these blocks are damaged, the next attempt asks the disk
}

// header reads the chunk header at pos.
func (w *walker) header() error {
	fixed, err := w.view(w.pos, chunkFixedBytes)
	if err != nil {
		return err
	}
	n := chunkHeaderBytes(fixed)
	if n == 0 {
		return fmt.Errorf("%w: %s: position %d: read %x, expected a chunk header", ErrCorrupt, w.name, w.pos, fixed[:16])
	}
	b, err := w.view(w.pos, n)
	if err != nil {
		return err
	}
	if w.chunk, err = decodeChunk(b, w.pos, w.fileSum); err != nil {
		return fmt.Errorf("%s: %w", w.name, err)
	}
	if w.next >= 0 && w.chunk.base != w.next {
		return fmt.Errorf("%w: %s: position %d: chunk begins at offset %d, expected %d", ErrCorrupt, w.name, w.pos, w.chunk.base, w.next)
	}
	w.next = w.chunk.base
	w.index = w.chunk.first - 1
	w.others = w.chunk.others
	if w.reuse {
		// The entries are views of the buffer, which the next read overwrites.
		w.others = cloneEntries(w.others)
	}
	w.pos, w.end = w.chunk.payload(), w.chunk.payloadEnd()
	return nil
}

// more moves to the next batch, across chunk headers. It returns io.EOF at the end.
func (w *walker) more() error {
	for w.end == 0 || w.pos >= w.end {
		if w.end != 0 {
			w.pos, w.end = alignUp(w.end), 0
		}
		if w.pos >= w.size {
			return io.EOF
		}
		if err := w.header(); err != nil {
			return err
		}
	}
	return nil
}

// peek returns the header of the batch at pos. The caller must have called more.
func (w *walker) peek() (record.Batch, error) {
	b, err := w.view(w.pos, record.HeaderBytes)
	if err != nil {
		return nil, err
	}
	h := record.Batch(b)
	if w.location = (shared.Location{}); !isBatch(b) && w.pos+referenceBytes <= w.end {
		if b, err = w.view(w.pos, referenceBytes); err != nil {
			return nil, err
		}
		var ok bool
		if h, w.location, ok = decodeReference(b); !ok {
			return nil, fmt.Errorf("%w: %s: position %d: read %x, expected a batch or a reference", ErrCorrupt, w.name, w.pos, b[:24])
		}
	}
	n := w.stored(h)
	// The CRC of a batch covers neither its length nor its base offset. Check them against the end of
	// the chunk and against the previous batch.
	if h.Magic() != 2 || n < record.HeaderBytes || w.pos+n > w.end || h.LastOffsetDelta() < 0 {
		return nil, fmt.Errorf("%w: %s: position %d: read %x, expected a batch of at most %d bytes", ErrCorrupt, w.name, w.pos, b[:24], w.end-w.pos)
	}
	if h.BaseOffset() != w.next {
		return nil, fmt.Errorf("%w: %s: position %d: batch begins at offset %d, expected %d", ErrCorrupt, w.name, w.pos, h.BaseOffset(), w.next)
	}
	return h, nil
}

// refers reports whether the last peek has found a reference.
func (w *walker) refers() bool { return w.location != shared.Location{} }

// stored returns how many bytes of the file stand for the batch with the header h from peek.
func (w *walker) stored(h record.Batch) int64 {
	if w.refers() {
		return referenceBytes
	}
	return h.Size()
}

// whole returns the complete batch for the header h from peek. It checks the batch, because the
// disk may have changed since the batch was written.
func (w *walker) whole(h record.Batch) (record.Batch, error) {
	if w.refers() {
		return w.fetch(h, w.location, w.fetchBuffer)
	}
	b, err := w.view(w.pos, h.Size())
	if err != nil {
		return nil, err
	}
	if err := record.Batch(b).Check(); err != nil {
		return nil, fmt.Errorf("%w: %s: position %d: batch at offset %d: %v", ErrCorrupt, w.name, w.pos, w.next, err)
	}
	return b, nil
}

// skip moves past the batch with the header h from peek.
func (w *walker) skip(h record.Batch) {
	w.pos += w.stored(h)
	w.next = h.NextOffset()
}

func cloneEntries(in []Entry) []Entry {
	out := make([]Entry, len(in))
	for i, e := range in {
		out[i] = Entry{Index: e.Index, Term: e.Term, Data: append([]byte(nil), e.Data...)}
	}
	return out
}
