package serde

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/internal/limit/bytecache"
	"tidewater/schema"
)

const (
	// FreshFor is how long an answer of the registry may be used without asking again.
	FreshFor = time.Minute
	// SchemaBytesMax is a broker's limit for the text of a schema with those that it refers to.
	SchemaBytesMax = 1 << 20
	// A Cache takes cacheFactor times as much memory as the largest text: 64 MiB in a broker.
	// Each entry counts for Schema.MemoryBytes and entryBytes.
	cacheFactor, entryBytes = 64, 800
)

// Registry answers a GET request of the schema registry's API.
type Registry func(ctx context.Context, path string) (schema.Answer, error)

// ErrNoSchema means that the registry lacks a schema, or one that the schema refers to. Unlike
// after other errors, it is of no use to ask again for the same record.
var ErrNoSchema = errors.New("it is not in the schema registry")

// CacheKey is a question to the registry. With an empty Query, it asks for the schema Ref. Callers
// choose a Query for other questions, such as whether a subject has that schema.
type CacheKey struct {
	Ref   Ref
	Query string
}

// CacheEntry is a positive answer of the registry. A "no" is never cached, because producers
// register a schema right before they use it.
type CacheEntry struct {
	Schema *Schema
	// ID and Version answer a question about the version of a subject.
	ID, Version int32

	until      time.Time
	generation uint64 // of the cache, when the entry was stored
}

// Cache holds compiled schemas and other answers of one registry, and evicts the least recently
// used. A broker has one for all its clients, so callers must check a client's rights first.
type Cache struct {
	now            func() time.Time
	schemaBytesMax int

	updating   sync.Mutex // makes concurrent misses share one Schema; locked before mu
	mu         sync.Mutex // orders changes of entries, so that reweigh restores no old answer
	entries    *bytecache.Cache[CacheKey, CacheEntry]
	generation atomic.Uint64 // counts the calls of Expire
}

// NewCache returns an empty cache. Schemas with more than schemaBytesMax bytes do not compile.
func NewCache(now func() time.Time, schemaBytesMax int) *Cache {
	return &Cache{now: now, schemaBytesMax: schemaBytesMax, entries: bytecache.New[CacheKey, CacheEntry](cacheFactor * int64(schemaBytesMax))}
}

// Bytes returns the memory of all answers.
func (c *Cache) Bytes() int64 { return c.entries.Bytes() }

// Resize limits Bytes, to between half and all of the full size. With less, large schemas would be
// compiled for each batch, which takes more memory than it frees.
func (c *Cache) Resize(bytes int64) {
	c.entries.Resize(max(bytes, cacheFactor*int64(c.schemaBytesMax)/2))
}

// Clear drops all answers. Compiled schemas consist of small objects, which cannot be moved.
func (c *Cache) Clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries.Clear()
}

// Get returns a cached answer. One that is found but not fresh can bridge an outage of the
// registry.
func (c *Cache) Get(key CacheKey) (e CacheEntry, found, fresh bool) {
	e, found = c.entries.Get(key)
	current := found && e.generation == c.generation.Load()
	return e, found, current && c.now().Before(e.until)
}

// Put stores an answer, which is then fresh for the given time.
func (c *Cache) Put(key CacheKey, e CacheEntry, freshFor time.Duration) {
	e.until, e.generation = c.now().Add(freshFor), c.generation.Load()
	if e.Schema != nil {
		e.Schema.cachedAt.Store(key, c) // first, so that a concurrent compilation is counted
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.store(key, e)
}

// reweigh updates the size of an entry whose schema has been compiled.
func (c *Cache) reweigh(key CacheKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, found := c.entries.Get(key); found {
		c.store(key, e)
	}
}

func (c *Cache) store(key CacheKey, e CacheEntry) {
	c.entries.Put(key, e, entryBytes+len(key.Query)+e.Schema.MemoryBytes())
}

// Remove drops an answer that the registry has withdrawn.
func (c *Cache) Remove(key CacheKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries.Remove(key)
}

// Expire ends the freshness of all answers. They stay in the cache for an outage of the registry.
func (c *Cache) Expire() {
	c.generation.Add(1)
}

// Lookup returns a fresh schema from the cache, or else calls Load.
func (c *Cache) Lookup(ctx context.Context, registry Registry, ref Ref) (*Schema, error) {
	if e, _, fresh := c.Get(CacheKey{Ref: ref}); fresh {
		return e.Schema, nil
	}
	return c.Load(ctx, registry, ref)
}

// Load always asks the registry for a schema, and updates the cache. It returns the errors of
// registry unchanged.
func (c *Cache) Load(ctx context.Context, registry Registry, ref Ref) (*Schema, error) {
	key := CacheKey{Ref: ref}
	a, err := registry(ctx, ref.Path()+"/sources")
	switch {
	case err != nil:
		return nil, err
	case a.Status == http.StatusNotFound || a.Status == http.StatusUnprocessableEntity:
		c.Remove(key)
		return nil, fmt.Errorf("%w: %s", ErrNoSchema, a.Message())
	case a.Status != http.StatusOK:
		return nil, fmt.Errorf("the schema registry answers %d: %s", a.Status, a.Message())
	}
	var sources schema.Sources
	if err := json.Unmarshal(a.Body, &sources); err != nil {
		return nil, fmt.Errorf("read the answer of the schema registry: %w", err)
	}
	return c.Update(ref, sources), nil
}

// Update stores the texts that the registry has for a schema, and returns that schema.
func (c *Cache) Update(ref Ref, sources schema.Sources) *Schema {
	key := CacheKey{Ref: ref}
	c.updating.Lock()
	defer c.updating.Unlock()
	// Keep the compiled form if the texts are the same. They can differ, because an import or a mount
	// can use the id of a schema that was deleted permanently.
	e, found, _ := c.Get(key)
	if old := e.Schema; !found || old.Language != sources.Language || old.Text != sources.Text || !slices.Equal(old.References, sources.References) {
		e.Schema = NewSchema(sources, c.schemaBytesMax)
	}
	c.Put(key, e, FreshFor)
	return e.Schema
}
