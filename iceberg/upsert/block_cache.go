package upsert

import (
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// blockCache shrinks Pebble's cache, whose size is fixed, by reserving a part of it. It has its own
// lock, because IndexStore.mu is held during I/O. That lock comes first.
type blockCache struct {
	mu       sync.Mutex
	cache    *pebble.Cache // nil while no database is open
	reserved int64         // bytes
	release  func()        // ends the reservation in cache
}

// attach names the cache of a new database. Call it with nil before that database closes.
func (b *blockCache) attach(cache *pebble.Cache) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.cache = cache
	b.reserve()
}

// shrinkBy keeps so many bytes of the cache unused, and evicts at once.
func (b *blockCache) shrinkBy(bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.reserved = bytes
	b.reserve()
}

func (b *blockCache) reserve() {
	// Release first: both reservations together would evict too much.
	if b.release != nil {
		b.release()
		b.release = nil
	}
	if b.cache != nil {
		b.release = b.cache.Reserve(int(b.reserved))
	}
}
