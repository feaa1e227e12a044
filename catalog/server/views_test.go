package server_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"tidewater/catalog"
	"tidewater/catalog/server"
	"tidewater/internal/objstore"
)

const views = "/v1/namespaces/n/views"

func version(sql string) string {
	return fmt.Sprintf(`{"version-id":1,"schema-id":0,"timestamp-ms":1,"summary":{},"default-namespace":["n"],`+
		`"representations":[{"type":"sql","dialect":"spark","sql":%q}]}`, sql)
}

// newView is the request that creates a view. more are further fields.
func newView(name, sql string, more ...string) string {
	return "{" + strings.Join(append(more, fmt.Sprintf(`"name":%q`, name), oneColumn, `"view-version":`+version(sql)), ",") + "}"
}

func replaceView(sql string) string {
	return updates(`{"action":"add-view-version","view-version":`+version(sql)+`}`, `{"action":"set-current-view-version","view-version-id":-1}`)
}

func renaming(from, to string) string {
	return fmt.Sprintf(`{"source":{"namespace":["n"],"name":%q},"destination":{"namespace":["n"],"name":%q}}`, from, to)
}

// loadedAnswer has the parts of an answer to a load that the tests look at.
type loadedAnswer struct {
	File     string `json:"metadata-location"`
	Metadata struct {
		Location string
		Versions []json.RawMessage
	}
	Config map[string]string
}

func parseLoaded(t *testing.T, text string) (a loadedAnswer) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &a); err != nil {
		t.Fatal(err)
	}
	return a
}

func wantIn(t *testing.T, text, part string) {
	t.Helper()
	if !strings.Contains(text, part) {
		t.Errorf("%.400s lacks %s", text, part)
	}
}

// A name is a table's or a view's, and no request for the one kind changes the other.
func TestTablesAndViewsShareTheirNames(t *testing.T) {
	s, made := setup(t, mem())
	expect(t, s, 200, "POST "+views, newView("v", "select 1"))
	const tables = "/v1/namespaces/n/tables"
	for _, tt := range []struct {
		request, body string
		status        int
		want          string
	}{
		{"POST " + views, newView("t", "select 1"), 409, "Table with same name already exists: n.t"},
		{"POST " + views, newView("v", "select 1"), 409, "View already exists: n.v"},
		{"POST " + tables, `{"name":"v",` + oneColumn + `}`, 409, "View with same name already exists: n.v"},
		{"POST " + tables + "/v", `{"requirements":[{"type":"assert-create"}],"updates":[]}`, 409, "View with same name"},
		{"POST /v1/namespaces/n/register", `{"name":"v","overwrite":true,"metadata-location":"` + made.MetadataLocation + `"}`, 409, "View with same"},
		{"POST /v1/namespaces/n/register-view", `{"name":"x","metadata-location":"` + made.MetadataLocation + `"}`, 400, "view-uuid"},
		{"POST /v1/tables/rename", renaming("t", "v"), 409, "View already exists"},
		{"POST /v1/views/rename", renaming("v", "t"), 409, "Table already exists"},
		{"POST /v1/tables/rename", renaming("v", "x"), 404, "NoSuchTableException"},
		{"POST /v1/views/rename", renaming("t", "x"), 404, "NoSuchViewException"},
		{"DELETE " + tables + "/v", "", 404, "NoSuchTableException"},
		{"DELETE " + views + "/t", "", 404, "NoSuchViewException"},
		{"POST " + tables + "/v", updates(), 404, "NoSuchTableException"},
		{"POST " + views + "/t", updates(), 404, "NoSuchViewException"},
		{"GET " + tables, "", 200, `{"identifiers":[{"namespace":["n"],"name":"t"}]}`},
		{"GET " + views, "", 200, `{"identifiers":[{"namespace":["n"],"name":"v"}]}`},
		{"DELETE " + tables + "/t", "", 204, ""},
		{"DELETE /v1/namespaces/n", "", 409, "NamespaceNotEmptyException"},
		{"POST /v1/views/rename", renaming("v", "t"), 204, ""},
		{"GET " + views + "/t", "", 200, "select 1"},
		{"POST " + tables, `{"name":"v",` + oneColumn + `}`, 200, "table-uuid"},
		{"GET " + tables + "/v", "", 200, "table-uuid"},
	} {
		wantIn(t, expect(t, s, tt.status, tt.request, tt.body), tt.want)
	}
	// A committer that got ErrExists would load the table, and report only that there is none.
	_, err := s.CreateTable(t.Context(), catalog.CreateRequest{Ident: ident, Schema: made.Metadata.CurrentSchema()})
	if err == nil || errors.Is(err, catalog.ErrExists) || !strings.Contains(err.Error(), "drop or rename the view") {
		t.Errorf("a table with the name of a view: %v", err)
	}
}

// Two servers replace one view at the same time. Each commit that is answered is in the view.
func TestRacingCommitsOfAViewAreAllKept(t *testing.T) {
	store := mem()
	s, _ := setup(t, store)
	expect(t, s, 200, "POST "+views, newView("v", "select 0", `"properties":{"version.history.num-entries":"100"}`))
	var wg sync.WaitGroup
	var kept [2][]string
	for i, h := range []http.Handler{s, open(t, store, nil)} {
		wg.Go(func() {
			for j := range 20 {
				sql := fmt.Sprintf("select %d, %d;", i, j)
				if status, _, _ := ask(t, h, "POST", views+"/v", replaceView(sql)); status == 200 {
					kept[i] = append(kept[i], sql)
				}
			}
		})
	}
	wg.Wait()
	text, all := expect(t, s, 200, "GET "+views+"/v", ""), slices.Concat(kept[:]...)
	for _, sql := range all {
		wantIn(t, text, sql)
	}
	if got := len(parseLoaded(t, text).Metadata.Versions); got != 1+len(all) || len(all) < 20 {
		t.Errorf("%d versions after %d commits", got, len(all))
	}
}

// Each request for a view needs its rights, whether the view exists or not.
func TestViewsNeedRights(t *testing.T) {
	var has []server.Right
	store := mem()
	admin, _ := setup(t, store)
	s := open(t, store, func(c *server.Config) {
		c.Access = guard{secret: "x", allowed: func(right server.Right, _ server.Target) bool { return slices.Contains(has, right) }}
	})
	file := parseLoaded(t, expect(t, admin, 200, "POST "+views, newView("v", "select 1"))).File
	has = []server.Right{server.List}
	wantIn(t, expect(t, s, 200, "GET "+views, ""), `{"identifiers":[]}`)
	every := []server.Right{server.Describe, server.Read, server.Write, server.Alter, server.Create, server.Drop, server.AnyFile}
	for _, tt := range []struct {
		request, body string
		status        int
		needs         []server.Right
	}{
		{"POST " + views, newView("w", "select 1"), 200, []server.Right{server.Create}},
		{"POST " + views, newView("x", "select 1", `"location":"s3://tidewater/log"`), 200, []server.Right{server.Create, server.AnyFile}},
		{"POST /v1/namespaces/n/register-view", `{"name":"r","metadata-location":"` + file + `"}`, 200, []server.Right{server.AnyFile}},
		{"GET " + views + "/v", "", 200, []server.Right{server.Read}},
		{"POST " + views + "/v", replaceView("select 2"), 200, []server.Right{server.Read, server.Write}},
		{"POST " + views + "/v", updates(`{"action":"set-location","location":"s3://tidewater/warehouse/catalog/n"}`), 200,
			[]server.Right{server.Read, server.Write, server.AnyFile}},
		{"POST /v1/views/rename", renaming("v", "u"), 204, []server.Right{server.Read, server.Drop, server.Create}},
		{"DELETE " + views + "/u", "", 204, []server.Right{server.Drop}},
		{"DELETE " + views + "/none", "", 404, []server.Right{server.Drop}},
	} {
		for _, missing := range tt.needs {
			has = slices.DeleteFunc(slices.Clone(every), func(r server.Right) bool { return r == missing })
			expect(t, s, 403, tt.request, tt.body)
		}
		has = tt.needs
		expect(t, s, tt.status, tt.request, tt.body)
	}
}

// Trino loads a view with the name of each table that it reads, and Spark does so for the tables of
// a new view. The reader of a topic has no right to such a view, but both need the status 404.
// The answer still shows no view to a client that may not describe it.
func TestViewLookupWithoutRightsFindsNothing(t *testing.T) {
	store := mem()
	admin, _ := setup(t, store)
	expect(t, admin, 200, "POST "+views, newView("v", "select 1"))
	none := expect(t, admin, 404, "GET "+views+"/none", "")
	for _, describe := range []bool{false, true} {
		s := open(t, store, func(c *server.Config) {
			c.Access = guard{secret: "x", allowed: func(right server.Right, on server.Target) bool {
				return !on.View || describe && right == server.Describe
			}}
		})
		hidden := []string{"t", "none", "v"}
		if describe {
			hidden = hidden[:2]
			expect(t, s, 204, "HEAD "+views+"/v", "")
			expect(t, s, 403, "GET "+views+"/v", "")
		}
		for _, name := range hidden {
			expect(t, s, 404, "HEAD "+views+"/"+name, "")
			if got, want := expect(t, s, 404, "GET "+views+"/"+name, ""), strings.ReplaceAll(none, "none", name); got != want {
				t.Errorf("the load of %s returns %s, want %s", name, got, want)
			}
		}
	}
}

// A location on the client's disk is replaced, and any other one outside the bucket is refused.
func TestLocalLocationsAreReplaced(t *testing.T) {
	store := mem()
	setup(t, store)
	s := open(t, store, user)
	for path, create := range map[string]func(location string) string{
		views:                     func(l string) string { return newView("v", "select 1", `"location":"`+l+`"`) },
		"/v1/namespaces/n/tables": func(l string) string { return `{"name":"u","location":"` + l + `",` + oneColumn + `}` },
	} {
		expect(t, s, 400, "POST "+path, create("s3://elsewhere/x"))
		own := parseLoaded(t, expect(t, s, 200, "POST "+path, create("file:/tmp/x"))).Metadata.Location
		wantIn(t, own, "s3://tidewater/warehouse/n/")
		commit := "POST " + path + "/" + strings.TrimPrefix(own, "s3://tidewater/warehouse/n/")[:1]
		expect(t, s, 400, commit, updates(`{"action":"set-location","location":"s3://elsewhere/x"}`))
		if now := parseLoaded(t, expect(t, s, 200, commit, updates(`{"action":"set-location","location":"file:///etc"}`))); now.Metadata.Location != own {
			t.Errorf("%s moved to %s", own, now.Metadata.Location)
		}
	}
}

// A view that is too large or malformed is refused. One whose file was replaced by such a text
// fails only its own loads, and can be dropped.
func TestViewsHaveLimits(t *testing.T) {
	store := mem()
	s, _ := setup(t, store)
	megabytes := func(n int) string { return strings.Repeat("x", n<<20) }
	wantIn(t, expect(t, s, 400, "POST "+views, newView("v", megabytes(5))), "shorten its SQL")
	file := parseLoaded(t, expect(t, s, 200, "POST "+views, newView("v", megabytes(3)))).File
	wantIn(t, expect(t, s, 400, "POST "+views+"/v", replaceView(megabytes(2))), "version.history.num-entries")
	property := `{"action":"set-properties","updates":{"k":"v"}}`
	wantIn(t, expect(t, s, 400, "POST "+views+"/v", updates(slices.Repeat([]string{property}, 101)...)), "split it")
	for _, update := range []string{`{"action":"add-schema"}`, `{"action":"add-view-version"}`, `{"action":"add-snapshot"}`, "null",
		`{"action":"set-current-view-version","view-version-id":7}`, `{"action":"assign-uuid","uuid":"00000000-0000-4000-8000-000000000000"}`} {
		expect(t, s, 400, "POST "+views+"/v", updates(update))
	}
	expect(t, s, 400, "POST "+views, `{"name":"w"}`)
	expect(t, s, 400, "POST "+views+"/v", `{"requirements":[null],"updates":[]}`)
	for _, text := range []string{megabytes(9), "{}", "null", `{"schemas":[` + longNames() + `]}`} {
		put(t, store, file, text)
		wantIn(t, expect(t, s, 400, "GET "+views+"/v", ""), "drop the view")
		wantIn(t, expect(t, s, 200, "GET "+views, ""), `"name":"v"`)
	}
	expect(t, s, 204, "DELETE "+views+"/v", "")
}

// A list of a thousand views reads none of their metadata files. A restore takes all of them over,
// and the earlier incarnation can change none.
func TestAThousandViewsAreListedAndTakenOver(t *testing.T) {
	store := mem()
	old, _ := setup(t, store)
	for i := range 1000 {
		expect(t, old, 200, "POST "+views, newView(fmt.Sprint("v", i), "select 1"))
	}
	var lists atomic.Int64
	pointersOnly := &objstore.Fault{Store: store, Rule: func(c objstore.Call) objstore.Effect {
		if c.Op == objstore.OpList {
			lists.Add(1)
		}
		if metadata(c.Key) {
			return objstore.Effect{Err: objstore.ErrUnavailable}
		}
		return objstore.Effect{}
	}}
	next := open(t, pointersOnly, func(c *server.Config) { c.Incarnation = 2 })
	if err := next.TakeOver(t.Context()); err != nil {
		t.Fatal(err)
	}
	lists.Store(0) // a list of the store costs as much as twelve reads
	if n := strings.Count(expect(t, next, 200, "GET "+views, ""), `"name"`); n != 1000 || lists.Load() > 10 {
		t.Errorf("the list has %d views, and took %d lists of the store", n, lists.Load())
	}
	expect(t, old, 200, "GET "+views+"/v7", "")
	expect(t, old, 403, "POST "+views+"/v7", replaceView("select 2"))
	expect(t, old, 403, "POST /v1/views/rename", renaming("v7", "w"))
	expect(t, old, 403, "DELETE "+views+"/v7", "")
}

// A rename that the store cuts off after its first pointer is completed by the same request.
func TestRenameOfAViewIsCompleted(t *testing.T) {
	store := mem()
	s, _ := setup(t, store)
	expect(t, s, 200, "POST "+views, newView("v", "select 1"))
	cut := open(t, &objstore.Fault{Store: store, Rule: func(c objstore.Call) objstore.Effect {
		if c.Op == objstore.OpPutIfAbsent && strings.Contains(c.Key, "/w.table/") {
			return objstore.Effect{Err: objstore.ErrUnavailable}
		}
		return objstore.Effect{}
	}}, nil)
	expect(t, cut, 500, "POST /v1/views/rename", renaming("v", "w"))
	expect(t, s, 404, "POST /v1/tables/rename", renaming("v", "w"))
	expect(t, s, 204, "POST /v1/views/rename", renaming("v", "w"))
	wantIn(t, expect(t, s, 200, "GET "+views+"/w", ""), "select 1")
	expect(t, s, 404, "GET "+views+"/v", "")
}

// The console's list has the views of all namespaces, whichever server has made them.
func TestViewsOfAllNamespaces(t *testing.T) {
	store := mem()
	s, _ := setup(t, store)
	expect(t, s, 200, "POST /v1/namespaces", `{"namespace":["n","é/."]}`)
	expect(t, s, 200, "POST /v1/namespaces/n%1F%C3%A9%2F./views", newView("a b", "select 1"))
	for _, name := range []string{"dropped", "renamed"} {
		expect(t, s, 200, "POST "+views, newView(name, "select 1"))
	}
	if _, err := s.AllViews(t.Context()); err != nil {
		t.Fatal(err)
	}
	expect(t, s, 204, "DELETE "+views+"/dropped", "")
	expect(t, s, 204, "POST /v1/views/rename", renaming("renamed", "v"))
	for _, s := range []*server.Server{s, open(t, store, nil)} {
		if all, err := s.AllViews(t.Context()); fmt.Sprint(all) != "[n.v n.é/..a b]" || err != nil {
			t.Errorf("got %v, %v", all, err)
		}
	}
}

func TestNewNamesHaveALimitInSum(t *testing.T) {
	store := mem()
	admin, made := setup(t, store)
	s, restarted := open(t, store, user), open(t, store, user)
	for _, one := range []*server.Server{admin, s, restarted} {
		one.LimitNames(1)
	}
	expect(t, s, 200, "POST "+views, newView("v", "select 1"))
	if _, err := restarted.AllViews(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, one := range []*server.Server{s, restarted} {
		wantIn(t, expect(t, one, 403, "POST "+views, newView("w", "select 1")), "too many names")
		wantIn(t, expect(t, one, 403, "POST /v1/namespaces/n/tables", `{"name":"w",`+oneColumn+`}`), "too many names")
		wantIn(t, expect(t, one, 403, "POST /v1/views/rename", renaming("v", "w")), "too many names")
	}
	expect(t, s, 204, "DELETE "+views+"/v", "")
	expect(t, s, 200, "POST "+views, newView("v", "select 2"))
	expect(t, admin, 200, "POST "+views, newView("w", "select 1"))
	ofTopic := catalog.CreateRequest{Ident: catalog.Ident{Namespace: ident.Namespace, Name: "x"}, Schema: made.Metadata.CurrentSchema()}
	if _, err := s.CreateTable(t.Context(), ofTopic); err != nil {
		t.Errorf("the table of a topic: %v", err)
	}
}

func TestUserKeepsItsRationOfNamesAboveTheLimit(t *testing.T) {
	store := mem()
	setup(t, store)
	s := open(t, store, user)
	s.LimitNames(512 << 10) // a ration is one name
	s.OverfillNames()
	expect(t, s, 200, "POST "+views, newView("v", "select 1"))
	wantIn(t, expect(t, s, 403, "POST "+views, newView("w", "select 1")), "too many names")
}
