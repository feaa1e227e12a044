package external

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"tidewater/catalog"
	"tidewater/internal/objstore"
)

// The catalog chooses where a table is, and may vend credentials for that folder alone. They come
// with each load. So each table has a store of its own, and a load renews it:
//
//	key "lake/t/orders/data/1.parquet" ─► the table whose folder has it ─► its store, renewed if due

// ErrLocation reports a table or file in a place that the broker must not use.
var ErrLocation = errors.New("forbidden location")

const (
	// renewEvery is how long credentials are used if the catalog does not say when they expire.
	renewEvery = 10 * time.Minute
	// renewPause is the least age of credentials that are renewed because a request has failed.
	renewPause = time.Second
)

// tableStore is the store of one table. It never changes.
type tableStore struct {
	ident          catalog.Ident
	folder, bucket string
	store          *objstore.S3
	vended         bool // the credentials are a session that the catalog has limited
	opened, renew  time.Time
}

// admit opens the store of a table that was loaded, unless the session has one that is still good.
func (s *Session) admit(ctx context.Context, t *catalog.Table) error {
	folder, err := s.checkFolder(t)
	name, now := t.Ident.String(), time.Now()
	s.mu.Lock()
	old := s.tables[name]
	if old != nil && old.folder != folder {
		delete(s.tables, name)
	}
	s.mu.Unlock()
	if err != nil || old != nil && old.folder == folder && now.Before(old.renew) {
		return err
	}
	next := &tableStore{ident: t.Ident, folder: folder, vended: t.Config["s3.session-token"] != "", opened: now, renew: now.Add(renewEvery)}
	next.bucket, _, _ = strings.Cut(folder, "/")
	if ms, err := strconv.ParseInt(t.Config["s3.session-token-expires-at-ms"], 10, 64); err == nil {
		// Half of the lifetime is left for requests under way, and for an outage of the catalog.
		next.renew = now.Add(max(time.UnixMilli(ms).Sub(now)/2, renewPause))
	}
	if next.store, err = s.conn.entry.openStore(s.conn.stores, next.bucket, t.Config); err != nil {
		return fmt.Errorf("open the store of table %s in catalog %s: %w", t.Ident, s.cfg.Catalog, err)
	}
	if old == nil || old.folder != folder {
		if err := s.claim(ctx, t, next); err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tables[name] = next
	return nil
}

// Place returns the properties with which a reader finds the files of a table that the session has
// loaded. They have no secret.
func (s *Session) Place(t *catalog.Table) map[string]string {
	cfg := s.conn.entry.place(t.Config)
	return map[string]string{"s3.endpoint": cfg.Endpoint, "s3.region": cfg.Region, "s3.path-style-access": strconv.FormatBool(!cfg.VirtualHost)}
}

func (e *Entry) place(told map[string]string) objstore.Config {
	return objstore.Config{Endpoint: strings.TrimSuffix(cmp.Or(e.S3Endpoint, told["s3.endpoint"]), "/"),
		Region: cmp.Or(told["s3.region"], told["client.region"], e.Region), VirtualHost: e.S3Endpoint == "" && told["s3.path-style-access"] == "false"}
}

// openStore uses the credentials that the catalog has vended. Without those it uses the keys of the
// entry's file, and then those of the process.
func (e *Entry) openStore(pool *objstore.Pool, bucket string, told map[string]string) (*objstore.S3, error) {
	cfg := e.place(told)
	cfg.Bucket = bucket
	cfg.AccessKey, cfg.SecretKey, cfg.SessionToken = told["s3.access-key-id"], told["s3.secret-access-key"], told["s3.session-token"]
	if sse := told["s3.sse.type"]; sse == "s3" {
		cfg.SSE = sse
	} else if sse == "kms" {
		cfg.SSE, cfg.KMSKey = sse, told["s3.sse.key"]
	}
	if cfg.AccessKey == "" {
		k, err := e.keys()
		if err != nil {
			return nil, err
		}
		cfg.AccessKey, cfg.SecretKey = k.AccessKey, k.SecretKey
	}
	return pool.OpenS3(cfg)
}

// files implements objstore.Store for the folders of a session's tables.
type files struct{ s *Session }

func (f files) storeOf(key string) (*tableStore, error) {
	f.s.mu.Lock()
	defer f.s.mu.Unlock()
	for _, t := range f.s.tables {
		if t.covers(key) {
			return t, nil
		}
	}
	return nil, fmt.Errorf("%w: s3://%.300s is outside the folders of the topic's tables in catalog %s", ErrLocation, key, f.s.cfg.Catalog)
}

// renewed loads a table again, and returns the new store for a key.
func (f files) renewed(ctx context.Context, old *tableStore, key string) (*tableStore, error) {
	due := *old
	due.renew = time.Time{}
	f.s.mu.Lock()
	first := f.s.tables[old.ident.String()] == old
	if first {
		f.s.tables[old.ident.String()] = &due
	}
	f.s.mu.Unlock()
	if first { // else another request has renewed it
		if _, err := f.s.LoadTable(ctx, old.ident); err != nil {
			return nil, err
		}
	}
	return f.storeOf(key)
}

// use calls fn with the store of a key, and with the key inside its bucket. It calls fn again with
// new credentials if the store has refused the old ones.
func (f files) use(ctx context.Context, key string, fn func(_ objstore.Store, key string) error) error {
	t, err := f.storeOf(key)
	if err != nil {
		return err
	}
	if time.Now().After(t.renew) {
		// If the catalog is away, the old credentials may still work.
		if next, err := f.renewed(ctx, t, key); err == nil {
			t = next
		}
	}
	inBucket := strings.TrimPrefix(key, t.bucket+"/")
	err = fn(t.store, inBucket)
	if !errors.Is(err, objstore.ErrDenied) || time.Since(t.opened) < renewPause {
		return err
	}
	next, errRenew := f.renewed(ctx, t, key)
	if errRenew != nil {
		return fmt.Errorf("%w (new credentials: %v)", err, errRenew)
	}
	return fn(next.store, inBucket)
}

// PutIfAbsent implements objstore.Store.
func (f files) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	return f.use(ctx, key, func(s objstore.Store, key string) error { return s.PutIfAbsent(ctx, key, body) })
}

// PutStreamIfAbsent implements objstore.Store.
func (f files) PutStreamIfAbsent(ctx context.Context, key string, body objstore.Stream) error {
	return f.use(ctx, key, func(s objstore.Store, key string) error { return s.PutStreamIfAbsent(ctx, key, body) })
}

// Get implements objstore.Store.
func (f files) Get(ctx context.Context, key string, offset, length int64) (body []byte, err error) {
	err = f.use(ctx, key, func(s objstore.Store, key string) error {
		body, err = s.Get(ctx, key, offset, length)
		return err
	})
	return body, err
}

// Head implements objstore.Store.
func (f files) Head(ctx context.Context, key string) (info objstore.Info, err error) {
	err = f.use(ctx, key, func(s objstore.Store, key string) error {
		info, err = s.Head(ctx, key)
		return err
	})
	info.Key = key
	return info, err
}

// errUpkeep is the answer to the requests that only the search for orphans makes.
var errUpkeep = fmt.Errorf("%w: the broker only adds files to a table in an external catalog", errors.ErrUnsupported)

// Put always fails.
func (files) Put(context.Context, string, []byte) error { return errUpkeep }

// List always fails.
func (files) List(context.Context, string, string, int) (objstore.Page, error) {
	return objstore.Page{}, errUpkeep
}

// Now always fails.
func (files) Now(context.Context) (time.Time, error) { return time.Time{}, errUpkeep }

// Delete always fails, as in an immutable bucket.
func (files) Delete(context.Context, ...string) error {
	return fmt.Errorf("%w: %w", objstore.ErrDeleteRefused, errUpkeep)
}
