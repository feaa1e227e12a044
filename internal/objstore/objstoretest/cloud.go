package objstoretest

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"tidewater/internal/objstore"
)

// OpenCloud returns a store that sends its requests to h over HTTPS, and tries each one once.
func OpenCloud(t *testing.T, cfg objstore.Config, connect objstore.Driver, h http.HandlerFunc) objstore.Store {
	server := httptest.NewTLSServer(h)
	t.Cleanup(server.Close)
	cfg.Endpoint, cfg.Attempts = server.URL, 1
	s, err := objstore.OpenCloud(cfg, func(cfg objstore.Config, _ *http.Client) (objstore.Client, error) {
		return connect(cfg, server.Client())
	})
	must(t, err)
	return s
}

// RejectsProxies tests that the answers of a proxy or a login page count as an outage. They must
// never read as "nothing is there" or "it is written".
func RejectsProxies(t *testing.T, cfg objstore.Config, connect objstore.Driver) {
	for _, status := range []int{http.StatusOK, http.StatusCreated, http.StatusNotFound, http.StatusBadGateway} {
		for _, body := range []string{"", "{}", "<html>Not Found</html>"} {
			s := OpenCloud(t, cfg, connect, func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.Copy(io.Discard, r.Body)
				w.WriteHeader(status)
				_, _ = io.WriteString(w, body)
			})
			_, get := s.Get(t.Context(), "k", 0, -1)
			_, head := s.Head(t.Context(), "k")
			_, list := s.List(t.Context(), "", "", 1)
			for call, err := range map[string]error{"get": get, "head": head, "list": list, "put": s.PutIfAbsent(t.Context(), "k", []byte("x"))} {
				if !errors.Is(err, objstore.ErrUnavailable) {
					t.Errorf("%s that is answered with %d %q returns %v", call, status, body, err)
				}
			}
		}
	}
}
