package upsert

import (
	"cmp"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"tidewater/internal/limit/bytecache"
)

const (
	// KeyBytes is the disk space that one key counts for. It takes about 30 bytes, and Pebble keeps
	// older versions until it compacts them.
	KeyBytes = 64
	// openFilesMax bounds the files that Pebble keeps open.
	openFilesMax = 200
)

// Config is the budget of all tables of a broker.
type Config struct {
	// Dir is the folder of the key indexes, which is deleted at the start and at the end. FS is nil
	// for the operating system's.
	Dir string
	FS  vfs.FS
	// DiskBytes bounds the key indexes. With 0 there are none.
	DiskBytes int64
	// MemoryBytes bounds the caches. Half of it is for Pebble. Default 128 MiB.
	MemoryBytes int64
	// Room reports whether the disk can spare more bytes. Nil means that it can.
	Room func(bytes int64) bool
	// Failed, if not nil, gets the errors of Pebble's background work.
	Failed func(text string)
}

// IndexStore has the key indexes and the cached locators of a broker's tables.
type IndexStore struct {
	cfg    Config
	cache  lruCache
	blocks blockCache
	budget keyBudget
	lastID atomic.Uint64

	// mu is held for reading while db is in use, and for writing while it is opened or closed.
	mu     sync.RWMutex
	db     *pebble.DB // nil until the first index
	closed bool
}

// Open removes what an earlier process has left in the folder. The caller closes the result.
func Open(cfg Config) (*IndexStore, error) {
	cfg.MemoryBytes = cmp.Or(cfg.MemoryBytes, 128<<20)
	if cfg.FS == nil {
		cfg.FS = vfs.Default
	}
	if cfg.Room == nil {
		cfg.Room = func(int64) bool { return true }
	}
	s := &IndexStore{cfg: cfg}
	s.cache.init(cfg.MemoryBytes / 2)
	if cfg.Dir == "" {
		return s, nil
	}
	s.budget.keysMax = cfg.DiskBytes / KeyBytes
	if err := cfg.FS.RemoveAll(cfg.Dir); err != nil {
		return nil, fmt.Errorf("remove old key indexes: %w", err)
	}
	return s, nil
}

// Bytes returns the part of Config.DiskBytes that is in use.
func (s *IndexStore) Bytes() int64 { return s.budget.used() * KeyBytes }

// HasFiles reports whether Free would delete files. Those of a dropped index are not in Bytes, but
// stay until other writes make Pebble compact them.
func (s *IndexStore) HasFiles() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.db != nil
}

// MemoryBytes returns the part of Config.MemoryBytes that is in use.
func (s *IndexStore) MemoryBytes() int64 {
	bytes := s.cache.items.Bytes()
	if !s.mu.TryRLock() { // the indexes are being opened or deleted
		return bytes
	}
	defer s.mu.RUnlock()
	if s.db != nil {
		m := s.db.Metrics()
		bytes += m.BlockCache.Size + int64(m.MemTable.Size)
	}
	return bytes
}

// Resize shrinks the caches in the ratio of bytes to Config.MemoryBytes, or lets them grow again.
// Pebble's memtables, a quarter of Config.MemoryBytes, cannot shrink. It waits for no I/O.
func (s *IndexStore) Resize(bytes int64) {
	s.cache.items.Resize(bytes / 2)
	s.blocks.shrinkBy(max(s.cfg.MemoryBytes-bytes, 0) / 4)
}

// Free deletes all key indexes, because the log needs their disk space. Tables build them again
// when Config.Room allows it.
func (s *IndexStore) Free() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.db == nil {
		return nil
	}
	s.blocks.attach(nil)
	err := errors.Join(s.db.Close(), s.cfg.FS.RemoveAll(s.cfg.Dir))
	s.db = nil
	s.budget.clear()
	return err
}

// Close is Free for good. Tables that still run continue without an index.
func (s *IndexStore) Close() error {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	return s.Free()
}

// newIndex returns an empty index, or errBudgetExceeded if so many keys would not fit.
func (s *IndexStore) newIndex(keys int64) (*index, error) {
	if !s.budget.fits(keys) || !s.cfg.Room(0) {
		return nil, errBudgetExceeded
	}
	s.mu.RLock()
	db := s.db
	s.mu.RUnlock()
	if db == nil {
		var err error
		if db, err = s.open(); err != nil {
			return nil, err
		}
	}
	return &index{shared: s, db: db, id: s.lastID.Add(1)}, nil
}

func (s *IndexStore) open() (*pebble.DB, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, errBudgetExceeded
	}
	if s.db != nil {
		return s.db, nil
	}
	blocks := pebble.NewCache(s.cfg.MemoryBytes / 2)
	defer blocks.Unref() // the database has its own reference
	// Nothing has to survive a crash, so there is no write-ahead log. Pebble counts its two memtables
	// as part of the cache.
	options := &pebble.Options{
		FS: s.cfg.FS, Cache: blocks, MemTableSize: uint64(max(s.cfg.MemoryBytes/8, 256<<10)), MaxOpenFiles: openFilesMax,
		DisableWAL: true, FormatMajorVersion: pebble.FormatNewest, Logger: pebbleLogger{s.cfg.Failed},
		// Each write has hashes from the whole range, so each compaction rewrites all of the next level.
		// With a large first level there are fewer levels to pass.
		LBaseMaxBytes: 512 << 20,
		// For the same reason many writes should share a compaction. With Pebble's default, compactions
		// took half of the broker's time at ten million keys.
		L0CompactionThreshold: 24, L0StopWritesThreshold: 48,
	}
	for i := range options.Levels {
		options.Levels[i].Compression = func() *sstable.CompressionProfile { return sstable.NoCompression } // hashes are random
	}
	db, err := pebble.Open(s.cfg.Dir, options)
	if err != nil {
		return nil, fmt.Errorf("open key indexes in %s: %w", s.cfg.Dir, err)
	}
	s.db = db
	s.blocks.attach(blocks)
	return db, nil
}

type pebbleLogger struct{ failed func(string) }

func (pebbleLogger) Infof(string, ...any) {}

func (l pebbleLogger) Errorf(format string, args ...any) {
	if l.failed != nil {
		l.failed(fmt.Sprintf(format, args...))
	}
}

func (pebbleLogger) Fatalf(format string, args ...any) {
	panic("key index: " + fmt.Sprintf(format, args...))
}

// itemBytes is what an entry takes without its key and value.
const itemBytes = 192

// lruCache keeps values that never change, and forgets the least recently used ones.
type lruCache struct {
	items *bytecache.Cache[string, any]
}

func (m *lruCache) init(bytesMax int64) {
	m.items = bytecache.New[string, any](bytesMax)
}

// get returns nil if the key is not there.
func (m *lruCache) get(key string) any {
	value, _ := m.items.Get(key)
	return value
}

// put keeps a value, unless it would displace more than half of the others.
func (m *lruCache) put(key string, value any, bytes int) {
	if bytes += len(key) + itemBytes; int64(bytes) <= m.items.Size()/2 {
		m.items.Put(key, value, bytes)
	}
}
