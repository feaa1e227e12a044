package maintain

import (
	"bytes"
	"context"
	"sync"

	"tidewater/internal/objstore"
)

// readCacheBytesMax bounds a readCache, in which each answer counts readCacheCost bytes more. That
// is enough for the files of a few thousand DELETE statements.
const readCacheBytesMax, readCacheCost = 32 << 20, 128

// readCache is a store that remembers what it has read. It is safe for concurrent use.
// Manifests and delete files never change. A merge reads them while rounds go on, so each attempt
// to commit has to request only the new ones. Otherwise an engine that deletes often would always
// come first.
type readCache struct {
	objstore.Store
	hold    func(bytes int64) bool // see Merge.Hold
	mu      sync.Mutex             // guards what follows
	answers map[readRange][]byte
	bytes   int
}

type readRange struct {
	key            string
	offset, length int64
}

// Get implements objstore.Store. The caller must not change the result.
func (r *readCache) Get(ctx context.Context, key string, offset, length int64) ([]byte, error) {
	what := readRange{key, offset, length}
	r.mu.Lock()
	body, ok := r.answers[what]
	r.mu.Unlock()
	if ok {
		return body, nil
	}
	body, err := r.Store.Get(ctx, key, offset, length)
	r.mu.Lock()
	defer r.mu.Unlock()
	if size := len(body) + len(key) + readCacheCost; err == nil && r.bytes+size <= readCacheBytesMax && r.hold(int64(size)) {
		if r.answers == nil {
			r.answers = map[readRange][]byte{}
		}
		r.answers[what], r.bytes = bytes.Clone(body), r.bytes+size // body may be part of a larger buffer
	}
	return body, err
}
