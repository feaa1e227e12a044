package segment

import (
	"errors"
	"fmt"
	"hash/crc32"

	"tidewater/internal/disk"
)

// writeAgain writes all chunks again that may not be durable after a start. A sync alone is not
// enough. After a failed sync, the kernel or the device may have bytes that can be read and count
// as written, but are lost when the power fails.
//
// The chunk headers and the mark say what was synced. So this is usually the last chunk of a log
// that gets new entries, and nothing in other logs. The bytes were checked before, chunk by chunk,
// and are the same as on the disk, so a crash on the way changes no sector.
func (l *Log) writeAgain() error {
	p, pos, end := l.active, l.durable, l.unsureEnd
	if p == nil || pos >= end {
		return nil
	}
	// Nothing in the file is known to be durable, not even the header block.
	if pos == 0 {
		if err := l.writeHeaderAgain(p); err != nil {
			return err
		}
		pos = headerBytes
	}
	// Stop at unsureEnd: this process wrote the chunks after it, so a sync is enough for them.
	w := l.walk(l.dirty, p, indexEntry{pos: pos, offset: -1}, scanWindowBytes)
	w.size, w.reuse = end, true
	for w.pos < end {
		if err := w.header(); err != nil {
			return fmt.Errorf("%w: %w", errOtherBytes, err)
		}
		c := w.chunk
		if err := l.writeChunkAgain(w, c.pos, c.end()); err != nil {
			return err
		}
		w.pos, w.end, w.next = c.end(), 0, c.next
	}
	l.unsureEnd = 0
	return nil
}

// writeChunkAgain writes the chunk between two positions of a file.
func (l *Log) writeChunkAgain(w *walker, pos, end int64) error {
	// Check the same buffer that is written below. This read may return other bytes than the one in
	// Open, and writing those could destroy a good copy on the disk.
	b, err := w.view(pos, end-pos)
	if err != nil {
		return err
	}
	n := chunkHeaderBytes(b)
	if n > end-pos {
		n = 0
	}
	c, err := decodeChunk(b[:n], pos, w.fileSum)
	if err != nil || c.end() != end {
		return fmt.Errorf("%w: %s: position %d: %w", errOtherBytes, w.name, pos, errors.Join(ErrCorrupt, err))
	}
	if got := crc32.Checksum(b[c.payload()-pos:c.payloadEnd()-pos], castagnoli); got != c.payloadSum {
		return fmt.Errorf("%w: %w: %s: position %d: batches have CRC-32C %08x, expected %08x",
			errOtherBytes, ErrCorrupt, w.name, c.payload(), got, c.payloadSum)
	}
	if _, err := l.dirty.file.WriteAt(b, pos); err != nil {
		return fmt.Errorf("write segment %s again at %d: %w", w.name, pos, err)
	}
	return nil
}

// errOtherBytes: two reads of the same bytes had different results.
var errOtherBytes = errors.New("the disk gives other bytes than at the start")

func (l *Log) writeHeaderAgain(p *logFile) error {
	b := disk.Alloc(headerBytes)
	if n, err := l.dirty.file.ReadAt(b, 0); n < len(b) {
		return fmt.Errorf("%w: segment %s: read %d bytes at 0: %w", errOtherBytes, l.dirty.name, n, errors.Join(ErrCorrupt, err))
	}
	if _, err := l.checkHeader(b, p.info); err != nil {
		return fmt.Errorf("%w: %w", errOtherBytes, err)
	}
	if _, err := l.dirty.file.WriteAt(b, 0); err != nil {
		return fmt.Errorf("write segment %s again at 0: %w", l.dirty.name, err)
	}
	return nil
}
