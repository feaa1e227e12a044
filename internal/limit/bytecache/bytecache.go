// Package bytecache has a cache that is limited by the size of its values, and evicts the least
// recently used ones. Its lock is a leaf.
package bytecache

import (
	"math"
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"
)

// Cache maps keys to values. It is safe for concurrent use.
type Cache[K comparable, V any] struct {
	mu              sync.Mutex
	entries         *simplelru.LRU[K, entry[V]]
	bytes, bytesMax int64
	target          int64 // the size from Resize, at most bytesMax
}

type entry[V any] struct {
	value V
	bytes int64
}

// New returns an empty cache that holds up to bytesMax.
func New[K comparable, V any](bytesMax int64) *Cache[K, V] {
	c := &Cache[K, V]{bytesMax: bytesMax, target: bytesMax}
	c.entries, _ = simplelru.NewLRU(math.MaxInt, func(_ K, gone entry[V]) { c.bytes -= gone.bytes }) // it fails only for a size below 1
	return c
}

// Get returns the value of a key, and counts that as a use.
func (c *Cache[K, V]) Get(key K) (value V, found bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e, found := c.entries.Get(key)
	return e.value, found
}

// Put replaces the value of a key. bytes is the memory of both. A value that is larger than the
// whole cache is not kept, and evicts no other key.
func (c *Cache[K, V]) Put(key K, value V, bytes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries.Remove(key) // Add would not subtract the bytes of an entry that it replaces
	if int64(bytes) > c.bytesMax {
		return
	}
	c.entries.Add(key, entry[V]{value, int64(bytes)})
	c.bytes += int64(bytes)
	c.evict()
}

// Resize sets the size of the cache, up to its size from New, and evicts at once. The most recently
// used value stays even if only the full size fits it, so that it is not built for each use.
func (c *Cache[K, V]) Resize(bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.target = min(bytes, c.bytesMax)
	c.evict()
}

// Clear removes all values.
func (c *Cache[K, V]) Clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries.Purge()
}

// Size returns the current limit in bytes.
func (c *Cache[K, V]) Size() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.target
}

func (c *Cache[K, V]) evict() {
	for c.bytes > c.target && c.entries.Len() > 1 {
		c.entries.RemoveOldest()
	}
}

// Remove drops a key.
func (c *Cache[K, V]) Remove(key K) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries.Remove(key)
}

// Bytes returns the size of all entries.
func (c *Cache[K, V]) Bytes() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.bytes
}
