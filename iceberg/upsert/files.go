package upsert

import (
	"bytes"
	"context"

	"tidewater/catalog/tablefs"
	"tidewater/internal/objstore"
)

// Files returns fs with a memory of the small objects that it has read or written whole. Each
// commit reads all manifests, and the delete files that the commits before it have written. None of
// these ever changes.
func (t *Table) Files(fs tablefs.FS) tablefs.FS {
	fs.Store = &cachedStore{Store: fs.Store, cache: &t.shared.cache, root: fs.Root}
	return fs
}

// Remember adds a small file that was just uploaded to that memory. The body must not change.
func (t *Table) Remember(location string, body []byte) {
	if len(body) <= rememberedBytesMax {
		t.shared.cache.put(location, body, len(body))
	}
}

// rememberedBytesMax keeps the data files of busy tables from displacing everything else.
const rememberedBytesMax = 64 << 10

// objectBytesMax bounds an object in memory.
const objectBytesMax = 1 << 20

type cachedStore struct {
	objstore.Store
	cache *lruCache
	// root is part of each key in memory, since a bucket move changes the paths inside the objects.
	root string
}

func (s *cachedStore) body(key string) ([]byte, bool) {
	body, ok := s.cache.get(s.root + "/" + key).([]byte)
	return body, ok
}

func (s *cachedStore) keep(key string, body []byte) {
	if len(body) <= objectBytesMax {
		s.cache.put(s.root+"/"+key, bytes.Clone(body), len(body)) // body may be part of a larger buffer
	}
}

// Get implements objstore.Store. The caller must not change the result.
func (s *cachedStore) Get(ctx context.Context, key string, offset, length int64) ([]byte, error) {
	if body, ok := s.body(key); ok && offset >= 0 {
		if body = body[min(offset, int64(len(body))):]; length >= 0 {
			body = body[:min(length, int64(len(body)))]
		}
		return body, nil
	}
	body, err := s.Store.Get(ctx, key, offset, length)
	if err == nil && offset == 0 && (length < 0 || int64(len(body)) < length) {
		s.keep(key, body)
	}
	return body, err
}

// Head implements objstore.Store. An object in memory has no time.
func (s *cachedStore) Head(ctx context.Context, key string) (objstore.Info, error) {
	if body, ok := s.body(key); ok {
		return objstore.Info{Key: key, Size: int64(len(body))}, nil
	}
	return s.Store.Head(ctx, key)
}

// PutIfAbsent implements objstore.Store.
func (s *cachedStore) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	err := s.Store.PutIfAbsent(ctx, key, body)
	if err == nil {
		s.keep(key, body)
	}
	return err
}
