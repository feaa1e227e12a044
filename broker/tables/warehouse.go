package tables

import (
	"fmt"
	"net/http"
	"strings"

	"tidewater/catalog/server"
	"tidewater/catalog/tablefs"
	"tidewater/internal/limit/parallel"
	"tidewater/internal/objstore"
)

// Warehouse is the bucket that has the tables, until a bucket move takes them to another one.
// Tables have the bucket's URI in their files, so Store does not follow the move: it fails from
// then on.
type Warehouse struct {
	// Bucket says where Store is.
	Bucket objstore.Config
	Store  objstore.Store
	// Engines is what the catalog tells query engines about the bucket.
	Engines EngineAccess
	// Moved is true if the tables were in another bucket before. Left reports that they have left this
	// one.
	Moved bool
	Left  func() bool
}

// requests makes the independent requests of one operation at the same time.
var requests = parallel.AtMost(tablefs.RequestsMax)

// openedWarehouse is a Warehouse with its catalog.
type openedWarehouse struct {
	Warehouse
	catalog *server.Server
	files   tablefs.FS
	vending credentialVending
}

func (t *Tables) openWarehouse() (*openedWarehouse, error) {
	p := &openedWarehouse{Warehouse: t.cfg.Warehouse()}
	p.files = tablefs.FS{Store: p.Store, Root: p.Bucket.Root(), Warehouse: strings.Trim(t.cfg.Layout.Warehouse(), "/"), Concurrent: requests}
	var err error
	if p.catalog, err = t.openCatalog(p); err != nil {
		return nil, fmt.Errorf("open catalog: %w", err)
	}
	return p, nil
}

// warehouse returns where the tables are now.
func (t *Tables) warehouse() *openedWarehouse {
	old := t.opened.Load()
	if !old.Left() {
		return old
	}
	next, err := t.openWarehouse()
	if err != nil {
		t.cfg.Log.Error("cannot use the tables in the new bucket", "error", err)
		return old
	}
	t.opened.CompareAndSwap(old, next)
	return t.opened.Load()
}

// ServeHTTP serves the catalog. Requests wait while a move pauses the bucket. A read that the
// switch interrupts is repeated in the new bucket.
func (t *Tables) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if t.cfg.AwaitMove(r.Context()) && (r.Method == http.MethodGet || r.Method == http.MethodHead) {
		p := t.warehouse()
		first := &retryingWriter{ResponseWriter: w, left: p.Left}
		if p.catalog.ServeHTTP(first, r); !first.dropped {
			return
		}
		w.Header().Del("Retry-After")
		w.Header().Del("Content-Length")
	}
	t.warehouse().catalog.ServeHTTP(w, r)
}

// retryingWriter drops an error response if the tables have left the bucket.
type retryingWriter struct {
	http.ResponseWriter
	left    func() bool
	dropped bool
}

// WriteHeader implements http.ResponseWriter.
func (f *retryingWriter) WriteHeader(status int) {
	if f.dropped = status >= http.StatusInternalServerError && f.left(); !f.dropped {
		f.ResponseWriter.WriteHeader(status)
	}
}

// Write implements http.ResponseWriter.
func (f *retryingWriter) Write(b []byte) (int, error) {
	if f.dropped {
		return len(b), nil
	}
	return f.ResponseWriter.Write(b)
}

// Unwrap is for http.ResponseController.
func (f *retryingWriter) Unwrap() http.ResponseWriter { return f.ResponseWriter }
