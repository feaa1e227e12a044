package segment

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"

	"tidewater/internal/disk"
)

// Open recovers the log in cfg.Dir. Sealed segments are known from their index files. Open reads
// the chunk headers of the active one, and discards a torn last chunk. Damage to durable data is
// ErrCorrupt.
func Open(cfg Config) (*Log, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("open segments: %w", err)
	}
	if cfg.SegmentBytes == 0 {
		cfg.SegmentBytes = SegmentBytesDefault
	}
	if cfg.Cache == nil {
		cfg.Cache = NewCache(4, 1<<20)
	}
	cache := cfg.Cache.forLog()
	if cfg.Beside != nil {
		// The two logs exchange their files in Swap, so they must use the same cache keys.
		cache = cfg.Beside.cache
	}
	l := &Log{cfg: cfg, cache: cache, end: cfg.Start, anchored: cfg.Start != (Position{})}
	names, err := cfg.FS.List(cfg.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		l.newDir = true
		return l, l.checkEnd()
	}
	if err != nil {
		return nil, fmt.Errorf("list segment directory %s: %w", cfg.Dir, err)
	}
	if err := l.openParts(names); err != nil {
		return nil, err
	}
	// A name that the last process made may not be durable yet.
	l.newDir, l.dirDirty = true, true
	return l, l.checkEnd()
}

// checkEnd returns an error if the log ends before what is known to be durable.
func (l *Log) checkEnd() error {
	if l.end.Index >= l.cfg.Durable {
		return nil
	}
	return fmt.Errorf("%w: %s: log ends at entry %d, expected entry %d, which was synced", ErrCorrupt, l.cfg.Dir, l.end.Index, l.cfg.Durable)
}

func (l *Log) openParts(names []string) error {
	names = slices.DeleteFunc(names, func(name string) bool {
		first, ok := firstOf(name)
		return ok && first < l.cfg.First
	})
	var segments []string
	indexed := map[string]bool{}
	for _, name := range names {
		switch {
		case strings.HasSuffix(name, segmentSuffix):
			segments = append(segments, name)
		case strings.HasSuffix(name, indexSuffix):
			indexed[name] = true
		}
	}
	if err := l.removeOrphans(segments, names); err != nil {
		return err
	}
	l.readIndexes(segments, indexed)
	defer func() { l.indexes = nil }()
	// Keep one generation of each segment. A crash during a rebuild or a compaction can leave two.
	segments, err := l.newest(segments, indexed)
	if err != nil {
		return err
	}
	var joined []string
	for i, name := range segments {
		// An earlier segment already covers this entry. Compaction has joined several segments into that
		// one, and the process stopped before Use had removed all the old files.
		if first, _ := firstOf(name); len(l.sealed) > 0 && first <= l.end.Index {
			joined = append(joined, name)
			continue
		}
		p, err := l.openPart(name, indexed[indexName(name)], i == len(segments)-1)
		if err != nil {
			return err
		}
		if p == nil {
			continue
		}
		if err := l.follow(p, i == 0); err != nil {
			return err
		}
	}
	return l.removeJoined(joined)
}

// removeJoined removes segments that were joined into another one, which has replaced them.
func (l *Log) removeJoined(segments []string) error {
	for _, name := range segments {
		// Before removing a segment, check that the log really covers all of it.
		x, err := l.openIndex(name)
		switch in := x.info; {
		case err == nil && (in.Last > l.end.Index || in.Next > l.end.Next):
			return fmt.Errorf("%w: %s: ends at entry %d, offset %d, though the log ends at entry %d, offset %d",
				ErrCorrupt, l.Path(in), in.Last, in.Next, l.end.Index, l.end.Next)
		case err != nil && !errors.Is(err, ErrCorrupt) && !errors.Is(err, fs.ErrNotExist): // its index is removed first
			return err
		}
		if err := l.removeForGood(name); err != nil {
			return err
		}
	}
	return nil
}

// readIndexes reads the first blocks of all indexes, if it can do that in parallel. A compacted log
// may have thousands, and on a busy disk each read has to wait.
func (l *Log) readIndexes(segments []string, indexed map[string]bool) {
	if l.cfg.SideBySide == nil {
		return
	}
	sealed := slices.DeleteFunc(slices.Clone(segments), func(name string) bool { return !indexed[indexName(name)] })
	read := make([]indexRead, len(sealed))
	l.cfg.SideBySide(len(sealed), func(i int) { read[i].head, read[i].err = l.readIndex(sealed[i]) })
	l.indexes = make(map[string]indexRead, len(sealed))
	for i, name := range sealed {
		l.indexes[name] = read[i]
	}
}

// indexRead is the result of reading an index's first block.
type indexRead struct {
	head indexHead
	err  error
}

// removeOrphans removes indexes whose segments are gone.
func (l *Log) removeOrphans(segments, names []string) error {
	there := make(map[string]bool, len(segments))
	for _, name := range segments {
		there[indexName(name)] = true
	}
	for _, name := range names {
		if !strings.HasSuffix(name, indexSuffix) || there[name] {
			continue
		}
		if err := l.cfg.FS.Remove(path.Join(l.cfg.Dir, name)); err != nil {
			return fmt.Errorf("remove index %s without segment: %w", path.Join(l.cfg.Dir, name), err)
		}
	}
	return nil
}

// follow adds p to the end of the log, after a check that it continues the log.
func (l *Log) follow(p *logFile, first bool) error {
	in := &p.info
	if !first && (in.First != l.end.Index+1 || in.Base != l.end.Next) {
		return fmt.Errorf("%w: %s: begins at entry %d, offset %d, expected entry %d, offset %d",
			ErrCorrupt, l.Path(*in), in.First, in.Base, l.end.Index+1, l.end.Next)
	}
	if in.Sealed {
		l.sealed = append(l.sealed, p)
	} else {
		l.active = p
		l.durable, l.unsureEnd = min(p.durable, in.Bytes), in.Bytes
	}
	l.end = Position{Index: in.Last, Term: in.LastTerm, Next: in.Next}
	l.anchored = true
	return nil
}

// openPart reads what is needed from one segment. It returns nil without an error if the file had
// nothing valid and was removed.
func (l *Log) openPart(name string, indexed, last bool) (*logFile, error) {
	// An index is written only after its segment was synced. So a valid index shows that the segment is
	// sealed and complete, and the segment does not have to be read.
	if indexed {
		x, err := l.openIndex(name)
		if err == nil {
			return &logFile{info: x.info, extents: x.extents}, nil
		}
		if !errors.Is(err, ErrCorrupt) {
			return nil, err
		}
	}
	// Only the last file can have a torn end: Roll syncs a segment before the next one is created. If
	// the last file was sealed and its index is lost, it becomes the active segment again.
	p, err := l.recover(name, !last)
	if err != nil || p == nil || last {
		return p, err
	}
	// Another segment follows, so this one was sealed, and its index is lost.
	if err := l.writeIndex(p); err != nil {
		return nil, err
	}
	p.info.Sealed, p.points = true, nil
	return p, nil
}

// openIndex returns the first block of a sealed segment's index, from readIndexes if it has been
// read.
func (l *Log) openIndex(segment string) (indexHead, error) {
	if x, ok := l.indexes[segment]; ok {
		return x.head, x.err
	}
	return l.readIndex(segment)
}

// readIndex reads the first block of a sealed segment's index, and checks that it belongs to this
// file.
func (l *Log) readIndex(segment string) (indexHead, error) {
	name := path.Join(l.cfg.Dir, indexName(segment))
	f, err := l.cfg.FS.Open(name)
	if err != nil {
		return indexHead{}, fmt.Errorf("open index %s: %w", name, err)
	}
	defer f.Close()
	b, err := readAll(f, 0, headerBytes)
	if err != nil {
		return indexHead{}, fmt.Errorf("read index %s: %w", name, err)
	}
	x, err := decodeIndexHead(b)
	if err == nil {
		err = checkIdentity(x.identity, l.cfg.Identity)
	}
	if err != nil {
		return indexHead{}, fmt.Errorf("index %s: %w", name, err)
	}
	if segmentName(x.base, x.first, x.generation) != segment {
		return indexHead{}, fmt.Errorf("index %s: %w: position 72: is about offset %d, entry %d", name, ErrCorrupt, x.base, x.first)
	}
	x.info.Name = segment
	return x, nil
}

// loadPoints reads the index file of a sealed segment.
func (l *Log) loadPoints(p *logFile) ([]indexEntry, error) {
	name := l.IndexPath(p.info)
	f, err := l.cfg.FS.Open(name)
	if err != nil {
		return nil, fmt.Errorf("open index %s: %w", name, err)
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return nil, fmt.Errorf("size of index %s: %w", name, err)
	}
	b, err := readAll(f, 0, min(size, p.info.Bytes))
	if err != nil {
		return nil, fmt.Errorf("read index %s: %w", name, err)
	}
	x, err := decodeIndexHead(b)
	if err != nil {
		return nil, fmt.Errorf("index %s: %w", name, err)
	}
	points, err := decodePoints(b[headerBytes:], x)
	if err != nil {
		return nil, fmt.Errorf("index %s: %w", name, err)
	}
	return points, nil
}

// readAll reads up to n bytes at pos; fewer at the end of the file.
func readAll(f disk.File, pos, n int64) ([]byte, error) {
	b := disk.Alloc(int(alignUp(n)))
	got, err := f.ReadAt(b, pos)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return b[:min(int64(got), n)], nil
}

// readFileSum checks a segment's header block, and returns its checksum.
func (l *Log) readFileSum(f disk.File, in Info) (uint32, error) {
	b, err := readAll(f, 0, headerBytes)
	if err != nil {
		return 0, fmt.Errorf("read segment %s: %w", l.Path(in), err)
	}
	return l.checkHeader(b, in)
}

// checkHeader checks that a header block belongs to this segment, and returns its checksum.
func (l *Log) checkHeader(b []byte, in Info) (uint32, error) {
	name := l.Path(in)
	h, err := decodeHeader(b, segmentMagic)
	if err == nil {
		err = checkIdentity(h.identity, l.cfg.Identity)
	}
	if err != nil {
		return 0, fmt.Errorf("segment %s: %w", name, err)
	}
	if segmentName(h.base, h.first, h.generation) != in.Name {
		return 0, fmt.Errorf("segment %s: %w: position 72: begins at offset %d, entry %d", name, ErrCorrupt, h.base, h.first)
	}
	return headerSum(b), nil
}

// scanPoints builds a sealed segment's index from the segment.
func (l *Log) scanPoints(h *handle, p *logFile) ([]indexEntry, error) {
	w := l.walk(h, p, indexEntry{pos: headerBytes, offset: p.info.Base}, windowBytesMax)
	w.reuse = true
	x := indexer{last: -1, max: -1}
	for w.pos < w.size {
		if err := w.header(); err != nil {
			return nil, err
		}
		x.chunk(&w.chunk)
		for w.pos < w.end {
			b, err := w.peek()
			if err != nil {
				return nil, err
			}
			x.batch(&w.chunk, w.pos, b, w.refers())
			w.skip(b)
		}
		w.pos, w.end = w.chunk.end(), 0
	}
	return x.points, nil
}

// payloadHolds checks a chunk's batches against its checksum.
func payloadHolds(w *walker, c *chunk) (bool, error) {
	sum := uint32(0)
	for at := c.payload(); at < c.payloadEnd(); {
		n := min(c.payloadEnd()-at, windowBytesMax)
		b, err := w.view(at, n)
		if err != nil {
			return false, err
		}
		sum = crc32.Update(sum, castagnoli, b)
		at += n
	}
	return sum == c.payloadSum, nil
}
