package tables

import (
	"net/http"
	"strings"

	"tidewater/internal/objstore"
)

// readOnlyAnswer is an error of the REST catalog's specification.
const readOnlyAnswer = `{"error":{"code":403,"type":"ForbiddenException",` +
	`"message":"this is the catalog of a read replica: change tables through the catalog of the source cluster"}}`

// ReadOnlyCatalog returns the catalog of a read replica. It shows the source's tables as the bucket
// has them, and writes nothing. Of cfg it uses Log, Place, AwaitMove, Layout, Security, View
// and Settings; Layout and View are the source's.
func ReadOnlyCatalog(cfg Config) (http.Handler, error) {
	writable := cfg.Place
	cfg.Place = func() Place {
		p := writable()
		p.Store = objstore.NewReadOnly(p.Store, 0)
		return p
	}
	t := &Tables{cfg: cfg, readOnly: true}
	p, err := t.openPlace()
	if err != nil {
		return nil, err
	}
	t.placed.Store(p)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Engines log in, and report their scans, with POST.
		harmless := r.Method == http.MethodPost && (strings.HasSuffix(r.URL.Path, "/oauth/tokens") || isScanReport(r.URL.Path))
		if r.Method == http.MethodGet || r.Method == http.MethodHead || harmless {
			t.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusForbidden)
		_, _ = w.Write([]byte(readOnlyAnswer)) // the client may have gone
	}), nil
}

// isScanReport reports whether a path ends with tables/NAME/metrics.
func isScanReport(path string) bool {
	parts := strings.Split(path, "/")
	n := len(parts)
	return n > 3 && parts[n-1] == "metrics" && parts[n-3] == "tables"
}
