package tables

import (
	"net/http"
	"strings"
	"sync/atomic"

	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
)

// readOnlyAnswer is an error of the REST catalog's specification.
const readOnlyAnswer = `{"error":{"code":403,"type":"ForbiddenException",` +
	`"message":"this is the catalog of a read replica: change tables through the catalog of the source cluster"}}`

// ReadOnly is the catalog of a read replica. It shows the source's tables as the bucket has them,
// and writes nothing.
type ReadOnly struct {
	t   *Tables
	log func(record.PartitionID) (logio.Offsets, bool)
	// ages is replaced, never changed.
	ages atomic.Pointer[map[record.TopicID]tableAge]
}

// OpenReadOnly opens the catalog of a read replica. Of cfg it uses Log, Warehouse, AwaitMove,
// Layout, Security, Audit, View and Settings; Layout and View are the source's. log returns the
// offsets of a partition on the replica, and false if it has none.
func OpenReadOnly(cfg Config, log func(record.PartitionID) (logio.Offsets, bool)) (*ReadOnly, error) {
	writable := cfg.Warehouse
	cfg.Warehouse = func() Warehouse {
		p := writable()
		p.Store = objstore.NewReadOnly(p.Store, 0)
		return p
	}
	r := &ReadOnly{t: &Tables{cfg: cfg, readOnly: true}, log: log}
	var err error
	if r.t.external, err = openExternalCatalogs(r.t); err != nil {
		return nil, err
	}
	p, err := r.t.openWarehouse()
	if err != nil {
		return nil, err
	}
	r.t.opened.Store(p)
	r.ages.Store(&map[record.TopicID]tableAge{})
	return r, nil
}

// ServeHTTP serves the requests that change nothing, and refuses the others.
func (r *ReadOnly) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	// Engines log in, report their scans, and have their reads signed with POST.
	harmless := req.Method == http.MethodPost && (strings.HasSuffix(req.URL.EscapedPath(), "/oauth/tokens") || onlyReads(req.URL.EscapedPath()))
	if req.Method == http.MethodGet || req.Method == http.MethodHead || harmless {
		r.t.ServeHTTP(w, req)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusForbidden)
	_, _ = w.Write([]byte(readOnlyAnswer)) // the client may have gone
}

// onlyReads reports whether a path ends with namespaces/NAME/tables/NAME/metrics, or with sign in
// place of metrics.
func onlyReads(path string) bool {
	parts := strings.Split(path, "/")
	n := len(parts)
	return n > 5 && (parts[n-1] == "metrics" || parts[n-1] == "sign") && parts[n-3] == "tables" && parts[n-5] == "namespaces"
}
