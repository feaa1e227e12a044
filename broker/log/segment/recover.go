package segment

import (
	"errors"
	"fmt"
	"path"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// recover reads the chunk headers of an unsealed segment. In the last file of a log (whole is
// false), it discards a torn end. That is everything after the last valid chunk, unless a later
// header says that it was durable. With whole, a torn end is corruption. recover returns nil
// without an error if nothing in the file was valid and the file was removed.
func (l *Log) recover(name string, whole bool) (*logFile, error) {
	full := path.Join(l.cfg.Dir, name)
	h, err := l.cache.open(l.cfg.FS, full)
	if err != nil {
		return nil, err
	}
	defer l.cache.release(h)
	size, err := h.file.Size()
	if err != nil {
		return nil, fmt.Errorf("size of segment %s: %w", full, err)
	}
	base, first, _, ok := parseName(name)
	if !ok {
		return nil, fmt.Errorf("%w: %s: not the name of a segment", ErrCorrupt, full)
	}
	p := &logFile{info: Info{Name: name, Base: base, Next: base, First: first, MaxTimestamp: -1, MinTimestamp: -1}, maxSoFar: -1}
	// One read gets the header block and the first chunks, since most logs are small.
	s := &scan{walker: walker{file: h.file, name: full, size: alignDown(size), ahead: scanWindowBytes, reuse: true, pos: headerBytes, next: base},
		part: p, mark: l.cfg.Durable}
	head, err := s.view(0, headerBytes)
	if err != nil && !errors.Is(err, ErrCorrupt) {
		return nil, err
	}
	// The header block is written together with the first chunk, so a crash can tear it. That is
	// impossible if the file was synced, which a later segment or the mark would show.
	if _, bad := decodeHeader(head, segmentMagic); errors.Is(bad, ErrCorrupt) {
		bad = fmt.Errorf("segment %s: %w", full, bad)
		if whole || first <= l.cfg.Durable {
			return nil, bad
		}
		return nil, l.dropTorn(h, full, size, bad)
	}
	// The header block is intact. A wrong version or identity is not the result of a crash.
	if p.fileSum, err = l.checkHeader(head, p.info); err != nil {
		return nil, err
	}
	s.fileSum = p.fileSum
	bad, err := s.chunks()
	if err != nil {
		return nil, err
	}
	if bad != nil && whole {
		return nil, bad
	}
	// The file has no valid chunk. As above, it may be removed only if it cannot have been synced.
	if p.info.Last == 0 {
		if first <= l.cfg.Durable || whole {
			return nil, fmt.Errorf("%w: %s: position %d: no chunk, expected entry %d", ErrCorrupt, full, headerBytes, first)
		}
		return nil, l.drop(full)
	}
	// The first Sync writes everything after this position again (writeAgain).
	p.durable = max(s.durable, s.marked)
	if p.info.Bytes == size {
		return p, nil
	}
	// Bytes follow the last valid chunk. If the mark covers entries that are missing, these bytes were
	// synced and are damaged. Check that before truncating, which would destroy them.
	if bad != nil && p.info.Last < l.cfg.Durable {
		return nil, fmt.Errorf("%w (entries up to %d were synced)", bad, l.cfg.Durable)
	}
	if err := h.file.Truncate(p.info.Bytes); err != nil {
		return nil, fmt.Errorf("cut torn end of segment %s at %d: %w", full, p.info.Bytes, err)
	}
	if err := h.file.Sync(); err != nil {
		return nil, fmt.Errorf("sync segment %s: %w", full, err)
	}
	return p, nil
}

// dropTorn removes a file whose header block is invalid. If a chunk in it says that some of the
// file was durable, bad is damage instead.
func (l *Log) dropTorn(h *handle, full string, size int64, bad error) error {
	s := &scan{walker: walker{file: h.file, name: full, size: alignDown(size), reuse: true}}
	if err := s.noDurableAfter(0, bad); err != nil {
		return err
	}
	return l.drop(full)
}

// drop removes a file that a crash left before its first chunk was durable.
func (l *Log) drop(full string) error {
	l.cache.forget(full)
	if err := l.cfg.FS.Remove(full); err != nil {
		return fmt.Errorf("remove torn segment %s: %w", full, err)
	}
	return nil
}

// scan reads an unsealed segment.
type scan struct {
	walker
	part    *logFile
	durable int64 // durable bytes according to the headers so far
	mark    record.Index
	marked  int64   // where the last chunk ends that the mark covers
	unsure  []chunk // chunks that end after durable, oldest first
}

// chunks reads headers until one is missing, and then decides where the segment ends. bad is the
// reason for the end, nil at the end of the file. err is corruption, or a disk that cannot be read.
func (s *scan) chunks() (bad, err error) {
	// Step 1: follow the chain of headers. Batches are not checked yet.
	for s.pos < s.size {
		bad = s.one()
		if bad != nil {
			break
		}
	}
	if bad != nil && !errors.Is(bad, ErrCorrupt) {
		return nil, bad
	}
	// Step 2: if the chain broke, decide whether that is a torn write or damage to synced data.
	stop := s.pos
	if bad != nil {
		if err := s.noDurableAfter(stop, bad); err != nil {
			return nil, err
		}
	}
	// Step 3: unsynced blocks can reach the disk in any order, so a valid header does not show that its
	// batches were written. A torn chunk found here is before stop, and so takes precedence.
	if torn, err := s.settle(); torn != nil || err != nil {
		return torn, err
	}
	return bad, nil
}

// one reads the chunk header at pos. It accepts the chunk if the file has all of it.
func (s *scan) one() error {
	if err := s.header(); err != nil {
		return err
	}
	c := s.chunk
	in := &s.part.info
	// Before the first chunk, Last is 0 and the expected entry comes from the file name.
	if want := max(in.Last+1, in.First); c.first != want {
		return fmt.Errorf("%w: %s: position %d: chunk begins at entry %d, expected %d", ErrCorrupt, s.name, c.pos, c.first, want)
	}
	if c.end() > s.size {
		// header has moved past the chunk header. The caller needs the start of the invalid chunk.
		s.pos = c.pos
		return fmt.Errorf("%w: %s: position %d: chunk ends at %d, the file at %d", ErrCorrupt, s.name, c.pos, c.end(), s.size)
	}
	s.durable = max(s.durable, c.durable)
	if c.last <= s.mark {
		s.marked = c.end()
	}
	s.take(c)
	s.pos, s.end, s.next = c.end(), 0, c.next
	// Small chunks are read many at a time, and of large ones only the headers.
	s.ahead = headerBytes
	if c.end()-c.pos < scanWindowBytes/4 {
		s.ahead = scanWindowBytes
	}
	return nil
}

// take adds a chunk to the segment. If it may not be durable, its batches have to be checked.
func (s *scan) take(c chunk) {
	c.others, c.lastEpoch = nil, logio.EpochUnknown
	x := indexer{last: -1, max: s.part.maxSoFar}
	if n := len(s.part.points); n > 0 {
		x.last = s.part.points[n-1].pos
	}
	if s.part.info.SharedBytes > 0 {
		x.last = -1 // as in chunk.fill
	}
	x.chunk(&c)
	s.part.points = append(s.part.points, x.points...)
	s.part.add(&c)
	s.part.addExtent(&c)
	// A chunk that a later header reports as durable cannot be torn, so recovery skips its batches.
	for len(s.unsure) > 0 && s.unsure[0].end() <= s.durable {
		s.unsure = s.unsure[1:]
	}
	if c.end() > s.durable {
		s.unsure = append(s.unsure, c)
	}
}

// noDurableAfter searches for a later chunk header that reports position stop as durable. If it
// finds one, the segment is damaged and not torn, and it returns an error that wraps bad.
func (s *scan) noDurableAfter(stop int64, bad error) error {
	s.ahead = windowBytesMax
	// The chain of headers is broken, so try every block boundary.
	for pos := stop + headerBytes; pos < s.size; pos += headerBytes {
		b, err := s.view(pos, headerBytes)
		if err != nil {
			return err
		}
		n := chunkHeaderBytes(b)
		if n == 0 || pos+n > s.size {
			continue
		}
		if b, err = s.view(pos, n); err != nil {
			return err
		}
		sum := s.fileSum
		if stop == 0 {
			sum = chunkFileSum(b) // the bad position is the header block, so its checksum is not known
		}
		// A valid later chunk alone proves nothing: it may have reached the disk before an earlier,
		// unsynced one.
		if c, err := decodeChunk(b, pos, sum); err == nil && c.durable > stop {
			return fmt.Errorf("%w (position %d says %d bytes were durable)", bad, pos, c.durable)
		}
	}
	return nil
}

// settle checks the batches of chunks that may not be durable, and ends the segment before the
// first invalid one. If the header of a later chunk says that a chunk was durable, take has not
// included it here, and reads will find its damage.
func (s *scan) settle() (torn, err error) {
	for i := range s.unsure {
		c := &s.unsure[i]
		s.ahead = windowBytesMax
		ok, err := payloadHolds(&s.walker, c)
		if err != nil {
			return nil, err
		}
		if !ok {
			s.cut(c)
			return fmt.Errorf("%w: %s: position %d: batches do not match their CRC-32C %08x", ErrCorrupt, s.name, c.payload(), c.payloadSum), nil
		}
	}
	return nil, nil
}

// cut ends the segment before c. It reads the chunks before c again to describe the segment. This
// is rare, and simpler than to keep their data.
func (s *scan) cut(c *chunk) {
	old := s.part
	in := old.info
	*old = logFile{info: Info{Name: in.Name, Base: in.Base, Next: in.Base, First: in.First, MaxTimestamp: -1, MinTimestamp: -1},
		fileSum: old.fileSum, maxSoFar: -1}
	again := &scan{walker: walker{file: s.file, name: s.name, size: c.pos, fileSum: s.fileSum,
		ahead: headerBytes, reuse: true, pos: headerBytes, next: in.Base}, part: old}
	for again.pos < again.size && again.one() == nil {
	}
}
