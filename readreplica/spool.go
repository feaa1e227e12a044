package readreplica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sort"
	"strconv"
	"sync"

	"tidewater/internal/disk"
	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// A source archives a quiet partition late, and until then its batches exist only in tail objects.
// With many such partitions, these batches exceed the memory of a replica. The oldest ones then
// move to the spool on disk. The spool need not be durable: after a crash the tail objects are read
// again.
//
//	offsets  ──────────────────────────────────────────────────────────►
//	         bucket, by manifest │ spool: chunks of files │ memory │ behind a gap
//	                             └ archived               └ run    └ waiting

const (
	// chunkBytes is about how much of a partition is read from the spool at once.
	chunkBytes = 256 << 10
	// spoolFileBytes is about the largest file. New records wait while one is written.
	spoolFileBytes = 64 << 20
	// spoolWriteBytes is the size of a write.
	spoolWriteBytes = 1 << 20
	// spoolFreeBytesMin is the space that the spool leaves free on the disk.
	spoolFreeBytesMin = 256 << 20
	// largeChunksMax limits the chunks with a large batch that are being read. A client has one.
	largeChunksMax = 2
)

// Spool is a directory of files, each with chunks of one or more partitions. Only Cluster.RunOnce
// writes to it.
type Spool struct {
	fs    disk.FS
	dir   string
	next  uint64       // number of the next file
	large *fair.Capped // see largeChunksMax
}

// spoolFile is removed when none of its chunks is needed any more.
type spoolFile struct {
	fs    disk.FS
	name  string
	large *fair.Capped // of its Spool

	mu    sync.Mutex
	users int // chunks that are needed, reads under way, and the writer
}

// chunk is a run of whole batches of one partition in the spool.
type chunk struct {
	file         *spoolFile
	base, next   record.Offset
	epoch        record.LeaderEpoch // of the last batch
	position     int64
	length       int64
	maxTimestamp int64
}

// add extends a chunk by the next batch.
func (c *chunk) add(b cachedBatch) {
	c.epoch = record.Batch(b.batch).Epoch()
	c.next, c.length = b.next, c.length+int64(len(b.batch))
	c.maxTimestamp = max(c.maxTimestamp, record.Batch(b.batch).MaxTimestamp())
}

// chunkAfter returns the index of the first chunk that ends after an offset, or the length.
func chunkAfter(chunks []chunk, o record.Offset) int {
	return sort.Search(len(chunks), func(i int) bool { return chunks[i].next > o })
}

// OpenSpool returns an empty spool in dir. It removes the files of an earlier process.
func OpenSpool(filesystem disk.FS, dir string) (*Spool, error) {
	if err := filesystem.RemoveAll(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("empty spool: %w", err)
	}
	if err := filesystem.MkdirAll(dir); err != nil {
		return nil, fmt.Errorf("make spool: %w", err)
	}
	return &Spool{fs: filesystem, dir: dir, large: fair.NewTurns(largeChunksMax, 1)}, nil
}

// write stores runs of batches, with a total size of bytes, in one new file. It returns the chunks
// of each run; the caller must drop them.
func (s *Spool) write(runs [][]cachedBatch, bytes int64) (chunks [][]chunk, err error) {
	free, err := s.fs.Free()
	if err != nil {
		return nil, fmt.Errorf("look for room on the disk: %w", err)
	}
	if free-bytes < spoolFreeBytesMin {
		return nil, fmt.Errorf("%w: %d bytes are free, and %d are to stay so", disk.ErrFull, free, int64(spoolFreeBytesMin))
	}
	s.next++
	// The writer holds the only reference until the end, so any error removes the file.
	f := &spoolFile{fs: s.fs, name: s.dir + "/" + strconv.FormatUint(s.next, 10), large: s.large, users: 1}
	defer f.drop()
	file, err := s.fs.Create(f.name)
	if err != nil {
		return nil, fmt.Errorf("create spool file: %w", err)
	}
	defer file.Close()
	w := spoolWriter{file: file, buffer: disk.Alloc(spoolWriteBytes)[:0]}
	for _, run := range runs {
		var mine []chunk
		for _, p := range run {
			if n := len(mine); n == 0 || mine[n-1].length >= chunkBytes {
				mine = append(mine, chunk{file: f, base: p.base, position: w.position + int64(len(w.buffer)), maxTimestamp: -1})
			}
			mine[len(mine)-1].add(p)
			if err := w.write(p.batch); err != nil {
				return nil, fmt.Errorf("write spool file: %w", err)
			}
		}
		chunks = append(chunks, mine)
	}
	if err := w.flush(); err != nil {
		return nil, fmt.Errorf("write spool file: %w", err)
	}
	for _, mine := range chunks {
		f.hold(len(mine))
	}
	return chunks, nil
}

// spoolWriter writes whole blocks.
type spoolWriter struct {
	file     disk.File
	buffer   []byte // never full between calls
	position int64  // of its first byte in the file
}

func (w *spoolWriter) write(b []byte) error {
	for len(b) > 0 {
		n := min(cap(w.buffer)-len(w.buffer), len(b))
		w.buffer = append(w.buffer, b[:n]...)
		b = b[n:]
		if len(w.buffer) == cap(w.buffer) {
			if err := w.flush(); err != nil {
				return err
			}
		}
	}
	return nil
}

// flush writes the buffer, with zeros up to the end of its last block. Only the last flush of a
// file has such zeros.
func (w *spoolWriter) flush() error {
	if len(w.buffer) == 0 {
		return nil
	}
	whole := w.buffer[:disk.RoundUp(int64(len(w.buffer)))]
	clear(whole[len(w.buffer):])
	if _, err := w.file.WriteAt(whole, w.position); err != nil {
		return err
	}
	w.position += int64(len(whole))
	w.buffer = w.buffer[:0]
	return nil
}

func (f *spoolFile) hold(users int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.users += users
}

// drop ends one use of the file; the last one removes it. If the removal fails, OpenSpool removes
// the file at the next start.
func (f *spoolFile) drop() {
	f.mu.Lock()
	f.users--
	last := f.users == 0
	f.mu.Unlock()
	if last {
		_ = f.fs.Remove(f.name)
	}
}

// use calls fn with the batches of a chunk. Large chunks take turns until fn returns. The caller
// holds the chunk's file.
func (c *chunk) use(ctx context.Context, fn func([]cachedBatch) error) error {
	if c.length > logio.LargeChunkBytes {
		turn := c.file.large.Reserve(ctx, fair.ClientOf(ctx), 1)
		if turn == nil {
			return fmt.Errorf("%w: wait for other reads of large batches: %w", logio.ErrStorage, ctx.Err())
		}
		defer turn.Release()
	}
	run, err := c.read()
	if err != nil {
		return fmt.Errorf("%w: offset %d: %w", logio.ErrStorage, c.base, err)
	}
	return fn(run)
}

// read returns the batches of a chunk, checked. The caller holds its file.
func (c *chunk) read() ([]cachedBatch, error) {
	file, err := c.file.fs.Open(c.file.name)
	if err != nil {
		return nil, fmt.Errorf("open spool file: %w", err)
	}
	defer file.Close()
	from := c.position / disk.BlockBytes * disk.BlockBytes
	b := disk.Alloc(int(disk.RoundUp(c.position + c.length - from)))
	if n, err := file.ReadAt(b, from); err != nil && !(errors.Is(err, io.EOF) && int64(n) >= c.position+c.length-from) {
		return nil, fmt.Errorf("read spool file: %w", err)
	}
	b = b[c.position-from:][:c.length:c.length]
	var out []cachedBatch
	next := c.base
	for batch, err := range record.Batches(b) {
		if err == nil {
			err = batch.Check()
		}
		if err != nil {
			return nil, fmt.Errorf("read spool file %s: %w", c.file.name, err)
		}
		out = append(out, cachedBatch{base: batch.BaseOffset(), next: batch.NextOffset(), batch: batch})
		next = batch.NextOffset()
	}
	if next != c.next {
		return nil, fmt.Errorf("read spool file %s: %w: batches end at offset %d, want %d", c.file.name, record.ErrCorrupt, next, c.next)
	}
	return out, nil
}

// dropAll drops the files of chunks that are not needed any more.
func dropAll(chunks []chunk) {
	for i := range chunks {
		chunks[i].file.drop()
	}
}

// ResizeMemory makes the next polls move the batches above bytes to the spool. Reading still pauses
// only at Config.MemoryMax. It is safe to call during RunOnce.
func (c *Cluster) ResizeMemory(bytes int64) { c.shrunkBy.Store(max(c.cfg.MemoryMax-bytes, 0)) }

// makeRoom moves batches from memory to the spool when there are too many, oldest first and from
// the partitions that have most, until spoolFileBytes or a quarter of the memory is free.
func (c *Cluster) makeRoom() error {
	held, limit := c.MemoryBytes(), c.cfg.MemoryMax-c.shrunkBy.Load()
	if c.cfg.Spool == nil || held <= limit {
		return nil
	}
	parts := c.follows()
	if held -= c.limitWaiting(parts); held <= limit {
		return nil
	}
	slices.SortStableFunc(parts, func(a, b *followedPartition) int { return cmp.Compare(b.memory(), a.memory()) })
	var runs [][]cachedBatch
	var sizes []int64
	excess, total := held-limit+min(limit/4, spoolFileBytes), int64(0)
	for _, f := range parts {
		if total >= excess {
			break
		}
		run, bytes := f.oldest(excess - total)
		runs, sizes = append(runs, run), append(sizes, bytes)
		total += bytes
	}
	if total == 0 {
		return nil // all of it waits behind gaps
	}
	// The batches stay in memory, and readable, until the file is complete.
	chunks, err := c.cfg.Spool.write(runs, total)
	if err != nil && held <= c.cfg.MemoryMax {
		return nil // the batches fit the full size, so a full disk must not fail the poll
	}
	if err != nil {
		return fmt.Errorf("move batches of a read replica from memory to the disk: %w", err)
	}
	for i, run := range runs {
		parts[i].spool(len(run), sizes[i], chunks[i])
	}
	return nil
}

// limitWaiting keeps the extents behind gaps to half of the memory, and returns the bytes that it
// has freed. They cannot move to the spool, and in full memory no partition would get new records.
// The partitions with the most lose theirs, and lag until a manifest has them.
func (c *Cluster) limitWaiting(parts []*followedPartition) (freed int64) {
	// A manifest that was announced and not read yet is about to close its partition's gap.
	parts = slices.DeleteFunc(slices.Clone(parts), func(f *followedPartition) bool { return f.wanted > f.known() })
	excess := -c.cfg.MemoryMax / 2
	for _, f := range parts {
		excess += f.waitingBytes()
	}
	if excess <= 0 {
		return 0
	}
	slices.SortStableFunc(parts, func(a, b *followedPartition) int { return cmp.Compare(b.waitingBytes(), a.waitingBytes()) })
	for _, f := range parts {
		freed += f.dropWaiting(excess - freed)
	}
	return freed
}
