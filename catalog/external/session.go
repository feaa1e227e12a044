package external

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"

	"tidewater/catalog"
	"tidewater/catalog/rest"
	"tidewater/catalog/tablefs"
)

// SessionConfig says for which topic a Session works.
type SessionConfig struct {
	// Catalog is the name of an entry, and Namespace that of the topic's tables.
	Catalog   string
	Namespace catalog.Namespace
	// Owns reports whether a table is one of the topic's.
	Owns func(table.Metadata) bool
	// Reserved is the location of the cluster's own objects (objstore.Config.Root).
	Reserved string
	// MayWrite returns an error if the broker must no longer create or change tables. Nil makes a
	// session that only reads.
	MayWrite func() error
}

// Session is the catalog and the store for the tables of one topic. The files of a table can be
// used once the session has loaded it.
type Session struct {
	cfg  SessionConfig
	conn *connection

	mu     sync.Mutex
	tables map[string]*tableStore // by name

	undecided atomic.Pointer[creation]
}

// createPause lets a creation end that the catalog has answered with a timeout. Unity Catalog 0.8
// otherwise makes two tables with one name, and can then load neither.
const createPause = 30 * time.Second

// creation is a request to create a table whose outcome is unknown.
type creation struct {
	name string
	at   time.Time
	err  error
}

var _ catalog.Catalog = (*Session)(nil)

// Session starts a session. It makes no request.
func (c *Catalogs) Session(cfg SessionConfig) (*Session, error) {
	if err := c.entries.Allow(REST, cfg.Catalog, cfg.Namespace.String()); err != nil {
		return nil, err
	}
	return &Session{cfg: cfg, conn: c.rest[cfg.Catalog], tables: map[string]*tableStore{}}, nil
}

// Files returns the files of the topic's tables. A key begins with the name of its bucket.
func (s *Session) Files() tablefs.FS { return tablefs.FS{Store: files{s}, Root: anyBucket} }

// read runs a request about a table, or about its namespace if the name is empty.
func (s *Session) read(ctx context.Context, on catalog.Ident, fn func(*rest.Client) error) error {
	if !slices.Equal(on.Namespace, s.cfg.Namespace) {
		return fmt.Errorf("%w: %s is not the topic's namespace", catalog.ErrInvalid, on.Namespace)
	}
	return s.conn.do(ctx, on, fn)
}

// write is read for a request that changes something.
func (s *Session) write(ctx context.Context, on catalog.Ident, fn func(*rest.Client) error) error {
	if s.cfg.MayWrite == nil {
		return fmt.Errorf("%w: this session only reads", catalog.ErrInvalid)
	}
	if err := s.cfg.MayWrite(); err != nil {
		return err
	}
	return s.read(ctx, on, fn)
}

// LoadTable implements catalog.Catalog. It refuses a table of the topic whose location the broker
// must not use.
func (s *Session) LoadTable(ctx context.Context, ident catalog.Ident) (t *catalog.Table, err error) {
	err = s.read(ctx, ident, func(c *rest.Client) error {
		t, err = c.LoadTable(ctx, ident)
		return err
	})
	if err == nil && s.cfg.Owns(t.Metadata) {
		err = s.admit(ctx, t)
	}
	if err != nil {
		return nil, err
	}
	return t, nil
}

// CreateTable implements catalog.Catalog. After catalog.ErrUnknown it repeats that error for
// createPause, without a request.
func (s *Session) CreateTable(ctx context.Context, r catalog.CreateRequest) (t *catalog.Table, err error) {
	if last := s.undecided.Load(); last != nil && last.name == r.Ident.Name && time.Since(last.at) < createPause {
		return nil, last.err
	}
	err = s.write(ctx, r.Ident, func(c *rest.Client) error {
		t, err = c.CreateTable(ctx, r)
		return err
	})
	if errors.Is(err, catalog.ErrUnknown) {
		s.undecided.Store(&creation{r.Ident.Name, time.Now(), err})
	}
	return t, err
}

// CommitTable implements catalog.Catalog.
func (s *Session) CommitTable(ctx context.Context, ident catalog.Ident, requirements []table.Requirement,
	updates []table.Update,
) (m table.Metadata, location string, err error) {
	err = s.write(ctx, ident, func(c *rest.Client) error {
		m, location, err = c.CommitTable(ctx, ident, requirements, updates)
		return err
	})
	return m, location, err
}

// EnsureNamespace implements catalog.Catalog.
//
// It is the first of about eight requests with which a table starts, also after an outage. Few
// tables may wait for it, so those that have begun finish first. In one queue, a thousand tables
// would advance together, and none would commit before the end.
func (s *Session) EnsureNamespace(ctx context.Context, n catalog.Namespace, properties map[string]string) error {
	if err := s.conn.starting.Acquire(ctx, 1); err != nil {
		return err
	}
	defer s.conn.starting.Release(1)
	return s.write(ctx, catalog.Ident{Namespace: n}, func(c *rest.Client) error { return c.EnsureNamespace(ctx, n, properties) })
}

// ListTables implements catalog.Catalog. The caller must not change the result. Each table lists
// its namespace when it starts, so calls share a listing that has begun after them.
func (s *Session) ListTables(ctx context.Context, n catalog.Namespace) ([]catalog.Ident, error) {
	asked, shared := time.Now(), s.conn.listingOf(n)
	if err := shared.turn.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer shared.turn.Release(1)
	if shared.began.After(asked) {
		return shared.names, shared.err
	}
	var names []catalog.Ident
	began := time.Now()
	err := s.read(ctx, catalog.Ident{Namespace: n}, func(c *rest.Client) (err error) {
		names, err = c.ListTables(ctx, n)
		return err
	})
	if ctx.Err() == nil {
		shared.began, shared.names, shared.err = began, names, err
	}
	return names, err
}

// DropTable always fails.
func (s *Session) DropTable(_ context.Context, ident catalog.Ident, _ bool) error {
	return fmt.Errorf("%w: the broker drops no table in catalog %s; drop %s there", catalog.ErrInvalid, s.cfg.Catalog, ident)
}

// RenameTable always fails.
func (s *Session) RenameTable(_ context.Context, from, _ catalog.Ident, _ uuid.UUID) error {
	return fmt.Errorf("%w: the broker renames no table in catalog %s; rename %s there", catalog.ErrInvalid, s.cfg.Catalog, from)
}
