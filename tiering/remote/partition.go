package remote

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// Config configures the reads of a partition.
type Config struct {
	Store objstore.Store
	Dir   manifest.Dir
	// Cache is shared by all partitions of the broker.
	Cache *Cache
	// ChunkBytes limits a chunk of several blocks. 0 is 1 MiB, which consumers accept from a
	// partition by default.
	ChunkBytes int64
	// AheadMax is how many chunks one request may have, for a reader that continues for long. Up to
	// twice as many are read ahead for it. 0 is 20.
	AheadMax int
	// Compacted marks the topic as compacted even if its manifest does not show that yet. Reads of such
	// a log use no manifest that was last confirmed more than ManifestAgeMax ago (0 is 5 s). Now
	// measures that time; nil is the clock of the cache.
	Compacted      bool
	ManifestAgeMax time.Duration
	Now            func() time.Time
}

const (
	defaultChunkBytes = 1 << 20
	defaultAhead      = 20
)

// Partition reads a partition from the bucket, as its manifests describe it.
type Partition struct {
	cfg Config

	mu  sync.Mutex
	cur *manifest.Manifest // nil before the first look; a manifest never changes
	// polled is the start time of the last poll that confirmed cur as the newest manifest.
	polled time.Time
	// paged is the entry that was last found in a page, and pagedIn the key of that page. The cache
	// cannot keep a page for each of many partitions.
	paged   *manifest.Entry
	pagedIn string

	// streams are the last readers, the one that was quiet for longest first. The mutex of the cache's
	// memory guards it.
	streams []*stream

	// refresh guards reader. It is held while manifests are read, so that many readers that miss an
	// offset cause one request. Lock order: refresh, then mu.
	refresh sync.Mutex
	reader  *manifest.Reader
}

// New returns a partition. It makes no request yet.
func New(cfg Config) *Partition {
	if cfg.ChunkBytes == 0 {
		cfg.ChunkBytes = defaultChunkBytes
	}
	if cfg.AheadMax == 0 {
		cfg.AheadMax = defaultAhead
	}
	if cfg.ManifestAgeMax == 0 {
		cfg.ManifestAgeMax = ManifestAgeMax
	}
	if cfg.Now == nil && cfg.Cache != nil {
		cfg.Now = cfg.Cache.cfg.Now
	}
	return &Partition{cfg: cfg, reader: manifest.NewReader(cfg.Store, cfg.Dir)}
}

// Manifest returns the newest manifest that was read, nil for none. It must not be changed.
func (p *Partition) Manifest() *manifest.Manifest {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.cur
}

// Refresh reads the newest manifest, and reports whether it is new. It is no error if the partition
// has none yet.
func (p *Partition) Refresh(ctx context.Context) (bool, error) {
	p.refresh.Lock()
	defer p.refresh.Unlock()
	return p.poll(ctx)
}

// poll is Refresh for a caller that holds p.refresh.
func (p *Partition) poll(ctx context.Context) (bool, error) {
	// Take the time before the request. A newer manifest can appear while the response is in transit,
	// so the result is only known to be current as of the start.
	var began time.Time
	if p.cfg.Now != nil {
		began = p.cfg.Now()
	}
	news, err := p.reader.Poll(ctx)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cur = p.reader.Current(); err == nil {
		p.polled = began
	}
	return news, storageError(err)
}

// known returns the current manifest, and first reloads it if it does not reach beyond o. The
// result may still end at or before o. Without any manifest, known returns an empty one.
func (p *Partition) known(ctx context.Context, o record.Offset) (*manifest.Manifest, error) {
	if err := p.refreshCompacted(ctx); err != nil {
		return nil, err
	}
	m := p.Manifest()
	if m == nil || o >= m.End {
		// If the reload fails, the old manifest must not answer: it would put o outside the log. Another
		// caller may have loaded a newer one meanwhile.
		_, err := p.Refresh(ctx)
		if m = p.Manifest(); err != nil && (m == nil || o >= m.End) {
			return nil, err
		}
	}
	if m == nil {
		return &manifest.Manifest{MaxProducerID: -1}, nil
	}
	return m, nil
}

// Start returns the first offset that can be read according to the newest manifest that was read, 0
// if none was read.
func (p *Partition) Start() record.Offset {
	if m := p.Manifest(); m != nil {
		return m.Start()
	}
	return 0
}

// End returns the exclusive end of the log according to the newest manifest that was read, 0 if
// none was read.
func (p *Partition) End() record.Offset {
	if m := p.Manifest(); m != nil {
		return m.End
	}
	return 0
}

// Epochs returns the history of leader epochs according to the newest manifest that was read.
func (p *Partition) Epochs() []logio.EpochStart {
	if m := p.Manifest(); m != nil {
		return m.Epochs
	}
	return nil
}

// Read returns whole batches, beginning with the one that has r.Offset, and none at the end.
// logio.ErrOffsetOutOfRange: the offset is outside of the log. logio.ErrStorage: the bucket does
// not answer, or an object is missing. Isolation and CurrentEpoch are ignored. The batches stay
// valid until the result's Release is called.
func (p *Partition) Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	return p.readFrom(ctx, (*manifest.Manifest).Start, r)
}

// readFrom is Read with the lowest readable offset given by first(manifest).
func (p *Partition) readFrom(ctx context.Context, first func(*manifest.Manifest) record.Offset, r logio.ReadRequest) (logio.ReadResult, error) {
	m, err := p.known(ctx, r.Offset)
	if err != nil {
		return logio.ReadResult{}, err
	}
	res, err := p.read(ctx, m, first(m), r)
	if !errors.Is(err, objstore.ErrNotFound) {
		return res, storageError(err)
	}
	// The object may have been deleted since this manifest.
	if _, err := p.Refresh(ctx); err != nil {
		return res, err
	}
	if m, err = p.known(ctx, r.Offset); err != nil {
		return logio.ReadResult{}, err
	}
	res, err = p.read(ctx, m, first(m), r)
	return res, storageError(err)
}

func (p *Partition) read(ctx context.Context, m *manifest.Manifest, first record.Offset, r logio.ReadRequest) (res logio.ReadResult, err error) {
	res = logio.ReadResult{Offsets: logio.Offsets{LogStart: m.Start(), Archived: m.End, LogEnd: m.End,
		HighWatermark: m.End, LastStable: m.StableTo, Epoch: m.Epoch}}
	if r.Offset < first || r.Offset > m.End {
		return res, fmt.Errorf("%w: offset %d, the bucket has %d to %d", logio.ErrOffsetOutOfRange, r.Offset, first, m.End)
	}
	at, end := r.Offset, record.Offset(0)
	size := 0
	// Return before seen: a read without space must not change the state of read-ahead.
	if !fits(r, size) {
		return res, nil
	}
	// Requests do not identify their reader. A read that begins where an earlier one stopped counts as
	// the same reader. The deferred call records where this one stops.
	s := p.seen(r.Offset)
	chunks := p.chunksAtOnce(s)
	held := lease{memory: p.cfg.Cache.memory}
	defer func() {
		p.stopped(s, at, end, size, err)
		held.passTo(&res)
	}()
	for at < m.End && fits(r, size) {
		e, ok, err := p.entryAt(ctx, m, at)
		if err != nil || !ok {
			return res, err
		}
		// If at is in a gap between entries, continue with the next entry.
		at = max(at, e.Base)
		x, err := p.indexOf(ctx, &e)
		if err != nil {
			return res, err
		}
		small := p.smallRead(&e, x, at, r)
		if small {
			x = x.small
		}
		c := x.chunkOf(at)
		r.MinOne = r.MinOne && size == 0 // a read that holds batches must not wait for memory
		if from, to := x.span(c); !r.AdmitChunk(ctx, int(to-from)) {
			break
		}
		var got chunk
		if small {
			got = p.blockFromDisk(&e, x, at)
		}
		if got.bytes == nil {
			got, err = p.chunk(ctx, &e, x, c, chunks)
		}
		if err != nil {
			if size > 0 {
				break // return what was read; the next read gets the error
			}
			return res, err
		}
		end = chunkEnd(&e, x, c)
		before := size
		full, err := take(&res, got.bytes, got.from, &at, &size, r)
		if size == before {
			held.memory.leave(got.span)
		} else {
			held.spans, held.bytes = append(held.spans, got.span), held.bytes+len(got.bytes)
		}
		if err != nil {
			return res, fmt.Errorf("read %s: %w", e.Key, err)
		}
		// A reader of whole chunks does not wait twice, and begins no chunk that will hardly fit.
		if full || r.Bucket == logio.WholeChunks && size > 0 && (got.from == logio.FromBucket || size+len(got.bytes) > r.BytesMax) {
			break
		}
	}
	return res, nil
}

// smallRead reports whether a read should use small chunks. Memory cannot keep a chunk for each of
// many slow readers, and the disk cache may not either. With normal chunks, each of their reads
// would then load many times what it returns. A fast reader finds normal chunks, which were read
// ahead for it.
func (p *Partition) smallRead(e *manifest.Entry, x *index, at record.Offset, r logio.ReadRequest) bool {
	cache := p.cfg.Cache
	if cache.cfg.Wake == nil || int64(r.BytesMax) > p.cfg.ChunkBytes/smallChunks {
		return false
	}
	key := chunkKey(e, x, x.chunkOf(at))
	return !cache.memory.has(key) && !cache.has(key)
}

// blockFromDisk returns the checked bytes of the index block that has an offset, if its chunk is on
// the disk and not in memory; otherwise no bytes. A chunk has left memory when many slow readers
// take turns. Loading it again would read several times the bytes of the answer from the disk that
// the journal writes to, and would push the chunk of another reader out.
func (p *Partition) blockFromDisk(e *manifest.Entry, x *index, at record.Offset) chunk {
	block := x.blockOf(at)
	c := x.chunkOfBlock(block)
	key, cache := chunkKey(e, x, c), p.cfg.Cache
	begin, end := x.span(c)
	if end-begin > largeChunkBytes || cache.memory.has(key) {
		return chunk{}
	}
	b, ok := cache.getPart(key, x.position(block)-begin, x.position(block+1)-x.position(block))
	if !ok || x.checkBlocks(block, block+1, b.bytes) != nil {
		return chunk{} // loading the whole chunk finds the damage again, and replaces the file
	}
	return chunk{b.bytes, logio.FromCache, cache.memory.keep(nil, b)}
}

// fits reports whether another batch can fit into an answer of this size. For the last partitions
// of a large Fetch there is often no space.
func fits(r logio.ReadRequest, size int) bool {
	return r.BytesMax-size >= record.HeaderBytes || r.MinOne && size == 0
}

// chunksAtOnce returns how many chunks a read requests from the bucket. With background work that
// is one. Without it, it is more for a reader that continues, so that its next reads find them.
func (p *Partition) chunksAtOnce(s *stream) int {
	if p.cfg.Cache.cfg.Wake != nil {
		return 1
	}
	return min(1<<min(s.runs, 30), p.cfg.AheadMax)
}

// take adds batches of a chunk to the result until it is full. at moves to the offset after the
// last one.
func take(res *logio.ReadResult, chunk []byte, from logio.Source, at *record.Offset, size *int, r logio.ReadRequest) (full bool, err error) {
	for b, err := range record.Batches(chunk) {
		if err != nil {
			return true, err
		}
		// A chunk can begin before the requested offset.
		if b.NextOffset() <= *at {
			continue
		}
		// With MinOne, the first batch is returned even if it exceeds BytesMax.
		if *size+len(b) > r.BytesMax && !(r.MinOne && *size == 0) && r.Bucket != logio.WholeChunks {
			return true, nil
		}
		res.Batches = append(res.Batches, b)
		res.Bytes[from] += int64(len(b))
		*size += len(b)
		*at = b.NextOffset()
	}
	return *size >= r.BytesMax, nil
}

// chunk is the checked bytes of a chunk.
type chunk struct {
	bytes []byte
	from  logio.Source
	span  *span // the bytes are valid until memory.leave of it
}

// chunk returns chunk c of an entry, from memory, the disk cache or the bucket. A request to the
// bucket may fetch up to count chunks.
func (p *Partition) chunk(ctx context.Context, e *manifest.Entry, x *index, c, count int) (chunk, error) {
	key, cache := chunkKey(e, x, c), p.cfg.Cache
	release, err := cache.reserveLarge(ctx, x, c)
	if err != nil {
		return chunk{}, err
	}
	defer release()
	at, coming := cache.memory.find(key)
	// Another caller is fetching the chunk. If that fetch fails, this read tries the disk and the
	// bucket itself.
	if coming {
		if ok, err := cache.memory.wait(ctx, at); !ok {
			cache.memory.leave(at.span)
			if err != nil {
				return chunk{}, err
			}
			at = spanSlot{}
		}
	}
	if at.span != nil {
		return chunk{at.span.part(at.i), logio.FromCache, at.span}, nil
	}
	if body, ok := cache.get(key, x, c); ok {
		// Keep the chunk in memory if there is space: the next read probably begins inside it.
		s := cache.memory.begin([]string{key}, []int64{0, int64(len(body.bytes))})
		return chunk{body.bytes, logio.FromCache, cache.memory.keep(s, body)}, nil
	}
	r := &chunkRange{e: e, x: x, c: c, end: c + 1}
	// Fetch further chunks only if the disk cache can hold twice the request. In a smaller cache they
	// could be evicted before they are read.
	for r.end-c < count && r.end < len(x.chunks) && cache.holds(2*int64(count)*p.cfg.ChunkBytes) {
		if next := chunkKey(e, x, r.end); cache.has(next) || cache.memory.has(next) {
			break
		}
		r.end++
	}
	return p.demand(ctx, r)
}

// demand fetches chunks for which a read waits, and returns the first one. They are written to the
// disk cache in the background, or at once if too much waits for the disk.
func (p *Partition) demand(ctx context.Context, r *chunkRange) (chunk, error) {
	cache := p.cfg.Cache
	keys, cuts := r.keys()
	// Register the span before the fetch, so that other readers of these chunks wait for it. If begin
	// returns nil, the fetch still takes place, but the result is not kept in memory.
	var s *span
	if cache.cfg.Wake != nil || cache.holds(cuts[1]) {
		s = cache.memory.begin(keys, cuts)
	}
	body, err := p.fetchChunks(ctx, r)
	inMemory := s != nil
	s = cache.memory.keep(s, body)
	if err != nil {
		cache.memory.leave(s)
		return chunk{}, err
	}
	if !inMemory || !cache.queue(s) {
		cache.put(keys, cuts, body.bytes)
	}
	return chunk{body.bytes[:cuts[1]:cuts[1]], logio.FromBucket, s}, nil
}

func chunkKey(e *manifest.Entry, x *index, c int) string {
	from, to := x.span(c)
	return fmt.Sprintf("%s@%d-%d", e.Key, e.Position+from, e.Position+to)
}

// chunkEnd returns the offset after a chunk.
func chunkEnd(e *manifest.Entry, x *index, c int) record.Offset {
	if _, hi := x.blockRange(c); hi < len(x.blocks) {
		return x.blocks[hi].Base
	}
	return e.Next()
}

// Scan calls fn for every batch, in order, from the one that has from to the last one that begins
// before to. Unlike Read, it also returns batches below the log start, if their objects still
// exist.
func (p *Partition) Scan(ctx context.Context, from, to record.Offset, fn func(record.Batch) error) error {
	for at := from; at < to; {
		res, err := p.readFrom(ctx, (*manifest.Manifest).First, logio.ReadRequest{Offset: at, BytesMax: int(p.cfg.ChunkBytes), MinOne: true})
		if err != nil {
			return err
		}
		if len(res.Batches) == 0 {
			return fmt.Errorf("scan from offset %d: the bucket ends at %d: %w", at, res.Offsets.LogEnd, logio.ErrOffsetOutOfRange)
		}
		for _, raw := range res.Batches {
			b := record.Batch(raw)
			if b.BaseOffset() >= to {
				return nil
			}
			if err := fn(b); err != nil {
				return err
			}
			at = b.NextOffset()
		}
	}
	return nil
}
