package remote

import (
	"context"

	"golang.org/x/sync/semaphore"

	"tidewater/internal/limit/fair"
	"tidewater/tiering/manifest"
)

// A chunk has at least one whole batch, and its reader learns the size only from the result. So
// chunks above largeChunkBytes take turns while they load, and while a search by time holds them.
const largeChunkBytes = 2 * defaultChunkBytes

// reserveLarge waits for room to load chunk i, unless the chunk is small.
func (c *Cache) reserveLarge(ctx context.Context, x *index, i int) (release func(), err error) {
	from, to := x.span(i)
	if to-from <= largeChunkBytes {
		return func() {}, nil
	}
	return c.reserve(ctx, c.largeLoads, to-from)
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
	release := func() {}
	// A search can hold its chunk for minutes, so no client gets all the room.
	if from, to := x.span(c); to-from > largeChunkBytes && !cache.cfg.Alone {
		room := cache.largeSearches.Reserve(ctx, fair.ClientOf(ctx), min(to-from, cache.cfg.FetchBytesMax/2+1))
		if room == nil {
			return nil, nil, ctx.Err()
		}
		release = room.Release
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
