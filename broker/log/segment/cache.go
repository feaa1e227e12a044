package segment

import (
	"container/list"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"tidewater/internal/disk"
)

// Defaults of a Cache.
const (
	// FilesMaxDefault is far below the usual limit of 1,024 open files.
	FilesMaxDefault = 256
	// IndexBytesMaxDefault is enough for the indexes of 25 GB of sealed segments.
	IndexBytesMaxDefault = 16 << 20
)

// Cache holds the open files and the indexes of sealed segments for the logs of one disk. It evicts
// the least recently used ones first. It is safe for concurrent use.
type Cache struct {
	filesMax int
	damages  atomic.Uint64

	mu            sync.Mutex
	logs          uint64                     // number of logs that were opened
	files         map[cacheKey]*list.Element // of *handle
	order         *list.List                 // newest first
	indexes       map[cacheKey]*list.Element // of *cachedIndex
	indexOrder    *list.List
	indexBytes    int64
	indexBytesMax int64
	spareFraction float64                     // see ScaleSpare
	spare         [len(writeBuffers)][][]byte // unused write buffers
	spareReads    [len(readBuffers)][][]byte  // unused read buffers
}

// Damages counts the segments in which the logs of this cache have found damage. It rises after
// Log.Damaged has the segment, and never falls.
func (c *Cache) Damages() uint64 { return c.damages.Load() }

// cacheKey identifies a file of one log. A replica may leave a directory and return to files with
// the same names, while others still read the old ones.
type cacheKey struct {
	log  uint64
	name string
}

// logCache is the Cache for one log.
type logCache struct {
	*Cache
	log uint64
}

// forLog returns the cache for a log that is being opened.
func (c *Cache) forLog() logCache {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.logs++
	return logCache{c, c.logs}
}

func (c logCache) key(name string) cacheKey { return cacheKey{c.log, name} }

// writeBuffer is a size of the buffers in which chunks are built.
type writeBuffer struct {
	bytes, spareMax int
	huge            bool // of huge pages
}

// A chunk is built in a buffer of the smallest size that is large enough. Chunks that fit no size
// get memory of their own. The largest size fits the chunks of package partition, with their
// headers. spareMax unused buffers of a size are kept: each of the loops that write segments
// needs one, but large chunks are rare.
var writeBuffers = [...]writeBuffer{{64 << 10, 16, false}, {256 << 10, 16, false}, {2 << 20, 16, true}, {6 << 20, 4, true}}

// writeBuffer returns n bytes with undefined content, for a chunk. free returns them to the cache.
func (c *Cache) writeBuffer(n int) []byte {
	size := slices.IndexFunc(writeBuffers[:], func(w writeBuffer) bool { return n <= w.bytes })
	if size < 0 {
		return disk.Alloc(n)
	}
	c.mu.Lock()
	if last := len(c.spare[size]) - 1; last >= 0 {
		b := c.spare[size][last]
		c.spare[size] = slices.Delete(c.spare[size], last, last+1) // clears the reference
		c.mu.Unlock()
		return b[:n]
	}
	c.mu.Unlock()
	if w := writeBuffers[size]; w.huge {
		return disk.AllocHuge(w.bytes)[:n]
	}
	return disk.Alloc(writeBuffers[size].bytes)[:n]
}

func (c *Cache) free(b []byte) {
	size := slices.IndexFunc(writeBuffers[:], func(w writeBuffer) bool { return cap(b) == w.bytes })
	if size < 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.spare[size]) < c.scaled(writeBuffers[size].spareMax) {
		c.spare[size] = append(c.spare[size], b)
	}
}

// ScaleSpare keeps only a fraction of the usual number of unused buffers, and frees the others.
func (c *Cache) ScaleSpare(fraction float64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.spareFraction = fraction
	trim := func(spare [][]byte, spareMax int) [][]byte {
		return slices.Delete(spare, min(c.scaled(spareMax), len(spare)), len(spare))
	}
	for size, w := range writeBuffers {
		c.spare[size] = trim(c.spare[size], w.spareMax)
	}
	for size, r := range readBuffers {
		c.spareReads[size] = trim(c.spareReads[size], r.spareMax)
	}
}

// scaled returns how many unused buffers of a size may stay. It rounds up, because without a spare
// buffer each chunk would leave one as garbage. The caller holds the lock.
func (c *Cache) scaled(spareMax int) int {
	return int(math.Ceil(c.spareFraction * float64(spareMax)))
}

// SpareBytes returns the memory of the unused buffers.
func (c *Cache) SpareBytes() (bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for size, w := range writeBuffers {
		each := w.bytes
		if w.huge {
			each += 2 << 20 // disk.AllocHuge takes one more huge page for the alignment
		}
		bytes += int64(each * len(c.spare[size]))
	}
	for size, r := range readBuffers {
		bytes += int64(r.bytes * len(c.spareReads[size]))
	}
	return bytes
}

// handle is an open file. It is closed after it was evicted and its last user has released it.
type handle struct {
	name string
	log  uint64
	file disk.File
	refs int  // guarded by Cache.mu
	gone bool // evicted; guarded by Cache.mu
}

type cachedIndex struct {
	key     cacheKey
	points  []indexEntry
	fileSum uint32 // of the segment's header block
}

// NewCache returns a cache for at most filesMax open files and indexBytesMax bytes of indexes; 0 is
// the default. Files in use are not evicted.
func NewCache(filesMax int, indexBytesMax int64) *Cache {
	if filesMax == 0 {
		filesMax = FilesMaxDefault
	}
	if indexBytesMax == 0 {
		indexBytesMax = IndexBytesMaxDefault
	}
	return &Cache{
		filesMax: filesMax, indexBytesMax: indexBytesMax, spareFraction: 1,
		files: map[cacheKey]*list.Element{}, order: list.New(),
		indexes: map[cacheKey]*list.Element{}, indexOrder: list.New(),
	}
}

// open opens a file, or returns it from the cache. The caller must release it.
func (c logCache) open(fs disk.FS, name string) (*handle, error) {
	if h := c.use(name); h != nil {
		return h, nil
	}
	// Open the file without the lock. Two readers may then open the same file; add keeps the first.
	f, err := fs.Open(name)
	if err != nil {
		return nil, fmt.Errorf("open segment %s: %w", name, err)
	}
	return c.add(name, f), nil
}

// create makes a new file and keeps it open.
func (c logCache) create(fs disk.FS, name string) (*handle, error) {
	f, err := fs.Create(name)
	if err != nil {
		return nil, fmt.Errorf("create segment %s: %w", name, err)
	}
	return c.add(name, f), nil
}

func (c logCache) use(name string) *handle {
	c.mu.Lock()
	defer c.mu.Unlock()
	el := c.files[c.key(name)]
	if el == nil {
		return nil
	}
	c.order.MoveToFront(el)
	h := el.Value.(*handle)
	h.refs++
	return h
}

// add puts an open file into the cache, with one use. If another reader has added the same file
// meanwhile, that one is returned.
func (c logCache) add(name string, f disk.File) *handle {
	c.mu.Lock()
	if el := c.files[c.key(name)]; el != nil {
		h := el.Value.(*handle)
		h.refs++
		c.mu.Unlock()
		_ = f.Close() // opened for reading only: an error loses nothing
		return h
	}
	h := &handle{name: name, log: c.log, file: f, refs: 1}
	c.files[c.key(name)] = c.order.PushFront(h)
	closing := c.evict()
	c.mu.Unlock()
	closeAll(closing)
	return h
}

// evict removes idle files, the oldest first, until the limit holds.
func (c *Cache) evict() []*handle {
	var closing []*handle
	for el := c.order.Back(); el != nil && c.order.Len() > c.filesMax; {
		prev := el.Prev()
		if h := el.Value.(*handle); h.refs == 0 {
			c.order.Remove(el)
			delete(c.files, cacheKey{h.log, h.name})
			h.gone = true
			closing = append(closing, h)
		}
		el = prev
	}
	return closing
}

// release ends one use of h.
func (c *Cache) release(h *handle) {
	c.mu.Lock()
	h.refs--
	last := h.gone && h.refs == 0
	c.mu.Unlock()
	if last {
		closeAll([]*handle{h})
	}
}

// forget removes a file and its index from the cache: the file is being removed, or its log closed.
func (c logCache) forget(name string) {
	c.mu.Lock()
	var closing []*handle
	if el := c.files[c.key(name)]; el != nil {
		h := el.Value.(*handle)
		c.order.Remove(el)
		delete(c.files, c.key(name))
		h.gone = true
		// A handle that is in use stays open until its last release.
		if h.refs == 0 {
			closing = append(closing, h)
		}
	}
	c.dropIndex(c.key(name))
	c.mu.Unlock()
	closeAll(closing)
}

// closeAll closes files. Their data is synced or no longer needed, so an error does not matter.
func closeAll(hs []*handle) {
	for _, h := range hs {
		_ = h.file.Close()
	}
}

// index returns the cached points of a sealed segment and the checksum of its header block; nil if
// they are not cached.
func (c logCache) index(name string) ([]indexEntry, uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	el := c.indexes[c.key(name)]
	if el == nil {
		return nil, 0
	}
	c.indexOrder.MoveToFront(el)
	x := el.Value.(*cachedIndex)
	return x.points, x.fileSum
}

// putIndex caches points, and evicts the oldest indexes above the limit. A single index above the
// limit stays until the next one comes.
func (c logCache) putIndex(name string, points []indexEntry, fileSum uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dropIndex(c.key(name))
	c.indexes[c.key(name)] = c.indexOrder.PushFront(&cachedIndex{c.key(name), points, fileSum})
	c.indexBytes += int64(len(points)) * indexEntryBytes
	c.evictIndexes()
}

// IndexBytes returns the memory of the cached indexes.
func (c *Cache) IndexBytes() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.indexBytes
}

// ResizeIndexes limits IndexBytes, and evicts at once. The index that was used last stays.
func (c *Cache) ResizeIndexes(bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.indexBytesMax = bytes
	c.evictIndexes()
}

func (c *Cache) evictIndexes() {
	for c.indexBytes > c.indexBytesMax && c.indexOrder.Len() > 1 {
		c.dropIndex(c.indexOrder.Back().Value.(*cachedIndex).key)
	}
}

func (c *Cache) dropIndex(key cacheKey) {
	el := c.indexes[key]
	if el == nil {
		return
	}
	c.indexOrder.Remove(el)
	delete(c.indexes, key)
	c.indexBytes -= int64(len(el.Value.(*cachedIndex).points)) * indexEntryBytes
}
