package external

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"tidewater/catalog"
	"tidewater/catalog/glue"
	"tidewater/catalog/rest"
	"tidewater/internal/objstore"
	"tidewater/internal/phrase"
)

const (
	// requestsMax bounds the requests of a broker that wait for one catalog.
	requestsMax = 16
	// startingMax bounds the tables that wait for the first request of their start.
	startingMax = 4
	// A catalog that is unavailable gets no request for the time that it names, within these bounds.
	// So a thousand tables do not each wait for their own timeout.
	pauseMin, pauseMax = time.Second, 10 * time.Minute
	// probeTimeout is how long a catalog that works may take to look up a namespace.
	probeTimeout = 5 * time.Second
)

// Catalogs are the external catalogs of a broker.
type Catalogs struct {
	entries Entries
	rest    map[string]*connection
	glue    map[string]*glue.Client
}

// Open returns the catalogs of valid entries. It contacts none of them.
func Open(entries Entries) (*Catalogs, error) {
	c := &Catalogs{entries: entries, rest: map[string]*connection{}, glue: map[string]*glue.Client{}}
	for i := range entries {
		e := &entries[i]
		transport, err := e.transport()
		if err != nil {
			return nil, fmt.Errorf("open catalog %s: %w", e.Name, err)
		}
		client := &http.Client{Transport: transport}
		if e.kind() == Glue {
			c.glue[e.Name] = glue.New(glue.Config{Endpoint: e.URI, Region: e.Region, CatalogID: e.Warehouse, Keys: e.awsKeys(), HTTP: client})
			continue
		}
		if e.SigV4 != "" {
			client.Transport = signingTransport{transport, e.awsKeys(), e}
		}
		c.rest[e.Name] = &connection{entry: e, http: client, requests: semaphore.NewWeighted(requestsMax), stores: objstore.NewPool(),
			starting: semaphore.NewWeighted(startingMax), listings: map[string]*listing{}}
	}
	return c, nil
}

// Has reports whether there is a catalog of a kind.
func (c *Catalogs) Has(kind Kind) bool {
	return kind == Glue && len(c.glue) > 0 || kind == REST && len(c.rest) > 0
}

// Glue returns the client of the named catalog, if that allows the namespace.
func (c *Catalogs) Glue(name string, namespace catalog.Namespace) (*glue.Client, error) {
	if err := c.entries.Allow(Glue, name, namespace.String()); err != nil {
		return nil, err
	}
	return c.glue[name], nil
}

// connection is what the sessions of one REST catalog share.
type connection struct {
	entry    *Entry
	http     *http.Client
	requests *semaphore.Weighted
	starting *semaphore.Weighted
	stores   *objstore.Pool // of all its tables

	mu     sync.Mutex   // guards what follows
	client *rest.Client // nil before the first request, and after a denied one
	// Until pausedUntil all requests fail with the error away.
	pausedUntil time.Time
	away        error
	listings    map[string]*listing // by namespace
}

// listing is the last list of a namespace's tables.
type listing struct {
	turn  *semaphore.Weighted // guards what follows
	began time.Time
	names []catalog.Ident
	err   error
}

func (c *connection) listingOf(n catalog.Namespace) *listing {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.listings[n.String()] == nil {
		c.listings[n.String()] = &listing{turn: semaphore.NewWeighted(1)}
	}
	return c.listings[n.String()]
}

// do calls fn with a client, unless the catalog is known to be away. The request is about a table,
// or about its namespace if the name is empty. Errors name the catalog.
func (c *connection) do(ctx context.Context, on catalog.Ident, fn func(*rest.Client) error) (err error) {
	if err := c.requests.Acquire(ctx, 1); err != nil {
		return err
	}
	defer c.requests.Release(1)
	c.mu.Lock()
	client, paused, away := c.client, time.Now().Before(c.pausedUntil), c.away
	c.mu.Unlock()
	if paused {
		return away
	}
	if client == nil {
		client, err = c.open(ctx)
	}
	if err == nil {
		err = fn(client)
	}
	if err != nil {
		err = fmt.Errorf("catalog %s: %w", c.entry.Name, err)
	}
	outage := isOutage(ctx, client, on.Namespace, err)
	c.mu.Lock()
	defer c.mu.Unlock()
	switch c.client = client; {
	case errors.Is(err, catalog.ErrDenied): // the operator may have replaced the keys
		c.client = nil
	case outage:
		c.failed(on, err)
	}
	return err
}

// isOutage reports whether the error of a request concerns the whole catalog. client is nil if the
// catalog could not be opened.
func isOutage(ctx context.Context, client *rest.Client, n catalog.Namespace, err error) bool {
	if ctx.Err() != nil || errors.Is(err, catalog.ErrUnknown) || !errors.Is(err, rest.ErrAway) {
		return false
	}
	if client == nil || rest.RetryAfter(err) > pauseMin {
		return true
	}
	// A catalog also fails like this for a large or broken table, and one user can have many. So a
	// request that concerns no table decides.
	probe, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	err = client.CheckNamespace(probe, n)
	return ctx.Err() == nil && (probe.Err() != nil || errors.Is(err, rest.ErrAway))
}

// failed begins a pause after a request has failed as in an outage. It needs mu.
func (c *connection) failed(on catalog.Ident, err error) {
	text := err.Error()
	if on.Name != "" {
		// The readers of other topics get the text, and may have no right to learn of this one.
		text = strings.NewReplacer(on.String(), "TABLE", "/tables/"+on.Name, "/tables/TABLE").Replace(text)
	}
	// The error was of another table's request, so only its text is passed on.
	c.away = fmt.Errorf("%w: its last answer was: %s", catalog.ErrUnavailable, phrase.Message(text))
	c.pausedUntil = time.Now().Add(min(max(rest.RetryAfter(err), pauseMin), pauseMax))
}

func (c *connection) open(ctx context.Context) (*rest.Client, error) {
	e := c.entry
	k, err := e.keys()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", catalog.ErrDenied, err)
	}
	cfg := rest.Config{URI: e.URI, Warehouse: e.Warehouse, Token: k.Token, Scope: e.Scope, TokenURI: e.TokenURI, HTTP: c.http,
		Header: map[string]string{"X-Iceberg-Access-Delegation": "vended-credentials"}}
	if k.ClientSecret != "" {
		cfg.Credential = k.ClientID + ":" + k.ClientSecret
	}
	return rest.Open(ctx, cfg)
}
