package remote

import (
	"container/list"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/sync/semaphore"

	"tidewater/internal/disk"
	"tidewater/internal/limit/bytecache"
	"tidewater/internal/limit/fair"
)

// CacheConfig configures the chunk cache of a broker.
type CacheConfig struct {
	FS  disk.FS
	Dir string
	// BytesMax is the budget on disk, block padding included.
	BytesMax int64
	// FetchBytesMax limits what all reads together fetch from the bucket at the same time. 0 is 64 MiB.
	FetchBytesMax int64
	// MemoryBytesMax limits the chunks in memory. These are the last ones that were read, because an
	// answer ends within a chunk and the next read begins there, and those that are read ahead, counted
	// from their request on. 0 is 64 MiB, negative is none.
	MemoryBytesMax int64
	// Wake is called when there is background work, for which the owner then calls Do. It is called
	// with a lock held, so it must not block or call the cache. nil: reads do all work themselves
	// before they answer.
	Wake func(TaskKind)
	// Alone means that all callers share one goroutine, and one may call during a request of another.
	// Then no call waits for another one; each sends its own request to the bucket.
	Alone bool
	// Now is the clock that measures how long a reader has been idle. It is required with Wake.
	Now func() time.Time
	// FreeBytesMin is the space that the cache leaves free on the disk. 0 is 256 MiB.
	FreeBytesMin int64
	// OwedBytes returns the space that the cache leaves in addition, for writes to come. nil is 0.
	OwedBytes func() int64
}

const (
	defaultFetchBytes = 64 << 20
	pagesMax          = 64
	defaultMemory     = 64 << 20
	defaultFreeBytes  = 256 << 20
)

// Cache stores chunks of bucket objects on disk, and indexes and manifest pages in memory, for all
// partitions of a broker.
type Cache struct {
	cfg        CacheConfig
	fetches    *semaphore.Weighted
	fetchBytes atomic.Int64 // acquired of fetches
	indexes    *bytecache.Cache[string, *index]
	pages      *lru.Cache[string, *page]
	skipped    *lru.Cache[string, struct{}] // keys of chunks that a scan did not write to the disk
	memory     *memory
	// See large_chunks.go. A caller acquires largeSearches, then largeLoads, then fetches.
	largeSearches *fair.Capped
	largeLoads    *semaphore.Weighted

	mu    sync.Mutex
	used  int64 // bytes on disk, including files that are being written or removed
	next  uint64
	byKey map[string]fileSlot
	order *list.List // of *cacheFile, most recently used first
}

// cacheFile is a file of adjacent chunks from one request. They share a file because creating a
// file costs far more than a write.
type cacheFile struct {
	keys  []string
	cuts  []int64 // where each chunk begins, and the end
	name  string
	disk  int64 // bytes of the file
	ready bool  // written completely; other files are not evicted
	users int   // current reads; a file with any is not evicted
	place *list.Element
}

// fileSlot is the place of a chunk in a file.
type fileSlot struct {
	file *cacheFile
	i    int
}

// OpenCache empties the directory, and starts with an empty cache.
func OpenCache(cfg CacheConfig) (*Cache, error) {
	if cfg.FetchBytesMax == 0 {
		cfg.FetchBytesMax = defaultFetchBytes
	}
	if cfg.MemoryBytesMax == 0 {
		cfg.MemoryBytesMax = defaultMemory
	}
	if cfg.FreeBytesMin == 0 {
		cfg.FreeBytesMin = defaultFreeBytes
	}
	if cfg.OwedBytes == nil {
		cfg.OwedBytes = func() int64 { return 0 }
	}
	pages, _ := lru.New[string, *page](pagesMax) // fails only for a size below 1
	skipped, _ := lru.New[string, struct{}](int(min(max(cfg.BytesMax/defaultChunkBytes, skippedMin), skippedMax)))
	c := &Cache{
		cfg: cfg, fetches: semaphore.NewWeighted(cfg.FetchBytesMax),
		largeSearches: fair.NewTurns(cfg.FetchBytesMax, cfg.FetchBytesMax/4+1), largeLoads: semaphore.NewWeighted(cfg.FetchBytesMax),
		indexes: bytecache.New[string, *index](indexBytesMax), pages: pages, skipped: skipped, memory: newMemory(cfg),
		byKey: map[string]fileSlot{}, order: list.New(),
	}
	if cfg.BytesMax <= 0 {
		return c, nil
	}
	if err := cfg.FS.RemoveAll(cfg.Dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("empty chunk cache: %w", err)
	}
	if err := cfg.FS.MkdirAll(cfg.Dir); err != nil {
		return nil, fmt.Errorf("make chunk cache: %w", err)
	}
	return c, nil
}

// Used returns how many bytes are on disk.
func (c *Cache) Used() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.used
}

// IndexBytes returns the memory of the cached indexes.
func (c *Cache) IndexBytes() int64 { return c.indexes.Bytes() }

// ResizeIndexes limits IndexBytes, to at most 32 MiB. The index that was used last stays.
func (c *Cache) ResizeIndexes(bytes int64) { c.indexes.Resize(bytes) }

// holds reports whether the cache is large enough for a chunk of this size.
func (c *Cache) holds(size int64) bool { return padded(size) <= c.cfg.BytesMax }

func padded(n int64) int64 { return (n + disk.BlockBytes - 1) / disk.BlockBytes * disk.BlockBytes }

// has reports whether a chunk is on disk.
func (c *Cache) has(key string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	at, ok := c.byKey[key]
	return ok && at.file.ready
}

// get returns the checked bytes of chunk i of an index; false if the disk does not have them. It
// removes a damaged file.
func (c *Cache) get(key string, x *index, i int) (loadedBytes, bool) {
	body, ok := c.getPart(key, 0, math.MaxInt64)
	if ok && x.check(i, body.bytes) != nil {
		c.memory.buffers.put(body.buffer)
		c.drop(key)
		return loadedBytes{}, false
	}
	return body, ok
}

// getPart returns at most length bytes of a chunk, from a position in it on, unchecked.
func (c *Cache) getPart(key string, position, length int64) (loadedBytes, bool) {
	at := c.pin(key)
	if at.file == nil {
		return loadedBytes{}, false
	}
	lo := at.file.cuts[at.i] + position
	p, err := c.read(at.file, lo, lo+min(length, at.file.cuts[at.i+1]-lo))
	// Unpin first: drop does not remove a file that is in use.
	c.unpin(at.file)
	if err != nil {
		c.drop(key)
		return loadedBytes{}, false
	}
	return p, true
}

func (c *Cache) pin(key string) fileSlot {
	c.mu.Lock()
	defer c.mu.Unlock()
	at, ok := c.byKey[key]
	if !ok || !at.file.ready {
		return fileSlot{}
	}
	c.order.MoveToFront(at.file.place)
	at.file.users++
	return at
}

func (c *Cache) unpin(f *cacheFile) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f.users--
}

// read returns the bytes [lo, hi) of a file.
func (c *Cache) read(f *cacheFile, lo, hi int64) (loadedBytes, error) {
	file, err := c.cfg.FS.Open(f.name)
	if err != nil {
		return loadedBytes{}, err
	}
	defer file.Close()
	from := lo / disk.BlockBytes * disk.BlockBytes
	p := c.memory.buffers.take(padded(hi - from))
	if n, err := file.ReadAt(p, from); err != nil && !(errors.Is(err, io.EOF) && int64(n) >= hi-from) {
		return loadedBytes{}, err
	}
	return loadedBytes{p[lo-from : hi-from : hi-from], p}, nil
}

// drop removes the file of a chunk that is damaged or cannot be read.
func (c *Cache) drop(key string) {
	c.mu.Lock()
	at, ok := c.byKey[key]
	// Keep a file that is still being written or read. The next failed read calls drop again.
	if !ok || !at.file.ready || at.file.users > 0 {
		c.mu.Unlock()
		return
	}
	c.unlink(at.file)
	c.mu.Unlock()
	c.remove(at.file)
}

// unlink removes a file from the tables. Its bytes count until remove.
func (c *Cache) unlink(f *cacheFile) {
	c.order.Remove(f.place)
	for _, k := range f.keys {
		delete(c.byKey, k)
	}
}

// remove deletes an unlinked file. If that fails, its bytes still count, because the budget is for
// the disk.
func (c *Cache) remove(f *cacheFile) {
	if err := c.cfg.FS.Remove(f.name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.used -= f.disk
}

// GiveBack deletes chunks from the disk, the least recently used ones first, until this many bytes
// are free or the rest is in use. It returns how many bytes it freed.
func (c *Cache) GiveBack(bytes int64) (freed int64) {
	before := c.Used()
	for freed < bytes {
		c.mu.Lock()
		victim := c.victim()
		c.mu.Unlock()
		if victim == nil {
			break
		}
		c.remove(victim)
		freed = before - c.Used()
	}
	return freed
}

// put stores adjacent chunks from p, if there is space for them. After a disk error the chunks are
// not cached.
func (c *Cache) put(keys []string, cuts []int64, p []byte) {
	f := c.admit(keys, cuts)
	if f == nil {
		return
	}
	// The file is not ready yet, so no other call reads or evicts it during the write.
	err := c.write(f, p)
	c.mu.Lock()
	f.ready = err == nil
	if err == nil {
		c.mu.Unlock()
		return
	}
	c.unlink(f)
	c.mu.Unlock()
	c.remove(f)
}

// admit reserves space. It returns nil if there is none, or if the cache has one of the chunks.
func (c *Cache) admit(keys []string, cuts []int64) *cacheFile {
	size := cuts[len(keys)]
	need := padded(size)
	if !c.holds(size) || size == 0 {
		return nil
	}
	if free, err := c.cfg.FS.Free(); err != nil || free-need < c.cfg.FreeBytesMin+c.cfg.OwedBytes() {
		return nil
	}
	// Evict one file per round. The lock is released while the file is removed, so each round has to
	// repeat both checks.
	for {
		c.mu.Lock()
		if c.anyThere(keys) {
			c.mu.Unlock()
			return nil
		}
		if c.used+need <= c.cfg.BytesMax && int64(c.order.Len()) < c.filesMax() {
			c.next++
			f := &cacheFile{keys: keys, cuts: cuts, name: c.cfg.Dir + "/" + strconv.FormatUint(c.next, 10), disk: need}
			for i, k := range keys {
				c.byKey[k] = fileSlot{f, i}
			}
			f.place = c.order.PushFront(f)
			c.used += need
			c.mu.Unlock()
			return f
		}
		victim := c.victim()
		c.mu.Unlock()
		if victim == nil {
			return nil
		}
		before := c.Used()
		c.remove(victim)
		if c.Used() >= before && before+need > c.cfg.BytesMax {
			return nil // the file could not be removed, or other calls took the space
		}
	}
}

// filesMax limits the files of the cache, because each takes up to 700 bytes of memory. Only those
// of tiny segments reach this limit.
func (c *Cache) filesMax() int64 { return max(c.cfg.BytesMax/(defaultChunkBytes/4), 16<<10) }

func (c *Cache) anyThere(keys []string) bool {
	for _, k := range keys {
		if _, ok := c.byKey[k]; ok {
			return true
		}
	}
	return false
}

// victim unlinks the least recently used file that is not in use.
func (c *Cache) victim() *cacheFile {
	for e := c.order.Back(); e != nil; e = e.Prev() {
		if f := e.Value.(*cacheFile); f.ready && f.users == 0 {
			c.unlink(f)
			return f
		}
	}
	return nil
}

// wholeBlocks extends p to the end of its last block, if its capacity allows that.
func wholeBlocks(p []byte) []byte {
	if n := padded(int64(len(p))); n <= int64(cap(p)) {
		return p[:n]
	}
	return p
}

// write writes the whole blocks directly, and a copy of the rest. p comes from fetchChunks, so a
// large one needs a single write.
func (c *Cache) write(f *cacheFile, p []byte) error {
	file, err := c.cfg.FS.Create(f.name)
	if err != nil {
		return err
	}
	defer file.Close()
	p = wholeBlocks(p)
	whole := len(p) / disk.BlockBytes * disk.BlockBytes
	if whole > 0 {
		if _, err := file.WriteAt(p[:whole], 0); err != nil {
			return err
		}
	}
	if whole == len(p) {
		return nil
	}
	last := disk.Alloc(disk.BlockBytes)
	copy(last, p[whole:])
	_, err = file.WriteAt(last, int64(whole))
	return err
}

// FetchBytes returns what counts against CacheConfig.FetchBytesMax.
func (c *Cache) FetchBytes() int64 { return c.fetchBytes.Load() }
