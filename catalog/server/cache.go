package server

import (
	"sync"
	"time"
)

const (
	// tablesCachedMax limits the tables whose metadata are kept in memory.
	tablesCachedMax = 250
	// cachedFactor is about how much memory each of entry.bytes takes, as text and decoded.
	cachedFactor = 4
	// cachedAloneBytesMax limits the entry.bytes of a table that stays although it exceeds the pool.
	// Otherwise each commit to it would read and decode its metadata again.
	cachedAloneBytesMax = 2 * metadataWriteMax
	// cachedFor is how long unused metadata stay, at least. Most tables are used four times an hour.
	cachedFor = 45 * time.Second
	// pointersMax limits the pointers that are kept without their metadata.
	pointersMax = 20_000
)

// cache has the newest known state of tables, by the folder of their pointers. The store decides
// whether that state is still the newest. It is safe for concurrent use.
type cache struct {
	now func() time.Time

	mu        sync.Mutex // guards what follows
	memoryMax int64      // bytes
	entries   map[string]*entry
	bytes     int64  // of entries
	used      uint64 // counts uses
	// pointers has what is left of evicted entries. A known pointer saves a list, which costs as much
	// as twelve reads.
	pointers map[string]pointer
}

// pointer has the fields of an entry that stay without its metadata.
type pointer struct {
	record    record
	writtenAt time.Time
	bytes     int64
}

// get returns a table's entry or nil, and its last known pointer or the zero value.
func (c *cache) get(dir string) (*entry, pointer) {
	now := c.now()
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.entries[dir]
	if e == nil {
		return nil, c.pointers[dir]
	}
	c.used++
	e.used, e.usedAt = c.used, now
	return e, pointer{e.record, e.writtenAt, e.bytes}
}

// pointer returns the last known pointer of a table, or the zero value.
func (c *cache) pointer(dir string) record {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.entries[dir]; e != nil {
		return e.record
	}
	return c.pointers[dir].record
}

// memoryUsed returns about how many bytes the entries take.
func (c *cache) memoryUsed() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return cachedFactor * c.bytes
}

// keep stores an entry, unless a newer one is there.
func (c *cache) keep(dir string, e *entry) {
	now := c.now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if old := c.entries[dir]; old != nil {
		if old.record.Number > e.record.Number {
			return
		}
		c.bytes -= old.bytes
	}
	c.used++
	e.used, e.usedAt = c.used, now
	c.entries[dir], c.bytes = e, c.bytes+e.bytes
	delete(c.pointers, dir)
	c.evict(now)
}

// resize sets the limit in bytes, and evicts at once.
func (c *cache) resize(memoryMax int64) {
	now := c.now()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.memoryMax = memoryMax
	c.evict(now)
}

// evict removes the least recently used entries until all limits hold. The caller holds the lock.
func (c *cache) evict(now time.Time) {
	for len(c.entries) > 0 {
		var dir string
		var oldest *entry
		for d, other := range c.entries {
			if oldest == nil || other.used < oldest.used {
				dir, oldest = d, other
			}
		}
		fits := cachedFactor*c.bytes <= c.memoryMax || len(c.entries) == 1 && c.bytes <= cachedAloneBytesMax
		if len(c.entries) <= tablesCachedMax && fits && now.Sub(oldest.usedAt) <= cachedFor {
			return
		}
		c.keepPointer(dir, oldest)
	}
}

// evictAll drops all metadata. They consist of small objects, which cannot be moved
// (memory.Budget.OnFragmented).
func (c *cache) evictAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for dir, e := range c.entries {
		c.keepPointer(dir, e)
	}
}

// keepPointer replaces an entry with its pointer. The caller holds the lock.
func (c *cache) keepPointer(dir string, e *entry) {
	if len(c.pointers) >= pointersMax {
		clear(c.pointers)
	}
	c.pointers[dir], c.bytes = pointer{e.record, e.writtenAt, e.bytes}, c.bytes-e.bytes
	delete(c.entries, dir)
}
