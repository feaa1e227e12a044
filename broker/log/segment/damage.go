package segment

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"

	"tidewater/broker/log/shared"
	"tidewater/internal/record"
)

// Damage is a segment with missing or wrong data.
type Damage struct {
	Info Info
	Err  error // the first error that was found
}

// Damaged returns the segments in which a read or a Check found damage, the oldest first.
func (l *Log) Damaged() []Damage {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.damaged) == 0 {
		return nil
	}
	var out []Damage
	for _, p := range l.sealed {
		if err := l.damaged[p.info.First]; err != nil {
			out = append(out, Damage{p.info, err})
		}
	}
	if l.active != nil {
		if err := l.damaged[l.active.info.First]; err != nil {
			out = append(out, Damage{l.active.info, err})
		}
	}
	return out
}

// Suspect records damage that the caller found in the data of an offset.
func (l *Log) Suspect(offset record.Offset, err error) {
	if v := l.look(func(in *Info) bool { return in.Next > offset }); len(v.parts) > 0 {
		_ = l.noteDamage(&v.parts[0], err)
	}
}

// noteDamage returns err. If err is corruption, it also records p as damaged.
func (l *Log) noteDamage(p *logFile, err error) error {
	// The file of a removed segment stays readable while it is open, but its batches in shared files
	// do not. For the reader, that is the same as if it had not found the file.
	if errors.Is(err, errReferred) {
		if gone := l.gone(p, fs.ErrNotExist); !errors.Is(gone, ErrCorrupt) {
			return gone
		}
	}
	if !errors.Is(err, ErrCorrupt) {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	// p is a reader's copy. If the file was replaced meanwhile, its successor has the same first entry
	// and must not be recorded as damaged.
	if !l.lists(p) || l.damaged[p.info.First] != nil {
		return err
	}
	if l.damaged == nil {
		l.damaged = map[record.Index]error{}
	}
	l.damaged[p.info.First] = err
	l.cache.damages.Add(1)
	return err
}

// lists reports whether the file of p belongs to the log. The caller holds mu.
func (l *Log) lists(p *logFile) bool {
	if l.active != nil && l.active.info.Name == p.info.Name {
		return true
	}
	for _, s := range l.sealed {
		if s.info.Name == p.info.Name {
			return true
		}
	}
	return false
}

// Check reads about bytesMax bytes of a segment, from the chunk at pos on, and checks their
// checksums. It returns where to continue in the segment's file, 0 at its end. If it finds damage,
// it records that (Damaged) and ends without an error.
func (l *Log) Check(in Info, pos, bytesMax int64) (next int64, err error) {
	v := l.look(func(o *Info) bool { return o.Last >= in.First })
	if len(v.parts) == 0 || v.parts[0].info.Name != in.Name {
		return 0, nil // it was removed meanwhile
	}
	p := &v.parts[0]
	next, err = l.check(p, pos, bytesMax)
	if errors.Is(l.noteDamage(p, err), ErrCorrupt) || errors.Is(err, errReplaced) || errors.Is(err, errReferred) {
		return 0, nil
	}
	return next, err
}

func (l *Log) check(p *logFile, pos, bytesMax int64) (int64, error) {
	h, err := l.cache.open(l.cfg.FS, l.Path(p.info))
	if err != nil {
		return 0, l.gone(p, err)
	}
	defer l.cache.release(h)
	// Read the header block from the disk even if its checksum is cached: it can be damaged, too.
	if p.fileSum, err = l.readFileSum(h.file, p.info); err != nil {
		return 0, err
	}
	// The first offset of the chunk at pos is not known. -1 makes the walker accept any.
	w := l.walk(h, p, indexEntry{pos: max(pos, headerBytes), offset: -1}, windowBytesMax)
	lease := Lease{cache: l.cache.Cache}
	defer lease.Release()
	w.reuse, w.lease = true, &lease
	for left := bytesMax; left > 0; {
		if w.pos >= w.size {
			return 0, nil
		}
		if err := w.header(); err != nil {
			return 0, err
		}
		c := w.chunk
		c.others = nil
		if err := w.check(&c); err != nil {
			return 0, err
		}
		left -= c.end() - c.pos + c.batchBytes - c.payloadBytes
		w.pos, w.end, w.next = c.end(), 0, c.next
	}
	if w.pos >= w.size {
		return 0, nil
	}
	return w.pos, nil
}

// check checks a chunk's batches, also those in shared files.
func (w *walker) check(c *chunk) error {
	if c.references {
		_, err := w.batches(c, func(header record.Batch, at shared.Location) (record.Batch, error) {
			return w.fetch(header, at, w.fetchBuffer)
		})
		return err
	}
	holds, err := payloadHolds(w, c)
	if err == nil && !holds {
		err = fmt.Errorf("%w: %s: position %d: batches do not match their CRC-32C %08x", ErrCorrupt, w.name, c.payload(), c.payloadSum)
	}
	return err
}

// MissingRange is a range of entries that the file of a segment does not have.
type MissingRange struct {
	First, Last record.Index  // inclusive
	Base, Next  record.Offset // of the batches among them; Next is exclusive
	// Known: only the batches are lost, and Others are the other entries.
	Known  bool
	Others []Entry
	// Sparse: compaction had left only some of the batches.
	Sparse bool

	sum uint32 // of the batches, if Known
}

// Replacement is the new version of a segment, or of several adjacent ones. Use replaces them.
type Replacement struct {
	old  []Info
	part *logFile
}

// Rebuild writes a new version of a sealed segment next to the old one, in a file of the next
// generation. It copies the undamaged parts, and calls fill, in order, for each missing range. The
// segment must not be removed meanwhile. If nothing is wrong with the segment, Rebuild returns nil.
func (l *Log) Rebuild(in Info, fill func(s MissingRange, to *Refill) error) (*Replacement, error) {
	out, err := l.beside(in)
	if err != nil {
		return nil, err
	}
	s := &salvage{in: in, out: out, fill: fill}
	err = s.run(l)
	if err == nil && s.bad > 0 {
		// Roll writes the index. Once the index is durable, Open prefers the new file to the old one.
		err = out.Roll()
	}
	if err == nil && s.bad > 0 {
		return &Replacement{old: []Info{in}, part: out.sealed[0]}, nil
	}
	// The rebuild failed, or the old file has no damage. In both cases the old file stays.
	err = errors.Join(err, out.Close(), l.removeNext(in))
	if err == nil {
		l.sound(in)
	}
	return nil, err
}

// beside returns a log that writes the next generation of a sealed segment.
func (l *Log) beside(in Info) (*Log, error) {
	out := &Log{cfg: l.cfg, cache: l.cache, end: Position{Index: in.First - 1, Next: in.Base},
		anchored: true, generation: generationOf(in.Name) + 1, whole: true}
	out.cfg.SegmentBytes = SegmentBytesMax
	return out, l.removeNext(in) // of an earlier attempt
}

// sound clears the recorded damage of segments that were replaced or found intact.
func (l *Log) sound(run ...Info) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, in := range run {
		delete(l.damaged, in.First)
	}
}

// Use replaces the old segments by the rebuilt one, for readers in one step, and removes the old
// files. Only the appender may call it.
func (l *Log) Use(r *Replacement) error {
	there := l.replace(r.old, r.part)
	l.sound(r.old...)
	if !there {
		return l.removeNext(r.old[0]) // retention has removed it
	}
	for i, in := range r.old {
		if err := l.remove(in.Name); err != nil {
			return err
		}
		l.dirDirty = true
		if i > 0 {
			continue
		}
		// Remove the first one durably before the others. If the index of the new segment were damaged
		// later, a start would use the first old one instead, and the others would be missing.
		if err := l.syncDir(); err != nil {
			return err
		}
	}
	return l.syncDir()
}

// salvage copies the undamaged parts of a segment.
type salvage struct {
	in   Info
	out  *Log
	fill func(MissingRange, *Refill) error
	bad  int // number of damaged ranges and header blocks

	walker
	sumKnown bool
}

func (s *salvage) run(l *Log) error {
	h, err := l.cache.open(l.cfg.FS, l.Path(s.in))
	if err != nil {
		return err
	}
	defer l.cache.release(h)
	size, err := h.file.Size()
	if err != nil {
		return fmt.Errorf("size of segment %s: %w", l.Path(s.in), err)
	}
	s.walker = walker{file: h.file, name: h.name, size: min(s.in.Bytes, alignDown(size)), ahead: windowBytesMax, shared: l.cfg.Shared, next: -1}
	// A damaged header block is a reason to rebuild, but loses no entry: the new file gets its own
	// header, and each chunk repeats the checksum of the old one.
	if head, err := s.view(0, headerBytes); err == nil {
		s.fileSum, err = l.checkHeader(head, s.in)
		s.sumKnown = err == nil
	}
	if !s.sumKnown {
		s.bad++
	}
	if err := s.chunks(); err != nil {
		return err
	}
	// chunks detects a gap only at the next valid chunk, so it misses a gap at the end of the file.
	if end := s.out.end; end.Index < s.in.Last {
		if err := s.missing(MissingRange{First: end.Index + 1, Last: s.in.Last, Base: end.Next, Next: s.in.Next}); err != nil {
			return err
		}
	}
	if end := s.out.end; end != (Position{Index: s.in.Last, Term: s.in.LastTerm, Next: s.in.Next}) {
		return fmt.Errorf("%w: %s: the rebuilt segment ends at (%d, term %d, offset %d), expected (%d, term %d, offset %d)", ErrCorrupt, s.name,
			end.Index, end.Term, end.Next, s.in.Last, s.in.LastTerm, s.in.Next)
	}
	return nil
}

// chunks reads the file and copies each undamaged chunk.
func (s *salvage) chunks() error {
	for pos := int64(headerBytes); pos < s.size; {
		c, ok, err := s.at(pos)
		if err != nil {
			return err
		}
		if !ok {
			// Without a valid header the chunk's length is unknown. Chunks begin at block boundaries, so try
			// the next block.
			pos += headerBytes
			continue
		}
		// The entries between the end of the copy and this chunk were in the skipped blocks.
		if end := s.out.end; c.first > end.Index+1 {
			if err := s.missing(MissingRange{First: end.Index + 1, Last: c.first - 1, Base: end.Next, Next: c.base}); err != nil {
				return err
			}
		}
		err = s.copy(&c)
		if errors.Is(err, ErrCorrupt) {
			// The header is valid and only the batches are damaged. The header still provides the other
			// entries, and the checksum that the replacement must match.
			err = s.missing(MissingRange{First: c.first, Last: c.last, Base: c.base, Next: c.next, Known: true,
				Others: c.others, Sparse: c.sparse, sum: c.batchSum})
		}
		if err != nil {
			return err
		}
		pos = c.end()
	}
	return nil
}

// at reads the chunk header at pos. ok is false if there is no valid one that continues the copy.
func (s *salvage) at(pos int64) (c chunk, ok bool, err error) {
	b, err := s.view(pos, headerBytes)
	if err != nil {
		return c, false, err
	}
	n := chunkHeaderBytes(b)
	if n == 0 || pos+n > s.size {
		return c, false, nil
	}
	if b, err = s.view(pos, n); err != nil {
		return c, false, err
	}
	sum := s.fileSum
	if !s.sumKnown {
		sum = chunkFileSum(b) // nobody else writes to this file
	}
	c, bad := decodeChunk(b, pos, sum)
	end := s.out.end
	// Accept only a chunk that lies after the end of the copy and inside the segment. If no entry is
	// missing before the chunk, no offset may be missing either.
	if bad != nil || c.first <= end.Index || c.last > s.in.Last || c.base < end.Next || c.next > s.in.Next || c.end() > s.size ||
		c.first == end.Index+1 && c.base != end.Next {
		return c, false, nil
	}
	s.fileSum, s.sumKnown = sum, true
	c.others = cloneEntries(c.others)
	return c, true, nil
}

// copy checks a whole chunk and copies it.
func (s *salvage) copy(c *chunk) error {
	if c.sparse {
		p, err := s.piece(c)
		if err != nil {
			return err
		}
		return s.out.AppendPiece(p)
	}
	batches, err := s.batches(c, nil)
	if err != nil {
		return err
	}
	entries, err := c.entries(batches)
	if err != nil {
		return fmt.Errorf("%s: %w", s.name, err)
	}
	return s.out.Append(entries)
}

// Refill receives the entries of a missing range, in order.
type Refill struct {
	in     Info
	out    *Log
	sum    uint32
	pieces bool
}

// End returns the position that the next entry must continue.
func (r *Refill) End() Position { return r.out.end }

// Add adds entries.
func (r *Refill) Add(entries []Entry) error {
	for i := range entries {
		if isBatch(entries[i].Data) {
			r.sum = crc32.Update(r.sum, castagnoli, entries[i].Data)
		}
	}
	return r.out.Append(entries)
}

// AddPiece adds a piece that compaction has left on another replica. Replicas compact
// independently, so it may differ from what was here.
func (r *Refill) AddPiece(p *CompactedRange) error {
	r.pieces = true
	if p.Last == r.in.Last {
		p.LastTerm = r.in.LastTerm
	}
	return r.out.AppendPiece(p)
}

// missing calls fill for a missing range, and checks the entries that fill adds.
func (s *salvage) missing(m MissingRange) error {
	s.bad++
	r := Refill{in: s.in, out: s.out}
	if err := s.fill(m, &r); err != nil {
		return fmt.Errorf("entries %d to %d of segment %s: %w", m.First, m.Last, s.name, err)
	}
	// The checksums are comparable only if the old chunk header survived and neither copy was
	// compacted. Otherwise only the end of the range can be checked.
	same := r.sum == m.sum || !m.Known || m.Sparse || r.pieces
	if end := s.out.end; end.Index != m.Last || end.Next != m.Next || !same {
		return fmt.Errorf("%w: entries %d to %d of segment %s, offsets [%d, %d): what came in their place ends at entry %d, offset %d, CRC-32C %08x",
			ErrCorrupt,
			m.First, m.Last, s.name, m.Base, m.Next, end.Index, end.Next, r.sum)
	}
	return nil
}
