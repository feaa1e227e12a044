package remote

import (
	"context"
	"errors"
	"fmt"
	"sort"

	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// index is a segment's index in the form that reads use: blocks, grouped into chunks.
type index struct {
	blocks []manifest.Block
	chunks []int // the first block of each chunk
	length int64
	// small has the same blocks in smaller chunks, for small reads. It is nil in that index itself.
	small *index
}

// smallChunks is how many small chunks are as large as a normal one.
const smallChunks = 4

// page is a manifest page in the form that reads use.
type page struct{ entries []manifest.Entry }

func newIndex(blocks []manifest.Block, length, chunkBytes int64) *index {
	x := groupBlocks(blocks, length, chunkBytes)
	x.small = groupBlocks(blocks, length, chunkBytes/smallChunks)
	return x
}

func groupBlocks(blocks []manifest.Block, length, chunkBytes int64) *index {
	x := &index{blocks: blocks, length: length}
	start := int64(0)
	for i, b := range blocks {
		if i == 0 || x.position(i+1)-start > chunkBytes {
			x.chunks = append(x.chunks, i)
			start = b.Position
		}
	}
	return x
}

// chunkOf returns the chunk that has an offset.
func (x *index) chunkOf(o record.Offset) int { return x.chunkOfBlock(x.blockOf(o)) }

// blockOf returns the block that has an offset.
func (x *index) blockOf(o record.Offset) int {
	return max(sort.Search(len(x.blocks), func(i int) bool { return x.blocks[i].Base > o })-1, 0)
}

func (x *index) chunkOfBlock(b int) int {
	return sort.Search(len(x.chunks), func(i int) bool { return x.chunks[i] > b }) - 1
}

// blockRange returns the blocks [lo, hi) of a chunk, and span its bytes.
func (x *index) blockRange(c int) (lo, hi int) {
	lo, hi = x.chunks[c], len(x.blocks)
	if c+1 < len(x.chunks) {
		hi = x.chunks[c+1]
	}
	return lo, hi
}

func (x *index) span(c int) (from, to int64) {
	lo, hi := x.blockRange(c)
	return x.blocks[lo].Position, x.position(hi)
}

// position returns where a block begins. For the number after the last block, it returns the end.
func (x *index) position(b int) int64 {
	if b < len(x.blocks) {
		return x.blocks[b].Position
	}
	return x.length
}

// check verifies the bytes of a chunk, block by block.
func (x *index) check(c int, p []byte) error {
	lo, hi := x.blockRange(c)
	return x.checkBlocks(lo, hi, p)
}

// checkBlocks verifies the bytes of the blocks [lo, hi).
func (x *index) checkBlocks(lo, hi int, p []byte) error {
	from, to := x.position(lo), x.position(hi)
	if int64(len(p)) != to-from {
		return fmt.Errorf("%w: %d bytes, want %d", manifest.ErrCorrupt, len(p), to-from)
	}
	for b := lo; b < hi; b++ {
		part := p[x.position(b)-from : x.position(b+1)-from]
		if got := manifest.CRC(part); got != x.blocks[b].CRC {
			return fmt.Errorf("%w: block at offset %d: CRC-32C is %08x, index says %08x", manifest.ErrCorrupt, x.blocks[b].Base, got, x.blocks[b].CRC)
		}
	}
	return nil
}

// blockVerifier checks the blocks [lo, hi) while their bytes arrive. Later, the bytes would have
// left the processor's cache, and the check would take longer.
type blockVerifier struct {
	x      *index
	lo, hi int
	body   []byte
	next   int   // the first block that is not checked
	err    error // why next is wrong
}

// arrived checks the blocks that are complete in the first n bytes. 0 begins again.
func (a *blockVerifier) arrived(n int) {
	if n == 0 {
		a.next, a.err = a.lo, nil
	}
	begin := a.x.position(a.lo)
	for a.err == nil && a.next < a.hi && a.x.position(a.next+1)-begin <= int64(n) {
		block := a.body[a.x.position(a.next)-begin : a.x.position(a.next+1)-begin]
		if a.err = a.x.checkBlocks(a.next, a.next+1, block); a.err == nil {
			a.next++
		}
	}
}

// finish checks the remaining blocks, after the last of n bytes has arrived.
func (a *blockVerifier) finish(n int) error {
	if n != len(a.body) {
		return fmt.Errorf("%w: %d bytes, want %d", manifest.ErrCorrupt, n, len(a.body))
	}
	a.arrived(n)
	return a.err
}

// indexOf loads the index of an entry. An entry without an index object counts as a single block.
func (p *Partition) indexOf(ctx context.Context, e *manifest.Entry) (*index, error) {
	if e.Index == "" {
		return newIndex([]manifest.Block{{Base: e.Base, MaxTimestamp: e.MaxTimestamp, CRC: e.CRC}}, e.Length, p.cfg.ChunkBytes), nil
	}
	if x, ok := p.cfg.Cache.indexes.Get(e.Index); ok {
		return x, nil
	}
	body, err := p.cfg.Store.Get(ctx, e.Index, 0, largeIndexBytes)
	if err != nil {
		return nil, fmt.Errorf("read index: %w", err)
	}
	if len(body) == largeIndexBytes {
		return p.largeIndexOf(ctx, e)
	}
	return p.cacheIndex(e, body)
}

// largeIndexBytes is the size from which index objects load in turns. The blocks of a segment take
// about 30 KiB, but its two producer snapshots can take 60 MiB.
const largeIndexBytes = 128 << 10

func (p *Partition) largeIndexOf(ctx context.Context, e *manifest.Entry) (*index, error) {
	info, err := p.cfg.Store.Head(ctx, e.Index)
	if err != nil {
		return nil, fmt.Errorf("read index: %w", err)
	}
	release, err := p.cfg.Cache.reserve(ctx, p.cfg.Cache.largeLoads, info.Size)
	if err != nil {
		return nil, err
	}
	defer release()
	if x, ok := p.cfg.Cache.indexes.Get(e.Index); ok {
		return x, nil // another reader has loaded it in the meantime
	}
	body, err := p.cfg.Store.Get(ctx, e.Index, 0, -1)
	if err != nil {
		return nil, fmt.Errorf("read index: %w", err)
	}
	return p.cacheIndex(e, body)
}

// cacheIndex decodes the index object of an entry, and caches its blocks.
func (p *Partition) cacheIndex(e *manifest.Entry, body []byte) (*index, error) {
	full, err := manifest.DecodeIndexOf(e, body)
	if err != nil {
		return nil, err
	}
	x := newIndex(full.Blocks, full.Length, p.cfg.ChunkBytes)
	p.cfg.Cache.indexes.Put(e.Index, x, x.memory())
	return x, nil
}

// entryAt returns the entry with an offset. If the offset is in a gap, it returns the next entry.
// ok is false at the end.
func (p *Partition) entryAt(ctx context.Context, m *manifest.Manifest, o record.Offset) (manifest.Entry, bool, error) {
	// Pages hold the older entries, and m.Entries the newest. An offset after all pages is in
	// m.Entries.
	i := sort.Search(len(m.Pages), func(i int) bool { return m.Pages[i].Last >= o })
	list := m.Entries
	if i < len(m.Pages) {
		p.mu.Lock()
		e, key := p.paged, p.pagedIn
		p.mu.Unlock()
		if e != nil && key == m.Pages[i].Key && e.Base <= o && o <= e.Last {
			return *e, true, nil
		}
		var err error
		if list, err = p.page(ctx, m.Pages[i]); err != nil {
			return manifest.Entry{}, false, err
		}
	}
	j := sort.Search(len(list), func(j int) bool { return list[j].Last >= o })
	if j == len(list) {
		return manifest.Entry{}, false, nil
	}
	if i < len(m.Pages) {
		e := list[j] // a copy, which does not keep the page in memory
		p.mu.Lock()
		p.paged, p.pagedIn = &e, m.Pages[i].Key
		p.mu.Unlock()
	}
	return list[j], true, nil
}

func (p *Partition) page(ctx context.Context, g manifest.Page) ([]manifest.Entry, error) {
	if c, ok := p.cfg.Cache.pages.Get(g.Key); ok {
		return c.entries, nil
	}
	entries, err := manifest.ReadPage(ctx, p.cfg.Store, g)
	if err != nil {
		return nil, err
	}
	p.cfg.Cache.pages.Add(g.Key, &page{entries})
	return entries, nil
}

// walk calls fn for the entries, from the oldest on, until fn returns false. skip reports which
// pages need not be read.
func (p *Partition) walk(ctx context.Context, m *manifest.Manifest, skip func(manifest.Page) bool, fn func(*manifest.Entry) (bool, error)) error {
	for _, g := range m.Pages {
		if skip != nil && skip(g) {
			continue
		}
		entries, err := p.page(ctx, g)
		if err != nil {
			return err
		}
		for i := range entries {
			if more, err := fn(&entries[i]); err != nil || !more {
				return err
			}
		}
	}
	for i := range m.Entries {
		if more, err := fn(&m.Entries[i]); err != nil || !more {
			return err
		}
	}
	return nil
}

// storageError turns an error of the bucket into one that clients retry.
func storageError(err error) error {
	if err == nil || errors.Is(err, logio.ErrOffsetOutOfRange) || errors.Is(err, logio.ErrStorage) {
		return err
	}
	return fmt.Errorf("%w: %w", logio.ErrStorage, err)
}

// indexBytesMax limits the indexes in memory. They describe about 50 GiB of segments. The limit is
// in bytes, because a consumer of thousands of partitions needs many small indexes.
const indexBytesMax = 32 << 20

// memory returns about how many bytes the index takes, with its key.
func (x *index) memory() int { return 512 + 40*len(x.blocks) }
