package rest

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"tidewater/catalog"
	"tidewater/catalog/tablefs"
	"tidewater/internal/objstore"
)

// renewPause is the least time between two renewals of a table's keys.
const renewPause = 5 * time.Second

// Reader loads tables, and reads their files. A catalog's keys may open only one table, and expire.
// So a Reader reads each file with the keys of its table, and renews them. It is safe for
// concurrent use.
type Reader struct {
	Following
	open func(*catalog.Table) (tablefs.FS, error)

	mu     sync.Mutex
	tables map[string]*tableKeys // by location, with a slash at the end
}

// NewReader returns a Reader. open returns a table's bucket, with the keys in its Config.
func NewReader(c *Client, open func(*catalog.Table) (tablefs.FS, error)) *Reader {
	return &Reader{Following: Following{c}, open: open, tables: map[string]*tableKeys{}}
}

// tableKeys has the store of one table.
type tableKeys struct {
	table    *catalog.Table
	current  atomic.Pointer[openedStore] // nil until the first read
	renewing singleflight.Group
}

// openedStore is a store with one set of keys. It never changes.
type openedStore struct {
	tablefs.FS
	// renewAt is zero if the keys do not expire. tried is the time of the last renewal, and failure its
	// error.
	renewAt, tried time.Time
	failure        error
}

// LoadTable implements catalog.Catalog.
func (r *Reader) LoadTable(ctx context.Context, ident catalog.Ident) (*catalog.Table, error) {
	t, err := r.Following.LoadTable(ctx, ident)
	if err == nil {
		r.keysOf(t)
	}
	return t, err
}

func (r *Reader) keysOf(t *catalog.Table) *tableKeys {
	r.mu.Lock()
	defer r.mu.Unlock()
	folder := strings.TrimSuffix(t.Metadata.Location(), "/") + "/"
	if r.tables[folder] == nil {
		r.tables[folder] = &tableKeys{table: t}
	}
	return r.tables[folder]
}

// Files returns the bucket of a table, for reading. It also reads the files of the other tables in
// that bucket that the Reader loads.
func (r *Reader) Files(t *catalog.Table) (tablefs.FS, error) {
	keys := r.keysOf(t)
	opened, err := r.opened(keys)
	if err != nil {
		return tablefs.FS{}, err
	}
	fs := opened.FS
	fs.Store = readerStore{Store: fs.Store, reader: r, root: fs.Root, first: keys}
	return fs, nil
}

func (r *Reader) opened(k *tableKeys) (*openedStore, error) {
	if k.current.Load() == nil {
		first, err := r.openWith(k.table, k.table.Config)
		if err != nil {
			return nil, err
		}
		k.current.CompareAndSwap(nil, first)
	}
	return k.current.Load(), nil
}

func (r *Reader) openWith(t *catalog.Table, config map[string]string) (_ *openedStore, err error) {
	next, with := &openedStore{tried: r.cfg.Now()}, *t
	with.Config, with.Sign = config, r.signerOf(config)
	for name, value := range config {
		ms, err := strconv.ParseInt(value, 10, 64)
		if err == nil && (name == "s3.session-token-expires-at-ms" || strings.HasPrefix(name, "adls.sas-token-expires-at-ms.")) {
			// Half of the life is left for requests under way, and for an outage of the catalog.
			next.renewAt = next.tried.Add(time.UnixMilli(ms).Sub(next.tried) / 2)
		}
	}
	next.FS, err = r.open(&with)
	return next, err
}

// renewed returns the store after old. That has the old keys if there are no new ones.
func (r *Reader) renewed(ctx context.Context, k *tableKeys, old *openedStore) *openedStore {
	next, _, _ := k.renewing.Do("", func() (any, error) {
		if current := k.current.Load(); current != old || r.cfg.Now().Sub(old.tried) < renewPause {
			return current, nil
		}
		next, err := r.fetchKeys(ctx, k.table)
		if err != nil {
			next = &openedStore{FS: old.FS, renewAt: old.renewAt, tried: r.cfg.Now(), failure: err}
		}
		k.current.Store(next)
		return next, nil
	})
	return next.(*openedStore)
}

// fetchKeys uses the endpoint for credentials. A load would also wait for the topic's new records.
func (r *Reader) fetchKeys(ctx context.Context, t *catalog.Table) (*openedStore, error) {
	var answer loadedJSON
	if err := r.read(ctx, tablePath(t.Ident)+"/credentials", &answer); err != nil {
		return nil, err
	}
	keys := answer.credentialsFor(t.Metadata.Location())
	if keys == nil {
		return nil, errors.New("another table has its name now; run the command again")
	}
	return r.openWith(t, merged(t.Config, keys))
}

// readerStore reads each object with the keys of its table. All else uses the first keys.
type readerStore struct {
	objstore.Store
	reader *Reader
	root   string
	first  *tableKeys
}

func (s readerStore) keysFor(key string) *tableKeys {
	s.reader.mu.Lock()
	defer s.reader.mu.Unlock()
	for folder, keys := range s.reader.tables {
		if strings.HasPrefix(s.root+"/"+key, folder) {
			return keys
		}
	}
	return s.first
}

// use calls fn with the store for a key.
func (s readerStore) use(ctx context.Context, key string, fn func(objstore.Store) error) error {
	r, keys := s.reader, s.keysFor(key)
	store, err := r.opened(keys)
	if err != nil {
		return err
	}
	expires := !store.renewAt.IsZero()
	if expires && r.cfg.Now().After(store.renewAt) {
		store = r.renewed(ctx, keys, store)
	}
	if err = fn(store.Store); !expires || !errors.Is(err, objstore.ErrDenied) {
		return err
	}
	// The keys may have expired all the same, if this machine's clock is behind.
	next := r.renewed(ctx, keys, store)
	if next.failure != nil {
		return fmt.Errorf("%v, and the keys for table %s were not renewed: %w", err, keys.table.Ident, next.failure)
	}
	if next == store {
		return err
	}
	return fn(next.Store)
}

// Get implements objstore.Store.
func (s readerStore) Get(ctx context.Context, key string, offset, length int64) (body []byte, err error) {
	err = s.use(ctx, key, func(store objstore.Store) error {
		body, err = store.Get(ctx, key, offset, length)
		return err
	})
	return body, err
}

// Head implements objstore.Store.
func (s readerStore) Head(ctx context.Context, key string) (info objstore.Info, err error) {
	err = s.use(ctx, key, func(store objstore.Store) error {
		info, err = store.Head(ctx, key)
		return err
	})
	return info, err
}
