package remote

import (
	"math"
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"
)

// indexBytesMax limits the indexes in memory. They describe about 50 GiB of segments.
const indexBytesMax = 32 << 20

// indexCache keeps the indexes that were used last. It counts bytes, because a consumer of
// thousands of partitions needs an index for each, and their segments are small.
type indexCache struct {
	mu    sync.Mutex
	byKey *simplelru.LRU[string, *index]
	bytes int
}

func newIndexCache() *indexCache {
	c := &indexCache{}
	c.byKey, _ = simplelru.NewLRU(math.MaxInt, func(_ string, x *index) { c.bytes -= x.memory() }) // fails only for a size below 1
	return c
}

func (c *indexCache) get(key string) (*index, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.byKey.Get(key)
}

func (c *indexCache) add(key string, x *index) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.byKey.Remove(key)
	c.byKey.Add(key, x)
	for c.bytes += x.memory(); c.bytes > indexBytesMax; {
		c.byKey.RemoveOldest()
	}
}

// memory returns about how many bytes the index takes, with its key.
func (x *index) memory() int { return 512 + 40*len(x.blocks) }
