package segment

import (
	"fmt"
	"hash/crc32"
	"path"
	"slices"
	"strings"
	"sync"

	"tidewater/broker/log/shared"
	"tidewater/internal/disk"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Suffixes of file names. Before them is the first offset and the first Index, with 20 digits each,
// so that names sort in the order of the log.
const (
	segmentSuffix = ".segment"
	indexSuffix   = ".index"
)

// stepBytes is the smallest part of a chunk that is written at a time, except the last one.
const stepBytes = 256 << 10

// Log is the segments of one partition.
type Log struct {
	cfg   Config
	cache logCache

	// Only the appender uses these, without mu. dirty is the file of the active segment while it has
	// unsynced writes, else nil. Its bytes below durable are durable. Those between durable and
	// unsureEnd were found at Open, and may be only in a cache, so the next Sync writes them again.
	dirty     *handle
	durable   int64
	unsureEnd int64
	dirDirty  bool // a file was created: its name is durable after the directory was synced
	newDir    bool // the same for the name of the directory

	indexes map[string]indexRead // by segment; only while the log is opened

	// generation is the generation of the files that this log creates.
	generation uint32
	// whole: everything that is appended goes to one segment. Otherwise a segment has either entries or
	// what compaction has left of them (Info.Sparse), and the other kind begins a new segment.
	whole bool

	mu     sync.Mutex // guards what follows
	sealed []*logFile
	active *logFile // nil when there is none
	end    Position
	// anchored: the end is known, so an Append must continue it.
	anchored bool
	failed   error // a sync failed: nothing more is written
	// damaged has the damaged segments by their first entry, with the error; nil while there are none.
	damaged map[record.Index]error
}

// logFile is a segment file. Only info and points change, and only while it is not
// sealed. Readers copy them under Log.mu.
type logFile struct {
	info    Info
	fileSum uint32       // checksum of the header block; 0 until it was read, for a sealed one
	points  []indexEntry // of the active segment only; grows at the end
	// extents may be read only once the segment is sealed.
	extents []logio.Extent
	// maxSoFar is the largest timestamp in the file, for the next point.
	maxSoFar int64
	// durable is how much of a recovered file is known to be durable, from its headers or the mark.
	durable int64
}

// Path returns the file name of a segment, relative to the disk.
func (l *Log) Path(in Info) string { return path.Join(l.cfg.Dir, in.Name) }

// IndexPath returns the file name of a sealed segment's index.
func (l *Log) IndexPath(in Info) string { return path.Join(l.cfg.Dir, indexName(in.Name)) }

// segmentName returns the name of a segment's file. A rebuilt segment has its generation as a
// suffix, so that its file can lie next to the one before.
func segmentName(base record.Offset, first record.Index, generation uint32) string {
	if generation == 0 {
		return fmt.Sprintf("%020d-%020d%s", base, first, segmentSuffix)
	}
	return fmt.Sprintf("%020d-%020d-%d%s", base, first, generation, segmentSuffix)
}

func indexName(segment string) string {
	return strings.TrimSuffix(segment, segmentSuffix) + indexSuffix
}

// End returns the position after everything that was appended, synced or not.
func (l *Log) End() (record.Index, uint64, record.Offset) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.end.Index, l.end.Term, l.end.Next
}

// Segments returns all segments, the oldest first. The active one is last, and not Sealed.
func (l *Log) Segments() []Info {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := make([]Info, 0, len(l.sealed)+1)
	for _, p := range l.sealed {
		out = append(out, p.info)
	}
	if l.active != nil {
		out = append(out, l.active.info)
	}
	return out
}

// SealedCount returns the number of sealed segments.
func (l *Log) SealedCount() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.sealed)
}

// Active returns the active segment; ok is false if there is none.
func (l *Log) Active() (Info, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.active == nil {
		return Info{}, false
	}
	return l.active.info, true
}

// Append writes entries as one chunk of the active segment. They must continue the log, and are
// durable after the next Sync. If it returns an error, nothing was appended, and the caller can try
// again with the same entries (a full disk: disk.ErrFull).
//
// A batch in a shared file gets a reference, and the others are copied. The caller must have
// checked their CRCs. The chunk's checksum is computed from these CRCs and not from the bytes, so a
// batch with a wrong one would later count as damage.
func (l *Log) Append(entries []Entry) error {
	if len(entries) == 0 {
		return nil
	}
	if err := l.Dead(); err != nil {
		return err
	}
	c, err := l.plan(entries)
	if err != nil {
		return err
	}
	// The active segment can be a repaired one: Open continues the newest segment if its index is lost.
	original := l.generation == 0 && (l.active == nil || generationOf(l.active.info.Name) == 0)
	if store := l.cfg.Shared; store != nil && original {
		places := store.Borrow(l.cfg.Identity.Partition, c.first, len(entries), func(i int) shared.Key {
			return shared.KeyOf(entries[i].Index, entries[i].Term, entries[i].Data)
		})
		// After put, the name of the segment's file keeps the batches (Referable).
		defer store.Return(places)
		c.refer(entries, places)
	}
	return l.put(c, entries)
}

// put writes the batches of entries as chunk c.
func (l *Log) put(c chunk, entries []Entry) error {
	// Start a new segment if the chunk does not fit, or if compacted and uncompacted chunks would share
	// a file (see Log.whole).
	if l.active != nil && (l.active.info.DiskBytes()+alignUp(c.headerBytes+c.batchBytes) > l.cfg.SegmentBytes || l.active.info.Sparse != c.sparse && !l.whole) {
		if l.whole { // a seal would replace the old segment by this part of it
			return fmt.Errorf("the new copy of the segment at offset %d exceeds %d MiB; if compaction writes it, produce the current values "+
				"of its keys again with another codec, then delete its records", l.active.info.Base, l.cfg.SegmentBytes>>20)
		}
		if err := l.Roll(); err != nil {
			return err
		}
	}
	// A new segment gets its header block (lead bytes) in the same write as its first chunk.
	p, lead := l.active, int64(0)
	if p == nil {
		p = &logFile{info: Info{Name: segmentName(c.base, c.first, l.generation), Base: c.base, Next: c.base,
			First: c.first, MaxTimestamp: -1, MinTimestamp: -1}, maxSoFar: -1}
		lead = headerBytes
	}
	c.pos = max(p.info.Bytes, headerBytes)
	// The chunk records how much of the file is synced. Recovery uses this to distinguish corruption
	// from a torn end. In a new file nothing is synced, and l.durable still describes the previous
	// file.
	c.durable = l.durable
	if lead > 0 {
		c.durable = 0
	}
	buf := l.cache.writeBuffer(int(lead + alignUp(c.headerBytes+c.payloadBytes)))
	defer l.cache.free(buf)
	// The buffer may have old content. fill overwrites the payload and clears the padding.
	clear(buf[:lead+c.headerBytes])
	if lead > 0 {
		h := fileHeader{identity: l.cfg.Identity, generation: l.generation, base: c.base, first: c.first}
		h.put(buf, segmentMagic)
		sealHeader(buf)
		p.fileSum = headerSum(buf)
	}
	c.fileSum = p.fileSum
	points := c.fill(buf[lead:], entries, p)
	if err := l.write(p, buf, c.pos-lead); err != nil {
		return err
	}
	// Only a successful write changes the end of the log. After a failed write, the next chunk goes to
	// the same position.
	l.publish(p, &c, points)
	return nil
}

// plan checks that entries continue the log, and computes the size of their chunk.
func (l *Log) plan(entries []Entry) (chunk, error) {
	l.mu.Lock()
	end, anchored := l.end, l.anchored
	l.mu.Unlock()
	c := chunk{headerBytes: chunkFixedBytes, first: entries[0].Index, last: entries[len(entries)-1].Index,
		base: end.Next, next: end.Next, maxTimestamp: -1, minTimestamp: -1}
	if !anchored {
		end.Index = c.first - 1
	}
	for i := range entries {
		e := &entries[i]
		if e.Index != end.Index+1 || e.Term < end.Term {
			return c, fmt.Errorf("%w: entry (%d, term %d) after (%d, term %d)", ErrGap, e.Index, e.Term, end.Index, end.Term)
		}
		end.Index, end.Term = e.Index, e.Term
		if !isBatch(e.Data) {
			c.headerBytes += otherBytes(*e)
			c.others = append(c.others, *e)
			continue
		}
		if err := c.plan(e, anchored); err != nil {
			return c, err
		}
		anchored = true
	}
	c.lastTerm = end.Term
	return c, c.checkSize()
}

func (c *chunk) checkSize() error {
	if n := c.headerBytes + c.payloadBytes; n > ChunkBytesMax {
		return fmt.Errorf("append entries %d to %d: %d bytes in one chunk, at most %d", c.first, c.last, n, int64(ChunkBytesMax))
	}
	return nil
}

// plan adds one batch to the chunk. In a log that is not anchored, the first batch defines where
// the log begins.
func (c *chunk) plan(e *Entry, anchored bool) error {
	b := record.Batch(e.Data)
	if len(b) < record.HeaderBytes || b.Size() != int64(len(b)) || b.LastOffsetDelta() < 0 {
		return fmt.Errorf("%w: entry %d of %d bytes is no whole batch", ErrGap, e.Index, len(b))
	}
	if !anchored {
		c.base, c.next = b.BaseOffset(), b.BaseOffset()
	}
	if b.BaseOffset() != c.next || uint64(uint32(b.Epoch())) != e.Term {
		return fmt.Errorf("%w: entry (%d, term %d) holds offset %d of epoch %d, expected offset %d", ErrGap, e.Index, e.Term, b.BaseOffset(), b.Epoch(), c.next)
	}
	c.count(b)
	return nil
}

// count adds a further batch to the chunk's numbers.
func (c *chunk) count(b record.Batch) {
	c.next, c.lastEpoch = b.NextOffset(), b.Epoch()
	c.payloadBytes += int64(len(b))
	c.batchBytes += int64(len(b))
	c.batches++
	c.maxTimestamp = max(c.maxTimestamp, b.MaxTimestamp())
	if ms := b.BaseTimestamp(); c.minTimestamp < 0 || ms >= 0 && ms < c.minTimestamp {
		c.minTimestamp = ms
	}
}

// fill writes the chunk to buf, whose header is zero. It returns the new index points of p.
func (c *chunk) fill(buf []byte, entries []Entry, p *logFile) []indexEntry {
	// Collect only the new points. They may use the spare capacity of p.points, because readers do not
	// look past the length that they copied. publish extends p.points after the write.
	x := indexer{points: p.points[len(p.points):], last: -1, max: p.maxSoFar}
	if n := len(p.points); n > 0 {
		x.last = p.points[n-1].pos
	}
	// Do not keep count of the references in earlier chunks. A point for each chunk is cheap.
	if p.info.SharedBytes > 0 {
		x.last = -1
	}
	x.chunk(c)
	at := c.headerBytes
	for i := range entries {
		b := record.Batch(entries[i].Data)
		if !isBatch(b) {
			continue
		}
		refers := c.refers(i, b)
		x.batch(c, c.pos+at, b, refers)
		c.batchSum = b.SumAfter(c.batchSum)
		if refers {
			putReference(buf[at:], b, c.places[i])
			at += referenceBytes
		} else {
			at += int64(copy(buf[at:], b))
		}
	}
	if c.payloadSum = c.batchSum; c.references {
		c.payloadSum = crc32.Checksum(buf[c.headerBytes:at], castagnoli)
	}
	clear(buf[at:])
	c.put(buf[:c.headerBytes])
	return x.points
}

// write writes buf at pos of the file, and keeps the file open until Sync.
func (l *Log) write(p *logFile, buf []byte, pos int64) error {
	name := l.Path(p.info)
	if l.dirty == nil {
		var err error
		if l.dirty, err = l.openActive(name, pos == 0); err != nil {
			return err
		}
	}
	if err := writeInSteps(l.dirty.file, buf, pos); err != nil {
		if pos == 0 {
			// Nothing in this file counts yet. The next attempt creates it again.
			l.abandon(name)
		}
		return fmt.Errorf("write segment %s at %d: %w", name, pos, err)
	}
	return nil
}

// writeInSteps writes a quarter of buf at a time, but at least stepBytes. Clients wait for the
// flushes of the journal, and such a flush then waits for one step instead of the whole buffer.
func writeInSteps(f disk.File, buf []byte, pos int64) error {
	for step := range slices.Chunk(buf, max(stepBytes, int(disk.RoundUp(int64(len(buf)/4))))) {
		if _, err := f.WriteAt(step, pos); err != nil {
			return err
		}
		pos += int64(len(step))
	}
	return nil
}

func (l *Log) openActive(name string, fresh bool) (*handle, error) {
	if !fresh {
		return l.cache.open(l.cfg.FS, name)
	}
	if l.newDir {
		if err := l.cfg.FS.MkdirAll(l.cfg.Dir); err != nil {
			return nil, fmt.Errorf("make segment directory %s: %w", l.cfg.Dir, err)
		}
	}
	l.dirDirty = true
	return l.cache.create(l.cfg.FS, name)
}

// abandon removes a file whose first write failed.
func (l *Log) abandon(name string) {
	h := l.dirty
	l.dirty = nil
	l.cache.release(h)
	l.cache.forget(name)
	// If the file stays, the next Open finds no valid header, and removes it.
	_ = l.cfg.FS.Remove(name)
}

// publish makes a written chunk visible to readers.
func (l *Log) publish(p *logFile, c *chunk, points []indexEntry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.active == nil {
		l.active, l.durable, l.unsureEnd = p, 0, 0
	}
	p.points = append(p.points, points...)
	p.add(c)
	p.addExtent(c)
	l.end = Position{Index: c.last, Term: c.lastTerm, Next: c.next}
	l.anchored = true
}

// add adds chunk c, the newest, to the segment's description.
func (p *logFile) add(c *chunk) {
	in := &p.info
	in.Next, in.Last, in.LastTerm = c.next, c.last, c.lastTerm
	in.Bytes = c.end()
	in.Sparse = in.Sparse || c.sparse
	in.PayloadBytes += c.batchBytes
	in.SharedBytes += c.batchBytes - c.payloadBytes
	in.MaxTimestamp = max(in.MaxTimestamp, c.maxTimestamp)
	if c.minTimestamp >= 0 && (in.MinTimestamp < 0 || c.minTimestamp < in.MinTimestamp) {
		in.MinTimestamp = c.minTimestamp
	}
	p.maxSoFar = in.MaxTimestamp
}

// Dead returns why the log accepts no more entries: ErrDead, or that it is closed.
func (l *Log) Dead() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failed
}

// Sync makes all appended entries and the names of new files durable. An error is final: ErrDead.
func (l *Log) Sync() error {
	if err := l.Dead(); err != nil {
		return err
	}
	if err := l.sync(); err != nil {
		// A failed sync may have discarded the dirty pages. A second sync could then succeed although the
		// data is not on the disk, so the log never retries.
		err = fmt.Errorf("%w: %w", ErrDead, err)
		l.mu.Lock()
		l.failed = err
		l.mu.Unlock()
		return err
	}
	return nil
}

func (l *Log) sync() error {
	// Nothing was appended since Open, but Open found chunks that may not be durable.
	if p := l.active; l.dirty == nil && p != nil && l.durable < p.info.Bytes {
		h, err := l.cache.open(l.cfg.FS, l.Path(p.info))
		if err != nil {
			return err
		}
		l.dirty = h
	}
	if l.dirty != nil {
		if err := l.writeAgain(); err != nil {
			return err
		}
		if err := l.dirty.file.Sync(); err != nil {
			return fmt.Errorf("sync segment %s: %w", l.dirty.name, err)
		}
		l.cache.release(l.dirty)
		l.dirty = nil
		if l.active != nil {
			l.durable = l.active.info.Bytes
		}
	}
	// Syncing a new file does not make its name durable.
	return l.syncDir()
}

func (l *Log) syncDir() error {
	if !l.dirDirty {
		return nil
	}
	if err := l.cfg.FS.SyncDir(l.cfg.Dir); err != nil {
		return fmt.Errorf("sync segment directory %s: %w", l.cfg.Dir, err)
	}
	if l.newDir {
		// Any directory on the path may be new, too. The name of each is durable only after its parent was
		// synced.
		for dir := path.Clean(l.cfg.Dir); dir != "." && dir != "/"; dir = path.Dir(dir) {
			if err := l.cfg.FS.SyncDir(path.Dir(dir)); err != nil {
				return fmt.Errorf("sync directory %s: %w", path.Dir(dir), err)
			}
		}
		l.newDir = false
	}
	l.dirDirty = false
	return nil
}
