package remote

import (
	"context"

	"golang.org/x/sync/semaphore"

	"tidewater/tiering/manifest"
)

// A chunk has at least one whole batch, and its reader learns the size only from the result. So
// chunks above largeChunkBytes take turns while they load, and while a search by time holds them.
const largeChunkBytes = 2 * defaultChunkBytes

// reserveLarge waits for room for chunk i in limit, unless the chunk is small.
func (c *Cache) reserveLarge(ctx context.Context, limit *semaphore.Weighted, x *index, i int) (release func(), err error) {
	from, to := x.span(i)
	if to-from <= largeChunkBytes {
		return func() {}, nil
	}
	return c.reserve(ctx, limit, to-from)
}

// reserve waits for room for so many bytes in limit.
func (c *Cache) reserve(ctx context.Context, limit *semaphore.Weighted, bytes int64) (release func(), err error) {
	if c.cfg.Alone {
		return func() {}, nil
	}
	n := min(bytes, c.cfg.FetchBytesMax)
	if err := limit.Acquire(ctx, n); err != nil {
		return nil, err
	}
	return func() { limit.Release(n) }, nil
}

// searchedChunk returns the bytes of a chunk for a search. They are valid until done is called.
func (p *Partition) searchedChunk(ctx context.Context, e *manifest.Entry, x *index, c int) (body []byte, done func(), err error) {
	cache := p.cfg.Cache
	release, err := cache.reserveLarge(ctx, cache.largeSearches, x, c)
	if err != nil {
		return nil, nil, err
	}
	got, err := p.chunk(ctx, e, x, c, 1)
	if err != nil {
		release()
		return nil, nil, err
	}
	return got.bytes, func() {
		cache.memory.leave(got.span)
		release()
	}, nil
}
