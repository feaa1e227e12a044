package rest_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"tidewater/catalog"
	"tidewater/catalog/catalogtest"
	"tidewater/catalog/rest"
	"tidewater/catalog/server"
	"tidewater/catalog/tablefs"
	"tidewater/catalog/vend"
	"tidewater/internal/objstore"
)

// vendingLake is our catalog with sessions of an hour, and a store that enforces their folder and
// their end. Its clock moves only by the test.
type vendingLake struct {
	store    objstore.Store
	catalog  *server.Server
	url      string
	minutes  atomic.Int64
	sessions atomic.Int64
	stsDown  atomic.Bool
}

func (l *vendingLake) now() time.Time { return time.Unix(1_800_000_000+60*l.minutes.Load(), 0) }

func newVendingLake(t *testing.T) *vendingLake {
	l := &vendingLake{store: objstore.NewMem(time.Now)}
	sts := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if l.stsDown.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		l.sessions.Add(1)
		fmt.Fprintf(w, `<AssumeRoleResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><AssumeRoleResult><Credentials>`+
			`<SessionToken>%s</SessionToken><Expiration>%s</Expiration></Credentials></AssumeRoleResult></AssumeRoleResponse>`,
			r.FormValue("Policy"), l.now().Add(time.Hour).Format(time.RFC3339))
	}))
	t.Cleanup(sts.Close)
	sessions, err := vend.NewSessions(vend.SessionsConfig{Bucket: objstore.Config{Endpoint: sts.URL, Bucket: "lake", AccessKey: "key", SecretKey: "secret"},
		TrustWriters: true, Now: l.now})
	if err == nil {
		l.catalog, err = server.New(server.Config{Store: l.store, Root: "s3://lake", Sessions: sessions})
	}
	if err == nil {
		err = l.catalog.EnsureNamespace(t.Context(), catalog.Namespace{"n"}, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	served := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { l.catalog.ServeHTTP(noRetryAfter{w}, r) }))
	t.Cleanup(served.Close)
	l.url = served.URL
	return l
}

// noRetryAfter keeps the client from waiting seconds between its attempts.
type noRetryAfter struct{ http.ResponseWriter }

func (w noRetryAfter) WriteHeader(status int) {
	w.Header().Del("Retry-After")
	w.ResponseWriter.WriteHeader(status)
}

func (l *vendingLake) open(t *catalog.Table) (tablefs.FS, error) {
	return tablefs.FS{Root: "s3://lake", Store: &objstore.Fault{Store: l.store, Rule: func(c objstore.Call) objstore.Effect {
		folder, _, _ := strings.Cut(c.Key, "/metadata/")
		if !strings.Contains(t.Config["s3.session-token"], folder+"/*") || t.Config["s3.session-token-expires-at-ms"] <= fmt.Sprint(l.now().UnixMilli()) {
			return objstore.Effect{Err: objstore.ErrDenied}
		}
		return objstore.Effect{}
	}}}, nil
}

// A command reads two tables, as verify does with dead letters, for longer than their keys last.
// That also works if its clock is hours behind.
func TestReaderUsesAndRenewsTheKeysOfEachTable(t *testing.T) {
	for _, behind := range []time.Duration{0, 5 * time.Hour} {
		l := newVendingLake(t)
		client, err := rest.Open(t.Context(), rest.Config{URI: l.url, Header: map[string]string{"X-Iceberg-Access-Delegation": "vended-credentials"},
			Now: func() time.Time { return l.now().Add(-behind) }})
		if err != nil {
			t.Fatal(err)
		}
		reader := rest.NewReader(client, l.open)
		var tables []*catalog.Table
		for _, name := range []string{"t", "t__dlq"} {
			loaded, err := reader.LoadTable(t.Context(), catalogtest.Create(t, l.catalog, catalog.Ident{Namespace: catalog.Namespace{"n"}, Name: name}).Ident)
			if err != nil {
				t.Fatal(err)
			}
			tables = append(tables, loaded)
		}
		files, err := reader.Files(tables[0])
		if err != nil {
			t.Fatal(err)
		}
		read := func(table *catalog.Table) error {
			_, err := files.Read(t.Context(), table.MetadataLocation)
			return err
		}
		for ; l.minutes.Load() < 180; l.minutes.Add(1) {
			for _, table := range tables {
				if err := read(table); err != nil {
					t.Fatalf("%s after %d minutes: %v", table.Ident, l.minutes.Load(), err)
				}
			}
		}
		if n := l.sessions.Load(); n > 12 {
			t.Errorf("%d sessions for two tables in three hours", n)
		}
		l.stsDown.Store(true)
		l.minutes.Add(60)
		if err := read(tables[0]); err == nil || !strings.Contains(err.Error(), "were not renewed") {
			t.Errorf("without STS: %v", err)
		}
		l.stsDown.Store(false)
		l.minutes.Add(1)
		if err := read(tables[0]); err != nil {
			t.Errorf("when STS is back: %v", err)
		}
	}
}
