package server_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/catalog/catalogtest"
	"tidewater/catalog/server"
	"tidewater/internal/objstore"
)

// guard is an Access that knows one secret, and lets its client do what allowed says; nil allows
// everything.
type guard struct {
	secret  string
	suffix  string // of the client's name
	allowed func(server.Right, server.Target) bool
}

func (g guard) Login(r *http.Request) (server.Client, error) {
	if r.Header.Get("Authorization") != "Bearer "+g.secret {
		return nil, server.ErrNoLogin
	}
	return g, nil
}

func (g guard) User() (string, bool) { return "guarded" + g.suffix, false }

func (g guard) May(right server.Right, on server.Target) error {
	if g.allowed == nil || g.allowed(right, on) {
		return nil
	}
	return fmt.Errorf("%w: right %d is missing", catalog.ErrDenied, right)
}

func (g guard) Token(r *http.Request) (server.Token, error) {
	if r.PostForm.Get("client_secret") != g.secret {
		return server.Token{}, &server.TokenError{Status: http.StatusUnauthorized, Kind: "invalid_client", Text: "wrong secret"}
	}
	return server.Token{Token: g.secret, Life: time.Hour}, nil
}

// A client needs a login for everything but the token endpoint, and for each request the rights
// that it is about. Without them it learns the same about tables that exist and those that do not.
func TestRequestsNeedRights(t *testing.T) {
	var has []server.Right
	g := guard{secret: "x"}
	g.allowed = func(right server.Right, _ server.Target) bool { return slices.Contains(has, right) }
	s := open(t, mem(), func(c *server.Config) { c.Access = g })
	if err := s.EnsureNamespace(t.Context(), ident.Namespace, nil); err != nil {
		t.Fatal(err)
	}
	made := catalogtest.Create(t, s, ident)
	commit := `{"identifier":{"namespace":["n"],"name":"%s"},"requirements":[],"updates":[{"action":"set-properties","updates":{"x":"y"}}]}`
	create := `{"identifier":{"namespace":["n"],"name":"new"},"requirements":[{"type":"assert-create"}],"updates":[]}`
	columns := `"schema":{"type":"struct","fields":[{"id":1,"name":"a","type":"int","required":false}]}`
	rename := `{"source":{"namespace":["n"],"name":"t"},"destination":{"namespace":["n"],"name":"u"}}`
	const describe, read, write, alter = server.Describe, server.Read, server.Write, server.Alter
	const creates, drop, anyFile = server.Create, server.Drop, server.AnyFile
	every := []server.Right{describe, read, write, alter, creates, drop, anyFile}
	for _, tt := range []struct {
		request, body string
		needs         []server.Right
	}{
		{"POST /v1/namespaces", `{"namespace":["m"]}`, []server.Right{creates}},
		{"POST /v1/namespaces/n/properties", `{"updates":{"r":"s"}}`, []server.Right{alter}},
		{"DELETE /v1/namespaces/m", "", []server.Right{drop}},
		{"POST /v1/namespaces/n/tables", `{"name":"s",` + columns + `}`, []server.Right{creates}},
		{"POST /v1/namespaces/n/tables", `{"name":"s2","stage-create":true,` + columns + `}`, []server.Right{creates}},
		{"HEAD /v1/namespaces/n/tables/t", "", []server.Right{describe}},
		{"GET /v1/namespaces/n/tables/t", "", []server.Right{read}},
		{"POST /v1/namespaces/n/tables/t", fmt.Sprintf(commit, "t"), []server.Right{read, write}},
		{"POST /v1/transactions/commit", `{"table-changes":[` + fmt.Sprintf(commit, "t") + `]}`, []server.Right{read, write}},
		{"POST /v1/transactions/commit", `{"table-changes":[` + fmt.Sprintf(commit, "s") + `,` + fmt.Sprintf(commit, "t") + `]}`, []server.Right{read, write}},
		{"POST /v1/namespaces/n/tables/new", create, []server.Right{creates}},
		{"POST /v1/namespaces/n/register", `{"name":"r","metadata-location":"` + made.MetadataLocation + `"}`, []server.Right{anyFile}},
		{"POST /v1/tables/rename", rename, []server.Right{read, creates, drop}},
		{"DELETE /v1/namespaces/n/tables/s", "", []server.Right{drop}},
	} {
		method, path, _ := strings.Cut(tt.request, " ")
		if status, _, _ := ask(t, s, method, path, tt.body); status != http.StatusUnauthorized {
			t.Errorf("%s without a login: %d", tt.request, status)
		}
		for _, missing := range tt.needs {
			has = slices.DeleteFunc(slices.Clone(every), func(r server.Right) bool { return r == missing })
			if status, body, _ := ask(t, s, method, path, tt.body, "Authorization", "Bearer x"); status != http.StatusForbidden ||
				method != "HEAD" && !strings.Contains(body, "ForbiddenException") {
				t.Errorf("%s without right %d: %d %s", tt.request, missing, status, body)
			}
			for _, table := range []string{"/tables/t", "/tables/s"} {
				unknown := strings.Replace(path, table, "/tables/none", 1)
				if status, body, _ := ask(t, s, method, unknown, tt.body, "Authorization", "Bearer x"); unknown != path && status != http.StatusForbidden {
					t.Errorf("%s %s without right %d: %d %s", method, unknown, missing, status, body)
				}
			}
		}
		has = tt.needs
		if status, body, _ := ask(t, s, method, path, tt.body, "Authorization", "Bearer x"); status == http.StatusUnauthorized ||
			status == http.StatusForbidden {
			t.Errorf("%s with its rights: %d %s", tt.request, status, body)
		}
	}
	for _, path := range []string{"/v1/config", "/v1/namespaces", "/v1/namespaces/n", "/v1/namespaces/n/tables", "/v1/namespaces/n/views", "/v1/unheard-of"} {
		if status, _, _ := ask(t, s, "GET", path, ""); status != http.StatusUnauthorized {
			t.Errorf("GET %s without a login: %d", path, status)
		}
	}
	has = nil
	if _, body, _ := ask(t, s, "GET", "/v1/namespaces", "", "Authorization", "Bearer x"); body != `{"namespaces":[]}` {
		t.Errorf("a client without rights sees %s", body)
	}
	for _, path := range []string{"/n", "/n/tables", "/n/views", "?parent=n"} {
		if status, body, _ := ask(t, s, "GET", "/v1/namespaces"+path, "", "Authorization", "Bearer x"); status != http.StatusNotFound {
			t.Errorf("%s shows a hidden namespace: %d %s", path, status, body)
		}
	}
	has = []server.Right{server.List}
	if status, body, _ := ask(t, s, "GET", "/v1/namespaces/n/tables", "", "Authorization", "Bearer x"); status != 200 || body != `{"identifiers":[]}` {
		t.Errorf("a client without rights to tables sees %d %s", status, body)
	}
}

// While a table is brought up to date for a reader, another table gets its name. The reader does
// not get that one.
func TestRightsHoldForTheTableThatIsReturned(t *testing.T) {
	var s *server.Server
	secret := catalog.Ident{Namespace: ident.Namespace, Name: "secret"}
	var hidden table.Metadata
	s = open(t, mem(), func(c *server.Config) {
		c.Access = guard{secret: "x", allowed: func(_ server.Right, on server.Target) bool {
			return on.Metadata == nil || on.Metadata.TableUUID() != hidden.TableUUID()
		}}
		c.Freshen = func(ctx context.Context, _ server.Load) (string, error) {
			if err := s.DropTable(ctx, ident, false); err != nil {
				t.Error(err)
			}
			return "", s.RenameTable(ctx, secret, ident, hidden.TableUUID())
		}
	})
	if err := s.EnsureNamespace(t.Context(), ident.Namespace, nil); err != nil {
		t.Fatal(err)
	}
	catalogtest.Create(t, s, ident)
	hidden = catalogtest.Create(t, s, secret).Metadata
	if status, body, _ := ask(t, s, "GET", "/v1/namespaces/n/tables/t", "", "Authorization", "Bearer x"); status != http.StatusForbidden {
		t.Errorf("%d %s", status, body)
	}
}

// A client without the right to use any file cannot give its table the folder of another one, whose
// files would be deleted with the table. It can choose a new folder, as Trino does, and let the
// catalog choose.
func TestTablesDoNotGetFoldersOfOthers(t *testing.T) {
	anyFile := false
	s := open(t, mem(), func(c *server.Config) {
		c.Access = guard{secret: "x", allowed: func(right server.Right, _ server.Target) bool { return anyFile || right != server.AnyFile }}
	})
	if err := s.EnsureNamespace(t.Context(), ident.Namespace, nil); err != nil {
		t.Fatal(err)
	}
	other := catalogtest.Create(t, s, ident).Metadata.Location()
	do := func(path, body string) (int, string) {
		status, text, _ := ask(t, s, "POST", "/v1/namespaces/n/tables"+path, body, "Authorization", "Bearer x")
		return status, text
	}
	const columns = `"schema":{"type":"struct","fields":[{"id":1,"name":"a","type":"int","required":false}]}`
	if status, text := do("", `{"name":"own",`+columns+`}`); status != 200 {
		t.Fatalf("create a table: %d %s", status, text)
	}
	move := `{"requirements":[],"updates":[{"action":"set-location","location":"%s"}]}`
	stage := `{"requirements":[{"type":"assert-create"}],"updates":[{"action":"assign-uuid","uuid":"00000000-0000-4000-8000-000000000000"},{"action":"upgrade-format-version","format-version":2},
		{"action":"add-schema","schema":{"type":"struct","schema-id":0,"fields":[{"id":1,"name":"a","type":"int","required":false}]}},{"action":"set-current-schema","schema-id":-1},
		{"action":"add-spec","spec":{"spec-id":0,"fields":[]}},{"action":"set-default-spec","spec-id":-1},
		{"action":"add-sort-order","sort-order":{"order-id":0,"fields":[]}},{"action":"set-default-sort-order","sort-order-id":-1},{"action":"set-location","location":"%s"}]}`
	for i, location := range []string{other, other + "/", other + "/data", "s3://tidewater/warehouse/n", "s3://tidewater/warehouse",
		"s3://tidewater/warehouse/m/x", "s3://tidewater/warehouse/n/./m", "s3://tidewater/log/x"} {
		for _, tt := range []struct{ path, body string }{
			{"", fmt.Sprintf(`{"name":"a%d","location":"%s",`+columns+`}`, i, location)},
			{"/own", fmt.Sprintf(move, location)},
			{fmt.Sprintf("/b%d", i), fmt.Sprintf(stage, location)},
		} {
			if status, text := do(tt.path, tt.body); status != http.StatusForbidden {
				t.Errorf("%s%s: %d %s", location, tt.path, status, text)
			}
		}
	}
	for path, body := range map[string]string{
		"":          `{"name":"chosen","location":"s3://tidewater/warehouse/n/chosen-1",` + columns + `}`,
		"/own":      fmt.Sprintf(move, "s3://tidewater/warehouse/n/chosen-2"),
		"/prepared": fmt.Sprintf(stage, "s3://tidewater/warehouse/n/chosen-3"),
	} {
		if status, text := do(path, body); status != 200 {
			t.Errorf("a new folder%s: %d %s", path, status, text)
		}
	}
	anyFile = true
	if status, text := do("/own", fmt.Sprintf(move, "s3://tidewater/elsewhere")); status != 200 {
		t.Errorf("with the right: %d %s", status, text)
	}
}

// The store fails before a client's rights are known. The answer names no key, except to a client
// that may read any file.
func TestErrorOfTheStoreNamesNoTable(t *testing.T) {
	anyFile, store := false, &objstore.Fault{Store: mem()}
	s := open(t, store, func(c *server.Config) {
		c.Access = guard{secret: "x", allowed: func(server.Right, server.Target) bool { return anyFile }}
	})
	store.Rule = func(objstore.Call) objstore.Effect { return objstore.Effect{Err: objstore.ErrUnavailable} }
	for _, anyFile = range []bool{false, true} {
		status, body, _ := ask(t, s, "GET", "/v1/namespaces/n/tables/t", "", "Authorization", "Bearer x")
		if status != http.StatusServiceUnavailable || strings.Contains(body, "t.table/") != anyFile {
			t.Errorf("with the right to any file %v: %d %s", anyFile, status, body)
		}
	}
}

// The directive no-cache counts in any case, and among others.
func TestLoadWithoutCache(t *testing.T) {
	var newest bool
	s := open(t, mem(), func(c *server.Config) {
		c.Freshen = func(_ context.Context, l server.Load) (string, error) { newest = l.Newest; return "", nil }
	})
	for header, want := range map[string]bool{"no-cache": true, "max-age=0, No-Cache": true, "no-store": false} {
		if ask(t, s, "GET", "/v1/namespaces/n/tables/t", "", "Cache-Control", header); newest != want {
			t.Errorf("%q asks for the newest records: %v", header, newest)
		}
	}
}

func TestExternalTableNeedsTheRightsOfItsOwnTopic(t *testing.T) {
	_, made := setup(t, mem())
	for _, status := range []int{http.StatusOK, http.StatusNoContent} {
		s := open(t, mem(), func(c *server.Config) {
			c.Access = guard{secret: "x", allowed: func(_ server.Right, on server.Target) bool { return on.Metadata == nil || status == http.StatusOK }}
			c.External = func(context.Context, server.Load) (*catalog.Table, error) { return made, nil }
		})
		expect(t, s, status, "GET /v1/namespaces/n/tables/t/external", "")
	}
}

func TestRefusedCreationDoesNotShowWhetherTheTableExists(t *testing.T) {
	store := mem()
	setup(t, store)
	s := open(t, store, func(c *server.Config) {
		c.Access = guard{secret: "x", allowed: func(server.Right, server.Target) bool { return false }}
	})
	refusal := func(name string) string {
		text := expect(t, s, http.StatusForbidden, "POST /v1/namespaces/n/tables/"+name, `{"requirements":[{"type":"assert-create"}],"updates":[]}`)
		return strings.ReplaceAll(text, "n."+name, "")
	}
	if present, missing := refusal("t"), refusal("none"); present != missing {
		t.Errorf("%s differs from %s", present, missing)
	}
}

// A client can cause such a failure, too, with a request that has no room for more metadata.
func TestFailedLoadDoesNotShowWhetherTheTableExists(t *testing.T) {
	store := &objstore.Fault{Store: mem()}
	setup(t, store)
	store.Rule = func(c objstore.Call) (e objstore.Effect) {
		if strings.HasSuffix(c.Key, ".metadata.json") {
			e.Err = objstore.ErrUnavailable
		}
		return e
	}
	for _, status := range []int{http.StatusForbidden, http.StatusServiceUnavailable} {
		s := open(t, store, func(c *server.Config) {
			c.Access = guard{secret: "x", allowed: func(server.Right, server.Target) bool { return status != http.StatusForbidden }}
		})
		expect(t, s, status, "GET /v1/namespaces/n/tables/t", "")
		expect(t, s, status, "POST /v1/namespaces/n/tables/t", `{"requirements":[],"updates":[]}`)
	}
}
