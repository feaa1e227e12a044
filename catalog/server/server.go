package server

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/apache/iceberg-go/table"
	"golang.org/x/sync/semaphore"

	"tidewater/catalog"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
)

// errUnprocessable: the request contradicts itself (422).
var errUnprocessable = errors.New("request contradicts itself")

// Server is the catalog. It is an http.Handler for engines and a
// catalog.Catalog for callers in this process.
type Server struct {
	cfg            Config
	routes         *http.ServeMux
	memoryBudget   *memoryBudget
	locationPolicy locationPolicy
	contentPolicy  contentPolicy
	// loading limits how many metadata files callers in this process read at a time.
	loading *semaphore.Weighted
	large   *fair.Limit // see inLargeRoom
	known   knownFolders
	cache   cache
}

var (
	_ catalog.Catalog = (*Server)(nil)
	_ http.Handler    = (*Server)(nil)
)

// entry is a table's newest metadata as the store has it. Once it is in the cache, only the fields
// used and usedAt change.
type entry struct {
	record   record
	metadata table.Metadata
	raw      []byte // the metadata file
	// snapshots has the parts of raw that the next commit can copy. It is nil unless a routine change
	// of this server wrote the file.
	snapshots snapshotTexts
	// writtenAt is when this server began to write the pointer. It is zero if the server read it.
	writtenAt time.Time
	// bytes is tablefile.Size.Counted of raw.
	bytes int64
	// fault wraps catalog.ErrUnreadable if the table exists, and metadata is nil nevertheless.
	fault  error
	used   uint64 // guarded by cache.mu, like usedAt
	usedAt time.Time
}

// under returns the same metadata under another pointer.
func (e *entry) under(r record) *entry {
	return &entry{record: r, metadata: e.metadata, raw: e.raw, snapshots: e.snapshots, bytes: e.bytes}
}

// successorRemains reports whether the pointer after e, if another server has written one, cannot
// have been cleaned away yet. Then a write of that number fails, as it must.
//
// That pointer is younger than e, and lives for recordsGrace. Half of this time is left for the
// commit. A host that was suspended has lost time on its monotonic clock, so both clocks must
// agree.
func (e *entry) successorRemains(now time.Time) bool {
	age := max(now.Sub(e.writtenAt), now.Round(0).Sub(e.writtenAt).Abs())
	return age < recordsGrace/2
}

// New makes a server; it does not touch the store.
func New(cfg Config) (*Server, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	s := &Server{cfg: cfg, memoryBudget: newMemoryBudget(cfg.Memory, cfg.Log), loading: semaphore.NewWeighted(loadsMax),
		large: newLargeRoom(),
		cache: cache{now: cfg.Now, memoryMax: cfg.Memory.Size(memory.CatalogCache), entries: map[string]*entry{}, pointers: map[string]pointer{}}}
	s.known.bytesMax = cfg.Memory.Size(memory.CatalogCache) / 2 // up to three readings exist at once
	s.loadFolders(cfg.SavedFolders)
	s.cfg.SavedFolders = nil
	cfg.Memory.Track(memory.CatalogCache, s.cache.memoryUsed)
	cfg.Memory.Shrinkable(memory.CatalogCache, s.cache.resize)
	cfg.Memory.OnFragmented(s.cache.evictAll)
	s.routes, s.locationPolicy, s.contentPolicy = s.newRoutes(), locationPolicy{&s.cfg}, contentPolicy{&s.cfg}
	return s, nil
}

// clean removes old objects of a series now and then. Failing costs only space.
func (s *Server) clean(ctx context.Context, series versionSeries, newest uint64) {
	if newest%recordsKept != 0 {
		return
	}
	if err := series.clean(ctx, newest); err != nil {
		s.cfg.Log.Warn("failed to clean up catalog files", "series", series.dir, "error", err)
	}
}
