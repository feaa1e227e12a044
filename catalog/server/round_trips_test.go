package server_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/catalog/server"
	"tidewater/iceberg/icebergtest"
)

// read returns the answer to a GET, which must succeed.
func (r *routineTable) read(s *server.Server, path string) string {
	r.Helper()
	w := httptest.NewRecorder()
	if s.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/v1/"+path, nil)); w.Code != http.StatusOK {
		r.Fatalf("%s: %d %s", path, w.Code, w.Body)
	}
	return w.Body.String()
}

func (r *routineTable) create(s *server.Server, name string) {
	r.Helper()
	schema := ice.NewSchema(0, ice.NestedField{ID: 1, Name: "a", Type: ice.PrimitiveTypes.Int64})
	if _, err := s.CreateTable(r.Context(), catalog.CreateRequest{Ident: catalog.Ident{Namespace: r.ident.Namespace, Name: name}, Schema: schema}); err != nil {
		r.Fatal(err)
	}
}

func (r *routineTable) set(s *server.Server, key, value string) {
	r.Helper()
	r.now = r.now.Add(time.Second)
	if _, _, err := s.CommitTable(r.Context(), r.ident, nil, []table.Update{table.NewSetPropertiesUpdate(ice.Properties{key: value})}); err != nil {
		r.Fatal(err)
	}
}

// A load reads nothing if its own commit has the records. In all other cases it asks the store, and
// so finds what other servers have done.
func TestLoadDoesNotReadItsOwnCommit(t *testing.T) {
	r, other := newRoutineTable(t, nil)
	var trips icebergtest.RoundTrips
	r.store.Before = trips.Request
	var freshen func(server.Load) string
	s := open(t, r.store, func(c *server.Config) {
		c.Now = func() time.Time { return r.now }
		c.Freshen = func(_ context.Context, on server.Load) (offsets string, _ error) {
			before := trips.N // only the load's own requests count
			offsets = freshen(on)
			trips.N = before
			return offsets, nil
		}
	})
	load := func(want string, wantTrips int) {
		t.Helper()
		var body string
		if n := trips.Of(func() { body = r.read(s, "namespaces/n/tables/t") }); n > wantTrips || !strings.Contains(body, want) {
			t.Errorf("want %q after %d round trips; got %d and %s", want, wantTrips, n, body)
		}
	}
	r.set(s, catalog.PropertyOffsets, "first")
	freshen = func(server.Load) string { r.set(s, catalog.PropertyOffsets, "second"); return "second" }
	load("second", 0)

	freshen = func(server.Load) string { return "second" }
	load("second", 2)
	r.set(other, "by", "engine")
	load("engine", 5)

	freshen = func(server.Load) string {
		r.set(s, "by", "this server")
		r.set(other, catalog.PropertyOffsets, "third")
		return "third"
	}
	load("third", 5)

	// The cache has a table that has lost the name. The new one must be brought up to date.
	if err := other.DropTable(t.Context(), r.ident, false); err != nil {
		t.Fatal(err)
	}
	r.create(other, "t")
	freshen = func(on server.Load) string {
		if on.Metadata.Properties()["by"] == "" {
			r.set(other, catalog.PropertyOffsets, "fourth")
		}
		return ""
	}
	load("fourth", 13)
}

// Lists and a takeover ask for many tables at a time, and a list of namespaces asks for none.
func TestCatalogOf500TablesTakesFewRoundTrips(t *testing.T) {
	r, _ := newRoutineTable(t, nil)
	var trips icebergtest.RoundTrips
	counted := func(incarnation uint64) *server.Server {
		return open(t, r.store, func(c *server.Config) { c.Concurrent, c.Incarnation = trips.Concurrent, c.Incarnation+incarnation })
	}
	s := counted(0)
	for i := range 499 {
		r.ident.Name = fmt.Sprint("t", i)
		r.create(s, r.ident.Name)
		r.addAll(s, 1, 4) // the pointers fill three pages
	}
	later := []string{"n0", "n_", "o"}
	for _, name := range later {
		if err := s.EnsureNamespace(t.Context(), catalog.Namespace{name}, nil); err != nil {
			t.Fatal(err)
		}
	}
	r.store.Before = trips.Request
	atMost := func(limit int, name string, right func() bool) {
		ok := false
		n := trips.Of(func() { ok = right() })
		if t.Logf("%s: %d round trips", name, n); n > limit || !ok {
			t.Errorf("want at most %d; the result is right: %v", limit, ok)
		}
	}
	atMost(4, "namespaces", func() bool {
		body := r.read(s, "namespaces")
		return !slices.ContainsFunc(later, func(name string) bool { return !strings.Contains(body, `"`+name+`"`) })
	})
	atMost(6, "nested namespaces", func() bool { return strings.Contains(r.read(s, "namespaces?parent=n"), "[]") })
	atMost(26, "known tables", func() bool { return strings.Count(r.read(s, "namespaces/n/tables"), `"name"`) == 500 })
	atMost(40, "unknown tables", func() bool { return strings.Count(r.read(counted(0), "namespaces/n/tables"), `"name"`) == 500 })
	atMost(83, "takeover", func() bool { return counted(1).TakeOver(t.Context()) == nil })
}
