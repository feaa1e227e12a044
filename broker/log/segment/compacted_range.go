package segment

import (
	"fmt"
	"hash/crc32"
	"slices"

	"tidewater/broker/log/shared"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// CompactedRange is a range of entries as compaction has left it: batches without a gap between
// them, some of which are holes (record.NewHole). It is known where the range begins and ends, but
// not which entry each batch was.
type CompactedRange struct {
	First, Last record.Index // inclusive
	LastTerm    uint64       // of the last entry
	Base, Next  record.Offset
	Batches     [][]byte
}

// AppendPiece appends a piece, as Append does with entries.
func (l *Log) AppendPiece(p *CompactedRange) error {
	if err := l.Dead(); err != nil {
		return err
	}
	l.mu.Lock()
	end, anchored := l.end, l.anchored
	l.mu.Unlock()
	if !anchored {
		end = Position{Index: p.First - 1, Next: p.Base}
	}
	if p.First != end.Index+1 || p.Last < p.First || p.LastTerm < end.Term || p.Base != end.Next || uint64(len(p.Batches)) > uint64(p.Last-p.First)+1 {
		return fmt.Errorf("%w: %d batches of entries %d to %d, term %d, from offset %d on, after (%d, term %d, offset %d)", ErrGap,
			len(p.Batches), p.First, p.Last, p.LastTerm, p.Base, end.Index, end.Term, end.Next)
	}
	c := chunk{headerBytes: chunkFixedBytes, first: p.First, last: p.Last, lastTerm: p.LastTerm, base: p.Base,
		next: p.Base, maxTimestamp: -1, minTimestamp: -1, sparse: true}
	entries := make([]Entry, len(p.Batches))
	for i, raw := range p.Batches {
		b := record.Batch(raw)
		if len(b) < record.HeaderBytes || b.Size() != int64(len(b)) || b.LastOffsetDelta() < 0 || b.BaseOffset() != c.next {
			return fmt.Errorf("%w: %d bytes are no whole batch at offset %d", ErrGap, len(b), c.next)
		}
		c.count(b)
		entries[i].Data = b
	}
	if c.next != p.Next {
		return fmt.Errorf("%w: batches of entries %d to %d end at offset %d, expected %d", ErrGap, p.First, p.Last, c.next, p.Next)
	}
	if err := c.checkSize(); err != nil {
		return err
	}
	return l.put(c, entries)
}

// Piece reads, checks and returns the chunk that contains the entry at index, whether or not the
// chunk was compacted. ErrGap: the log does not have this index.
func (l *Log) Piece(index record.Index) (*CompactedRange, error) {
	var found *CompactedRange
	v := l.look(func(in *Info) bool { return in.Last >= index })
	if len(v.parts) == 0 || index < v.parts[0].info.First {
		return nil, fmt.Errorf("%w: entry %d is not in the segments of %s", ErrGap, index, l.cfg.Dir)
	}
	err := l.pieces(&v.parts[0], index, windowBytesMax, func(p *CompactedRange) error {
		found = p
		return errFound
	})
	if err != errFound {
		return nil, l.noteDamage(&v.parts[0], err)
	}
	return found, nil
}

// Pieces calls fn with each chunk of a sealed segment, after checking it. The bytes are overwritten
// when fn has returned. The segment must not be removed meanwhile.
func (l *Log) Pieces(in Info, fn func(*CompactedRange) error) error {
	v := l.look(func(o *Info) bool { return o.Last >= in.First })
	if len(v.parts) == 0 || v.parts[0].info.Name != in.Name {
		return fmt.Errorf("%w: %s", errReplaced, l.Path(in))
	}
	return l.noteDamage(&v.parts[0], l.pieces(&v.parts[0], in.First, 0, fn))
}

// pieces calls fn with each chunk of a segment, starting with the chunk that contains index. If
// ahead is 0, the next read overwrites the bytes of a piece. Otherwise they stay valid.
func (l *Log) pieces(p *logFile, index record.Index, ahead int64, fn func(*CompactedRange) error) error {
	points, h, err := l.begin(p)
	if err != nil {
		return err
	}
	defer l.cache.release(h)
	w := l.walk(h, p, startAtIndex(points, index), max(ahead, headerBytes))
	if ahead == 0 {
		w.ahead, w.reuse = windowBytesMax, true
	}
	for w.pos < w.size {
		if err := w.header(); err != nil {
			return err
		}
		c := w.chunk
		if c.last >= index {
			one, err := w.piece(&c)
			if err != nil {
				return err
			}
			if err := fn(one); err != nil {
				return err
			}
		}
		w.pos, w.end, w.next = c.end(), 0, c.next
	}
	return nil
}

// payload reads a chunk's batches, and checks their checksum.
func (w *walker) payload(c *chunk) ([]byte, error) {
	b, err := w.view(c.payload(), c.payloadBytes)
	if err != nil {
		return nil, err
	}
	if got := crc32.Checksum(b, castagnoli); got != c.payloadSum {
		return nil, fmt.Errorf("%w: %s: position %d: batches have CRC-32C %08x, expected %08x", ErrCorrupt, w.name, c.payload(), got, c.payloadSum)
	}
	return b, nil
}

// batches returns all batches of a chunk, and checks the chunk's checksum. It calls fetch for each
// reference; nil reads the batch into memory of its own.
func (w *walker) batches(c *chunk, fetch func(header record.Batch, at shared.Location) (record.Batch, error)) ([][]byte, error) {
	b, err := w.payload(c)
	if err != nil {
		return nil, err
	}
	if fetch == nil {
		fetch = func(header record.Batch, at shared.Location) (record.Batch, error) {
			return w.fetch(header, at, disk.Alloc)
		}
	}
	all := make([][]byte, 0, min(c.batches, uint32(len(b)/record.HeaderBytes)))
	for len(b) > 0 {
		var one record.Batch
		if header, at, ok := decodeReference(b); ok {
			if one, err = fetch(header, at); err != nil {
				return nil, err
			}
			b = b[referenceBytes:]
		} else if one, b, err = record.Next(b); err != nil {
			return nil, fmt.Errorf("%w: %s: position %d: batch %d: %v", ErrCorrupt, w.name, c.payload(), len(all), err)
		}
		all = append(all, one)
	}
	return all, nil
}

// piece reads a whole chunk.
func (w *walker) piece(c *chunk) (*CompactedRange, error) {
	batches, err := w.batches(c, nil)
	if err != nil {
		return nil, err
	}
	next := c.base
	for _, b := range batches {
		one := record.Batch(b)
		if err := one.Check(); err != nil || one.BaseOffset() != next {
			return nil, fmt.Errorf("%w: %s: position %d: batch at offset %d: %v", ErrCorrupt, w.name, c.payload(), next, err)
		}
		next = one.NextOffset()
	}
	return &CompactedRange{First: c.first, Last: c.last, LastTerm: c.lastTerm, Base: c.base, Next: c.next, Batches: batches}, nil
}

// Rewrite writes several adjacent sealed segments as one new segment, from the pieces that write
// adds. They must cover all entries and offsets of the old ones. The new file is next to the old
// ones, in the next generation of the first one. The index stores the result of write. Use replaces
// the old segments, and Forget discards the new one.
func (l *Log) Rewrite(run []Info, write func(add func(*CompactedRange) error) (CompactionProgress, error)) (*Replacement, error) {
	in, last := run[0], run[len(run)-1]
	in.Next, in.Last, in.LastTerm = last.Next, last.Last, last.LastTerm
	out, err := l.beside(in)
	if err != nil {
		return nil, err
	}
	cleaned, err := write(out.AppendPiece)
	if end := out.end; err == nil && (end.Index != in.Last || end.Term != in.LastTerm || end.Next != in.Next) {
		err = fmt.Errorf("%w: %s: compacted it ends at (%d, term %d, offset %d), expected (%d, term %d, offset %d)", ErrGap, l.Path(in),
			end.Index, end.Term, end.Next, in.Last, in.LastTerm, in.Next)
	}
	if err == nil {
		// Roll writes the index, which commits the rewrite: after a crash from then on, Open uses the new
		// file and removes the old ones, even if Use was never called.
		out.active.info.Cleaned = cleaned
		err = out.Roll()
	}
	if err != nil {
		_ = out.Close() // nobody reads it; the next attempt removes what is left
		_ = l.removeNext(in)
		return nil, err
	}
	return &Replacement{old: run, part: out.sealed[0]}, nil
}

// Forget removes a rebuilt segment that will not be used.
func (l *Log) Forget(r *Replacement) error { return l.removeNext(r.old[0]) }

// SetCleaned records the progress of compaction in a sealed segment from which it had nothing to
// remove. Only the appender may call it.
func (l *Log) SetCleaned(in Info, cleaned CompactionProgress) error {
	v := l.look(func(o *Info) bool { return o.Last >= in.First })
	if len(v.parts) == 0 || v.parts[0].info.Name != in.Name {
		return nil // it was removed meanwhile
	}
	// Sealed parts are immutable, so change a copy and replace the original. The points are needed
	// because the whole index file is written again.
	p := v.parts[0]
	points, err := l.points(&p)
	if err != nil {
		return l.noteDamage(&p, err)
	}
	p.info.Cleaned, p.points = cleaned, points
	if err := l.writeIndex(&p); err != nil {
		return err
	}
	p.points = nil
	l.replace([]Info{in}, &p)
	return nil
}

// replace replaces several adjacent segments by a sealed one, for readers in one step. It returns
// false if one of them was removed.
func (l *Log) replace(run []Info, with *logFile) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.IndexFunc(l.sealed, func(p *logFile) bool { return p.info.Name == run[0].Name })
	if i < 0 || len(l.sealed)-i < len(run) || l.sealed[i+len(run)-1].info.Name != run[len(run)-1].Name {
		return false
	}
	l.sealed = slices.Concat(l.sealed[:i], []*logFile{with}, l.sealed[i+len(run):])
	return true
}
