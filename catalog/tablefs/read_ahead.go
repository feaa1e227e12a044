package tablefs

import (
	"context"
	"sync"

	ice "github.com/apache/iceberg-go"

	"tidewater/internal/limit/turns"
	"tidewater/internal/objstore"
)

// aheadBytes is how much of each file is read ahead. So a ReadAhead holds at most 8 MiB.
const aheadBytes = 256 << 10

// ReadAhead is an FS for a loop over files. When the loop opens a file that was announced, the
// beginnings of up to RequestsMax files are read together. The loop still decodes one file at a
// time, so all limits on memory hold. Without FS.Concurrent nothing is read ahead.
type ReadAhead struct {
	FS
	store *aheadStore
}

// ReadAhead returns f for one loop.
func (f FS) ReadAhead() ReadAhead {
	r := ReadAhead{FS: f, store: &aheadStore{Store: f.Store, fs: f}}
	r.Store = r.store
	return r
}

// Expect announces the files that the loop opens next, in their order. The loop may skip files, and
// may open others. location returns the location of file i of n, or "" to leave the file out.
func (r ReadAhead) Expect(n int, location func(i int) string) {
	if r.Concurrent == nil {
		return
	}
	var keys []string
	unread := map[string]int{}
	for i := range n {
		key, err := r.Key(location(i)) // the loop gets this error when it opens the file
		if _, twice := unread[key]; err == nil && !twice {
			unread[key], keys = len(keys), append(keys, key)
		}
	}
	r.store.mu.Lock()
	defer r.store.mu.Unlock()
	r.store.keys, r.store.unread = keys, unread
}

// ExpectManifests is Expect for the manifests that the loop wants. A nil function wants all.
func (r ReadAhead) ExpectManifests(all []ice.ManifestFile, wanted func(ice.ManifestFile) bool) {
	r.Expect(len(all), func(i int) string {
		if wanted != nil && !wanted(all[i]) {
			return ""
		}
		return all[i].FilePath()
	})
}

// aheadStore answers from the files that were read ahead. It reads each file ahead at most once, so
// a loop in another order makes at most one more request for each.
type aheadStore struct {
	objstore.Store
	fs FS

	mu     sync.Mutex // guards what follows
	keys   []string
	unread map[string]int // positions in keys
	window []fileStart
}

// fileStart is the result of a read of an object's first aheadBytes.
type fileStart struct {
	key  string
	body []byte
	err  error
}

// Get implements objstore.Store. The caller must not change the result.
func (s *aheadStore) Get(ctx context.Context, key string, offset, length int64) ([]byte, error) {
	f, ok := s.start(ctx, key)
	size := int64(len(f.body))
	switch {
	case f.err != nil:
		return nil, f.err
	case ok && offset == 0 && length >= 0 && (length <= size || size < aheadBytes):
		return f.body[:min(length, size)], nil
	}
	return s.Store.Get(ctx, key, offset, length)
}

// Head implements objstore.Store. An object in memory has no time.
func (s *aheadStore) Head(ctx context.Context, key string) (objstore.Info, error) {
	if f, ok := s.start(ctx, key); ok && len(f.body) < aheadBytes {
		return objstore.Info{Key: key, Size: int64(len(f.body))}, f.err
	}
	return s.Store.Head(ctx, key)
}

// start returns the beginning of an object, and false if that is not read ahead.
func (s *aheadStore) start(ctx context.Context, key string) (fileStart, bool) {
	next := s.nextWindow(ctx, key)
	if len(next) > 0 {
		err := s.fs.Concurrent(ctx, len(next), func(ctx context.Context, i int) error {
			// The error of a file counts only if the loop opens that file.
			next[i].body, next[i].err = s.Store.Get(ctx, next[i].key, 0, aheadBytes)
			return nil
		})
		if err != nil {
			return fileStart{err: err}, true
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(next) > 0 {
		s.window = next
	}
	for _, f := range s.window {
		if f.key == key {
			return f, true
		}
	}
	return fileStart{}, false
}

// nextWindow returns the objects to read now. There are none unless key is announced and unread.
func (s *aheadStore) nextWindow(ctx context.Context, key string) (next []fileStart) {
	s.mu.Lock()
	defer s.mu.Unlock()
	first, ok := s.unread[key]
	if !ok {
		return nil
	}
	// Dozens of jobs can hold a window while they wait for memory.
	files := min(RequestsMax, len(s.keys)-first)
	if !turns.TryKeep(ctx, int64(files)*aheadBytes) {
		files = turns.SmallBytes / aheadBytes
	}
	for _, key := range s.keys[first : first+files] {
		if _, ok := s.unread[key]; ok {
			delete(s.unread, key)
			next = append(next, fileStart{key: key})
		}
	}
	s.window = nil
	return next
}
