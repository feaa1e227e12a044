package server_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/catalog/catalogtest"
	"tidewater/catalog/server"
	"tidewater/internal/objstore"
)

const oneColumn = `"schema":{"type":"struct","fields":[{"id":1,"name":"a","type":"int","required":false}]}`

// user is a client with all rights but AnyFile.
func user(c *server.Config) {
	c.Access = guard{secret: "x", allowed: func(right server.Right, _ server.Target) bool { return right != server.AnyFile }}
}

// expect sends a request such as "GET /v1/config" with a login, checks its status, and returns the
// body.
func expect(t *testing.T, s http.Handler, want int, request, body string) string {
	t.Helper()
	method, path, _ := strings.Cut(request, " ")
	status, text, _ := ask(t, s, method, path, body, "Authorization", "Bearer x")
	if status != want {
		t.Errorf("%s with %.100s: %d %.300s, want %d", request, body, status, text, want)
	}
	return text
}

func updates(list ...string) string {
	return `{"requirements":[],"updates":[` + strings.Join(list, ",") + `]}`
}

func put(t *testing.T, store objstore.Store, location, body string) {
	t.Helper()
	if err := store.Put(t.Context(), strings.TrimPrefix(location, "s3://tidewater/"), []byte(body)); err != nil {
		t.Fatal(err)
	}
}

// longNames is a schema of 150 kB in which the full names of the fields have 200 MB.
func longNames() string {
	var fields []string
	for i := range 2000 {
		fields = append(fields, fmt.Sprintf(`{"id":%d,"name":"f%[1]d","required":false,"type":"int"}`, i+10))
	}
	return `{"type":"struct","schema-id":1,"fields":[{"id":9,"name":"` + strings.Repeat("n", 100_000) +
		`","required":false,"type":{"type":"struct","fields":[` + strings.Join(fields, ",") + `]}}]}`
}

func TestRequestsThatExpandAreRefused(t *testing.T) {
	s, _ := setup(t, mem())
	for request, body := range map[string]string{
		"POST /v1/namespaces/n/tables":   `{"name":"x","schema":` + longNames() + `}`,
		"POST /v1/namespaces/n/tables/t": updates(`{"action":"add-schema","schema":` + longNames() + `}`),
		"POST /v1/transactions/commit":   `{"table-changes":[{}` + strings.Repeat(",{}", 500_000) + `]}`,
		"POST /v1/transactions/commit?a": `{"table-changes":[{}` + strings.Repeat(",{}", 1000) + `]}`,
		"POST /v1/namespaces/n/tables?a": `{"name":"x",` + oneColumn + `,"properties":{"comment":"` + strings.Repeat("<", 3<<20) + `"}}`,
	} {
		if text := expect(t, s, 400, request, body); !strings.Contains(text, "are the limit") {
			t.Errorf("%s: %.200s", request, text)
		}
	}
}

// A table whose metadata or pointer cannot be read fails only its own requests. It stops no list,
// restore or purge, and it can be dropped or replaced.
func TestUnreadableTableStopsNothingElse(t *testing.T) {
	for _, fault := range []string{"metadata that expand", "missing metadata", "another location", "a corrupt pointer"} {
		t.Run(fault, func(t *testing.T) {
			l := newLake(t)
			first := l.open()
			good, folder := l.table(first, "good")
			for _, name := range []string{"bad", "replaced"} {
				made := catalogtest.Create(t, first, catalog.Ident{Namespace: ident.Namespace, Name: name})
				key := strings.TrimPrefix(made.MetadataLocation, "s3://tidewater/")
				raw, _ := l.store.Get(t.Context(), key, 0, -1)
				put(t, l.store, warehouse+"/copy.metadata.json", string(raw))
				switch fault {
				case "metadata that expand":
					put(t, l.store, key, strings.Replace(string(raw), `"schemas":[`, `"schemas":[`+longNames()+",", 1))
				case "another location":
					put(t, l.store, key, strings.Replace(string(raw), made.Metadata.Location(), "s3://tidewater/"+folder, 1))
				case "missing metadata":
					_ = l.store.Delete(t.Context(), key)
				default:
					put(t, l.store, fmt.Sprintf("%s/catalog/n/%s.table/%020d", warehouse, name, 1), "damaged")
				}
			}
			s := open(t, l.store, func(c *server.Config) { c.Prefix, c.Incarnation = warehouse, 2 })
			if err := s.TakeOver(t.Context(), catalog.Ident{Namespace: strings.Split("a.b.c.d.e", "."), Name: "t"}); err != nil {
				t.Fatal(err)
			}
			if _, err := s.LoadTable(t.Context(), catalog.Ident{Namespace: ident.Namespace, Name: "bad"}); !errors.Is(err, catalog.ErrUnreadable) {
				t.Errorf("load: %v", err)
			}
			if text := expect(t, s, 200, "GET /v1/namespaces/n/tables", ""); strings.Count(text, `"name"`) != 3 {
				t.Errorf("the list is %s", text)
			}
			if err := s.DropTable(t.Context(), good, true); err != nil {
				t.Fatal(err)
			}
			l.clock = l.clock.Add(hour)
			if l.purge(s, 1); slices.Contains(l.keys(), folder+"/data/1.parquet") {
				t.Error("another table was not purged")
			}
			expect(t, s, 204, "DELETE /v1/namespaces/n/tables/bad?purgeRequested=true", "")
			expect(t, s, 200, "POST /v1/namespaces/n/tables", `{"name":"bad",`+oneColumn+`}`)
			expect(t, s, 200, "POST /v1/namespaces/n/register",
				`{"name":"replaced","overwrite":true,"metadata-location":"s3://tidewater/`+warehouse+`/copy.metadata.json"}`)
			expect(t, s, 200, "GET /v1/namespaces/n/tables/replaced", "")
		})
	}
}

// A writer overwrites the newest metadata file with another table's location. The catalog notices
// that after a rename and a restore, too, and a purge deletes nothing there.
func TestOverwrittenMetadataMoveNoTable(t *testing.T) {
	l := newLake(t)
	first := l.open()
	theirs, folder := l.table(first, "theirs")
	victim, err := first.LoadTable(t.Context(), theirs)
	if err != nil {
		t.Fatal(err)
	}
	forged, _ := l.store.Get(t.Context(), strings.TrimPrefix(victim.MetadataLocation, "s3://tidewater/"), 0, -1)
	name := func(n string) catalog.Ident { return catalog.Ident{Namespace: ident.Namespace, Name: n} }
	mine, purged := catalogtest.Create(t, first, name("mine")), catalogtest.Create(t, first, name("purged"))
	if err := errors.Join(first.RenameTable(t.Context(), name("mine"), name("renamed"), mine.Metadata.TableUUID()),
		first.DropTable(t.Context(), theirs, false), first.DropTable(t.Context(), name("purged"), true)); err != nil {
		t.Fatal(err)
	}
	put(t, l.store, mine.MetadataLocation, string(forged))
	put(t, l.store, purged.MetadataLocation, string(forged))
	s := open(t, l.store, func(c *server.Config) { c.Prefix, c.Incarnation = warehouse, 2 })
	if err := s.TakeOver(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := s.LoadTable(t.Context(), name("renamed")); !errors.Is(err, catalog.ErrUnreadable) || !strings.Contains(err.Error(), "overwritten") {
		t.Errorf("load: %v", err)
	}
	l.clock = l.clock.Add(hour)
	if l.purge(s, 1); !slices.Contains(l.keys(), folder+"/data/1.parquet") {
		t.Error("the purge has deleted a file of the other table")
	}
}

// The server has a table in its cache, so it does not see that the metadata file is overwritten.
// A rename must not bring that file into the cache.
func TestRenameTrustsNoOverwrittenMetadata(t *testing.T) {
	l := newLake(t)
	s := l.open()
	from, to := catalog.Ident{Namespace: ident.Namespace, Name: "from"}, catalog.Ident{Namespace: ident.Namespace, Name: "to"}
	l.table(s, "other") // makes the namespace
	made := catalogtest.Create(t, s, from)
	raw, _ := l.store.Get(t.Context(), strings.TrimPrefix(made.MetadataLocation, "s3://tidewater/"), 0, -1)
	put(t, l.store, made.MetadataLocation, strings.Replace(string(raw), made.Metadata.Location(), "s3://tidewater/default", 1))
	if err := s.RenameTable(t.Context(), from, to, made.Metadata.TableUUID()); err != nil {
		t.Fatal(err)
	}
	if loaded, err := s.LoadTable(t.Context(), to); err != nil || loaded.Metadata.Location() != made.Metadata.Location() {
		t.Errorf("load: %+v, %v", loaded, err)
	}
	if _, err := l.open().LoadTable(t.Context(), to); !errors.Is(err, catalog.ErrUnreadable) {
		t.Errorf("load without a cache: %v", err)
	}
}

// The catalog writes no namespace that it cannot read. One whose object is too large exists
// without properties.
func TestLargeNamespaceBlocksNothing(t *testing.T) {
	store := mem()
	s, _ := setup(t, store)
	half := `"` + strings.Repeat("x", 20<<10) + `"`
	expect(t, s, 400, "POST /v1/namespaces", `{"namespace":["m"],"properties":{"a":`+half+`,"b":`+half+`}}`)
	expect(t, s, 200, "POST /v1/namespaces/n/properties", `{"updates":{"a":`+half+`}}`)
	expect(t, s, 400, "POST /v1/namespaces/n/properties", `{"updates":{"b":`+half+`}}`)
	for _, name := range []string{"changed", "dropped"} {
		put(t, store, fmt.Sprintf("warehouse/catalog/%s.namespace/%020d", name, 1), strings.Repeat(half, 60))
	}
	if text := expect(t, s, 200, "GET /v1/namespaces", ""); text != `{"namespaces":[["changed"],["dropped"],["n"]]}` {
		t.Errorf("the list is %s", text)
	}
	expect(t, s, 200, "POST /v1/namespaces/changed/tables", `{"name":"t",`+oneColumn+`}`)
	expect(t, s, 200, "POST /v1/namespaces/changed/properties", `{"updates":{"a":"b"}}`)
	expect(t, s, 204, "DELETE /v1/namespaces/dropped", "")
}

func TestPropertiesOfANamespaceNeedDescribe(t *testing.T) {
	describe := false
	s := open(t, mem(), func(c *server.Config) {
		c.Access = guard{secret: "x", allowed: func(right server.Right, _ server.Target) bool {
			return right == server.List || describe && right == server.Describe
		}}
	})
	if err := s.EnsureNamespace(t.Context(), ident.Namespace, map[string]string{"key": "secret"}); err != nil {
		t.Fatal(err)
	}
	for _, describe = range []bool{false, true} {
		if text := expect(t, s, 200, "GET /v1/namespaces/n", ""); strings.Contains(text, "secret") != describe {
			t.Errorf("with Describe %v: %s", describe, text)
		}
	}
}

func TestSnapshotIsNotItsOwnAncestor(t *testing.T) {
	s, made := setup(t, mem())
	add := func(id, parent int) string {
		return fmt.Sprintf(`{"action":"add-snapshot","snapshot":{"snapshot-id":%d,"parent-snapshot-id":%d,"sequence-number":%[1]d,`+
			`"timestamp-ms":%[3]d,"manifest-list":"s3://tidewater/l","summary":{"operation":"append"}}}`,
			id, parent, made.Metadata.LastUpdatedMillis())
	}
	const commit = "POST /v1/namespaces/n/tables/t"
	expect(t, s, 400, commit, updates(add(1, 1)))
	expect(t, s, 200, commit, updates(add(1, 3), add(2, 1)))
	expect(t, s, 400, commit, updates(add(3, 2)))
	expect(t, s, 200, commit, updates(add(4, 2)))
}

// A writer cannot choose whose ACLs apply to a table. They are those of its topic, also after
// commits, a rename and a restore that follow the topic's deletion.
func TestTableKeepsItsTopic(t *testing.T) {
	store, topic := mem(), "hr.salaries"
	var asked string
	config := func(c *server.Config) {
		c.TopicOf = func(table.Metadata) string { return topic }
		c.Access = guard{secret: "x", allowed: func(right server.Right, on server.Target) bool {
			asked = on.Topic
			return right != server.AnyFile
		}}
	}
	s := open(t, store, config)
	if err := s.EnsureNamespace(t.Context(), ident.Namespace, nil); err != nil {
		t.Fatal(err)
	}
	if _, err := s.CreateTable(t.Context(), catalog.CreateRequest{Ident: ident, Schema: catalogtest.Schema(),
		Properties: map[string]string{catalog.PropertyOffsets: "v1 0 theirs@1"}}); err != nil {
		t.Fatal(err)
	}
	const commit = "POST /v1/namespaces/n/tables/t"
	expect(t, s, 403, commit, updates(`{"action":"set-properties","updates":{"tidewater.offsets":"v1 0 mine@1"}}`))
	expect(t, s, 403, commit, updates(`{"action":"remove-properties","removals":["tidewater.offsets"]}`))
	expect(t, s, 403, commit, updates(`{"action":"set-location","location":"s3://tidewater/warehouse/n/new"}`))
	expect(t, s, 400, commit, updates(`{"action":"assign-uuid","uuid":"00000000-0000-4000-8000-000000000000"}`))
	expect(t, s, 403, "POST /v1/namespaces/n/tables", `{"name":"x","properties":{"tidewater.offsets":"v1 0 theirs@1"},`+oneColumn+`}`)

	// An engine's key can overwrite the metadata file, but not the pointer.
	loaded, err := s.LoadTable(t.Context(), ident)
	if err != nil {
		t.Fatal(err)
	}
	raw, _ := json.Marshal(loaded.Metadata)
	put(t, store, loaded.MetadataLocation,
		strings.NewReplacer("theirs@", "mine@", `"table-uuid":"`+loaded.Metadata.TableUUID().String()[:8], `"table-uuid":"00000000`).Replace(string(raw)))
	s, topic = open(t, store, config), "mine"
	expect(t, s, 200, commit, updates(`{"action":"set-properties","updates":{"a":"a"}}`))

	topic = "" // it is deleted
	expect(t, s, 200, commit, updates(`{"action":"set-properties","updates":{"tidewater.offsets":"v1 0 mine@1","a":"b"}}`))
	expect(t, s, 204, "POST /v1/tables/rename", `{"source":{"namespace":["n"],"name":"t"},"destination":{"namespace":["n"],"name":"u"}}`)
	s = open(t, store, func(c *server.Config) { config(c); c.Incarnation = 2 })
	if err := s.TakeOver(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, request := range []string{"GET /v1/namespaces/n/tables/u", "GET /v1/namespaces/n/tables"} {
		asked = ""
		if expect(t, s, 200, request, ""); asked != "hr.salaries" {
			t.Errorf("%s needs the rights to %q", request, asked)
		}
	}
}

// Namespaces and tables share one tree of folders. No choice of names puts a table into or around
// another one, or among the catalog's objects.
func TestFoldersOfTablesDoNotNest(t *testing.T) {
	s := open(t, mem(), user)
	create := func(levels ...string) string {
		if err := s.EnsureNamespace(t.Context(), levels, nil); err != nil {
			t.Fatal(err)
		}
		return catalogtest.Create(t, s, catalog.Ident{Namespace: levels, Name: "t"}).Metadata.Location()
	}
	theirs := create("n")
	folder := theirs[strings.LastIndexByte(theirs, '/')+1:]
	for _, location := range []string{create("n", folder), create("n", folder, "data"), create("catalog", "n")} {
		if strings.HasPrefix(location, theirs+"/") || strings.Contains(location, "/catalog/") {
			t.Errorf("a table is at %s", location)
		}
	}
	create("n", "b", "data")
	for namespace, location := range map[string]string{"n%1F" + folder: theirs + "/data", "n": "s3://tidewater/warehouse/n/b",
		"catalog%1Fn": "s3://tidewater/warehouse/catalog/n/x"} {
		expect(t, s, 403, "POST /v1/namespaces/"+namespace+"/tables", `{"name":"x","location":"`+location+`",`+oneColumn+`}`)
	}
}

// An administrator has put a table into the folder of another one. Its purge
// leaves the other table's files, and those of a table with gc.enabled=false.
func TestPurgeSparesFilesThatOthersUse(t *testing.T) {
	for _, place := range []string{"/data", "", "gc.enabled"} {
		l := newLake(t)
		s := l.open()
		_, theirs := l.table(s, "theirs")
		mine, own := l.table(s, "mine")
		update, kept := table.Update(table.NewSetLocationUpdate("s3://tidewater/"+theirs+place)), theirs
		if place == "gc.enabled" {
			update, kept = table.NewSetPropertiesUpdate(map[string]string{place: "false"}), own
		}
		if _, _, err := s.CommitTable(t.Context(), mine, nil, []table.Update{update}); err != nil {
			t.Fatal(err)
		}
		l.commit(s, mine, theirs+"/data/1.parquet")
		if err := s.DropTable(t.Context(), mine, true); err != nil {
			t.Fatal(err)
		}
		l.clock = l.clock.Add(hour)
		if l.purge(s, 1); !slices.Contains(l.keys(), kept+"/data/1.parquet") {
			t.Errorf("with %q the file is gone", place)
		}
	}
}

// A manifest list that can never be read does not keep a purge from ending.
func TestPurgeEndsWithAMalformedList(t *testing.T) {
	l := newLake(t)
	s := l.open()
	id, folder := l.table(s, "t")
	put(t, l.store, folder+"/metadata/1-l.avro", "Obj\x01")
	if err := s.DropTable(t.Context(), id, true); err != nil {
		t.Fatal(err)
	}
	l.clock = l.clock.Add(hour)
	if l.purge(s, 1); slices.Contains(l.keys(), folder+"/data/2.parquet") {
		t.Error("the files of the other snapshot are there")
	}
}

// Each running request can keep a page of keys, or all namespaces of its user. A list can also send
// thousands of requests to the store.
func TestRunningRequestsOfAUserAreLimited(t *testing.T) {
	for path, want := range map[string]int64{"/v1/namespaces/n": 64, "/v1/namespaces": 2} {
		synctest.Test(t, func(t *testing.T) {
			var requests atomic.Int64
			store := &objstore.Fault{Store: hanging{}, Rule: func(objstore.Call) objstore.Effect {
				requests.Add(1)
				return objstore.Effect{}
			}}
			s := open(t, store, user)
			for range 200 {
				r := httptest.NewRequestWithContext(t.Context(), "GET", path, nil)
				r.Header.Set("Authorization", "Bearer x")
				go s.ServeHTTP(httptest.NewRecorder(), r)
			}
			if synctest.Wait(); requests.Load() < want-want/16 || requests.Load() > want {
				t.Errorf("%s: the store has %d requests", path, requests.Load())
			}
		})
	}
}

// The check of each path would scan the whole location.
func TestLongLocationIsRefusedAtOnce(t *testing.T) {
	store := mem()
	setup(t, store)
	location := "s3://tidewater/" + strings.Repeat("./", 4<<10)
	text := expect(t, open(t, store, user), 400, "POST "+tablesOfN+"/t", updates(`{"action":"set-location","location":"`+location+`"}`))
	wantIn(t, text, "longer than 4096 bytes")
}
