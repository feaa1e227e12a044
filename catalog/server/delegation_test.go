package server_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/catalog/server"
	"tidewater/catalog/vend"
	"tidewater/internal/objstore"
)

const (
	tablesOfN  = "/v1/namespaces/n/tables"
	delegation = "X-Iceberg-Access-Delegation"
)

// vending opens a catalog whose client has some rights. The token of each session is its policy.
// catalog/vendtest shows what a real store makes of that.
func vending(t *testing.T, store objstore.Store, change func(*server.Config), rights ...server.Right) *server.Server {
	sts := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, `<AssumeRoleResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><AssumeRoleResult><Credentials>`+
			`<SessionToken>%s</SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleResult></AssumeRoleResponse>`,
			r.FormValue("Policy"))
	}))
	t.Cleanup(sts.Close)
	bucket := objstore.Config{Endpoint: sts.URL, Bucket: "tidewater", AccessKey: "key", SecretKey: "secret"}
	return open(t, store, func(c *server.Config) {
		c.Access = guard{secret: "x", allowed: func(right server.Right, _ server.Target) bool { return slices.Contains(rights, right) }}
		var err error
		if c.Sessions, err = vend.NewSessions(vend.SessionsConfig{Bucket: bucket, TrustWriters: true, Now: time.Now}); err != nil {
			t.Fatal(err)
		}
		if change != nil {
			change(c)
		}
	})
}

// access sends a request with the header for sessions, and says what its answer opens: "read KEY",
// "write KEY", "nothing", or the status of an error.
func access(t *testing.T, s http.Handler, request, body string) string {
	t.Helper()
	method, target, _ := strings.Cut(request, " ")
	status, text, _ := ask(t, s, method, target, body, "Authorization", "Bearer x", delegation, "remote-signing, vended-credentials")
	var answer struct {
		Credentials []struct {
			Prefix string
			Config map[string]string
		} `json:"storage-credentials"`
	}
	switch err := json.Unmarshal([]byte(text), &answer); {
	case err != nil || status != http.StatusOK:
		return fmt.Sprint(status)
	case len(answer.Credentials) == 0 && !strings.Contains(text, "session-token"):
		return "nothing"
	}
	policy, key := answer.Credentials[0].Config["s3.session-token"], strings.TrimPrefix(answer.Credentials[0].Prefix, "s3://tidewater/")
	wantIn(t, policy, `"arn:aws:s3:::tidewater/`+key+`/*"`)
	if strings.Contains(policy, "PutObject") {
		return "write " + key
	}
	return "read " + key
}

func wantAccess(t *testing.T, s http.Handler, request, body, want string) {
	t.Helper()
	if got := access(t, s, request, body); got != want {
		t.Errorf("%s with %.100s opens %s, want %s", request, body, got, want)
	}
}

func tableAt(name, key string, staged bool) string {
	return fmt.Sprintf(`{"name":%q,"location":"s3://tidewater/%s","stage-create":%t,%s}`, name, key, staged, oneColumn)
}

// A load and a renewal open the table's folder as far as the rights go. A read replica and a
// replaced cluster open it only for reading.
func TestAccessFollowsTheRights(t *testing.T) {
	store := mem()
	_, made := setup(t, store)
	folder := strings.TrimPrefix(made.Metadata.Location(), "s3://tidewater/")
	const read, write = server.Read, server.Write
	for want, servers := range map[string][]*server.Server{
		"403":             {vending(t, store, nil, write, server.Describe, server.Create)},
		"write " + folder: {vending(t, store, nil, read, write)},
		"read " + folder: {
			vending(t, store, nil, read), vending(t, store, func(c *server.Config) { c.ReadOnly = true }, read, write),
			vending(t, store, func(c *server.Config) { c.Incarnation = 0 }, read, write),
		},
	} {
		for _, s := range servers {
			wantAccess(t, s, "GET "+tablesOfN+"/t", "", want)
			wantAccess(t, s, "GET "+tablesOfN+"/t/credentials", "", want)
		}
	}
	wantAccess(t, vending(t, store, nil), "GET "+tablesOfN+"/none/credentials", "", "403")

	// An engine with a key of its own gets none, and an unchanged table renews the keys of the others.
	s := vending(t, store, nil, read)
	_, text, header := ask(t, s, "GET", tablesOfN+"/t", "", "Authorization", "Bearer x")
	if strings.Contains(text, "session-token") {
		t.Errorf("a load without the header returns %s", text)
	}
	_, text, _ = ask(t, s, "GET", tablesOfN+"/t", "", "Authorization", "Bearer x", delegation, "vended-credentials", "If-None-Match", header.Get("ETag"))
	wantIn(t, text, `"s3.session-token-expires-at-ms":"4102444800000"`)
	wantIn(t, text, `"client.refresh-credentials-endpoint":"v1/namespaces/n/tables/t/credentials"`)
}

// ClickHouse finds a table's metadata file only if the store's address ends with a slash. Other
// engines get the address as it is configured.
func TestClickHouseGetsTheEndpointWithASlash(t *testing.T) {
	store := mem()
	setup(t, store)
	for _, c := range []struct{ agent, configured, want string }{
		{"ClickHouse/26.11.1", "https://s3.example", "https://s3.example/"},
		{"ClickHouse/26.11.1", "https://s3.example/", "https://s3.example/"},
		{"ClickHouse/26.11.1", "", ""},
		{"duckdb/v1.5.5", "https://s3.example", "https://s3.example"},
	} {
		s := vending(t, store, func(cfg *server.Config) { cfg.ClientConfig = server.S3Client(c.configured, "us-east-1", "", "") }, server.Read)
		_, text, _ := ask(t, s, "GET", tablesOfN+"/t", "", "Authorization", "Bearer x", delegation, "vended-credentials", "User-Agent", c.agent)
		var answer struct{ Config map[string]string }
		if err := json.Unmarshal([]byte(text), &answer); err != nil || answer.Config["s3.endpoint"] != c.want {
			t.Errorf("%+v: got %v, %v", c, answer.Config, err)
		}
	}
}

// No location opens the log, the catalog, a namespace or another table, even if an administrator
// has chosen it. The table itself can still be loaded.
func TestSharedFoldersAreNotOpened(t *testing.T) {
	const first = "warehouse/n/a-0123abcd"
	for _, key := range []string{"log-0123abcd", "log/x-0123abcd", "warehouse", "warehouse/n", "warehouse/n-0123abcd", "warehouse/n/sub",
		"warehouse/catalog/n-0123abcd", "warehouse/.purge/x-0123abcd", "warehouse/*/x-0123abcd", "warehouse/n//x-0123abcd",
		"warehouse/n/./x-0123abcd", first, first + "/data/x-0123abcd"} {
		store := mem()
		admin, _ := setup(t, store)
		expect(t, admin, 200, "POST "+tablesOfN, tableAt("a", first, false))
		expect(t, admin, 200, "POST "+tablesOfN, tableAt("x", key, false))
		s := vending(t, store, nil, server.Read, server.Write)
		wantAccess(t, s, "GET "+tablesOfN+"/x", "", "nothing")
		wantIn(t, expect(t, s, 403, "GET "+tablesOfN+"/x/credentials", ""), "grants no access")
		if strings.HasPrefix(key, first) {
			wantAccess(t, s, "GET "+tablesOfN+"/a", "", "nothing")
			expect(t, admin, 204, "DELETE "+tablesOfN+"/x", "")
			wantAccess(t, s, "GET "+tablesOfN+"/a", "", "write "+first)
		}
	}
}

// Metadata decide no access: neither a property, nor a file that names another table's location.
func TestMetadataDoNotWidenAccess(t *testing.T) {
	store := mem()
	admin, victim := setup(t, store)
	s := vending(t, store, nil, server.Read, server.Write, server.Create)
	const own = "warehouse/n/x-0123abcd"
	wantAccess(t, s, "POST "+tablesOfN, tableAt("x", own, false), "write "+own)
	expect(t, s, 200, "POST "+tablesOfN+"/x", updates(`{"action":"set-properties","updates":{"write.data.path":"`+victim.Metadata.Location()+`"}}`))
	expect(t, s, 403, "POST "+tablesOfN+"/x", updates(`{"action":"set-location","location":"`+victim.Metadata.Location()+`"}`))
	// Another server has renamed the table, and this one still has its folder under the old name.
	expect(t, admin, 204, "POST /v1/tables/rename", renaming("x", "y"))
	wantAccess(t, s, "GET "+tablesOfN+"/y", "", "write "+own)

	expect(t, admin, 204, "DELETE "+tablesOfN+"/t", "")
	text, _ := json.Marshal(victim.Metadata)
	put(t, store, own+"/data/forged", string(text))
	expect(t, admin, 200, "POST /v1/namespaces/n/register", `{"name":"z","metadata-location":"s3://tidewater/`+own+`/data/forged"}`)
	wantAccess(t, s, "GET "+tablesOfN+"/z", "", "nothing")
}

// The creator of a staged table writes to its folder, and renews that access. It cannot use this to
// reach a table that exists, was dropped, or is created later.
func TestStagedTablesOpenOnlyNewFolders(t *testing.T) {
	store := mem()
	admin, made := setup(t, store)
	s := vending(t, store, nil, server.Create)
	const name, own = "x-0123abcd", "warehouse/n/x-0123abcd"
	renew := "GET " + tablesOfN + "/x/credentials?staged="
	wantAccess(t, s, "POST "+tablesOfN, tableAt("x", own, true), "write "+own)
	_, text, _ := ask(t, s, "POST", tablesOfN, tableAt("x", own, true), "Authorization", "Bearer x", delegation, "vended-credentials")
	ticket := regexp.MustCompile(`staged=([^"]*)`).FindStringSubmatch(text)[1]
	wantAccess(t, s, renew+ticket, "", "write "+own)

	// The ticket is for one folder, table, user, day and cluster. No other table gets the folder.
	wantAccess(t, s, renew+name, "", "403")
	wantAccess(t, s, renew+strings.Replace(ticket, "0123abcd", "00000000", 1), "", "403")
	wantAccess(t, s, "GET "+tablesOfN+"/y/credentials?staged="+ticket, "", "403")
	for _, other := range []func(*server.Config){
		func(c *server.Config) { c.Access = guard{secret: "x", suffix: "2"} },
		func(c *server.Config) { c.Now = func() time.Time { return time.Now().Add(25 * time.Hour) } },
		func(c *server.Config) { c.Key = func() []byte { return []byte("other") } },
	} {
		wantAccess(t, vending(t, store, other, server.Create), renew+ticket, "", "403")
	}
	wantAccess(t, s, "POST "+tablesOfN, tableAt("y", own, true), "403")
	wantAccess(t, s, "POST "+tablesOfN, tableAt("y", own, false), "403")

	wantAccess(t, vending(t, store, nil, server.Read, server.Write), renew+ticket, "", "403")
	wantAccess(t, vending(t, store, func(c *server.Config) { c.ReadOnly = true }, server.Create), renew+ticket, "", "403")
	wantAccess(t, s, "POST "+tablesOfN, tableAt("x", "warehouse/n/sub", true), "nothing")
	wantAccess(t, s, "POST "+tablesOfN, tableAt("x", "warehouse/n/*", true), "403")
	taken := path.Base(made.Metadata.Location())
	wantAccess(t, s, "GET "+tablesOfN+"/t/credentials?staged="+taken, "", "409")
	for range 2 {
		for _, folder := range []string{taken, taken + "/data/" + name, "sub/" + name, "../m/" + name, "..", "*-0123abcd"} {
			wantAccess(t, s, renew+folder, "", "403")
		}
		ask(t, admin, "DELETE", tablesOfN+"/t", "")
	}

	expect(t, admin, 200, "POST /v1/namespaces", `{"namespace":["n","`+name+`"]}`)
	later := parseLoaded(t, expect(t, admin, 200, "POST /v1/namespaces/n%1F"+name+"/tables", `{"name":"later",`+oneColumn+`}`))
	if strings.Contains(later.Metadata.Location, own) {
		t.Errorf("a new table is in the folder that was opened: %s", later.Metadata.Location)
	}
}

// Only an administrator reads what STS has answered, which names roles and accounts.
func TestAnswerOfSTSIsForAdministrators(t *testing.T) {
	sts := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, `<Error><Code>AccessDenied</Code><Message>role of account 1234</Message></Error>`, http.StatusForbidden)
	}))
	defer sts.Close()
	store := mem()
	setup(t, store)
	failing := func(c *server.Config) {
		bucket := objstore.Config{Endpoint: sts.URL, Bucket: "b", AccessKey: "k", SecretKey: "s"}
		c.Sessions, _ = vend.NewSessions(vend.SessionsConfig{Bucket: bucket, Now: time.Now})
	}
	renew := "GET " + tablesOfN + "/t/credentials"
	wantIn(t, expect(t, vending(t, store, failing, server.Read, server.AnyFile), 503, renew, ""), "account 1234")
	if text := expect(t, vending(t, store, failing, server.Read), 503, renew, ""); strings.Contains(text, "account 1234") || strings.Contains(text, sts.URL) {
		t.Errorf("a reader gets %s", text)
	}
}

// A table whose folder no policy can name loads without access, as other such tables do.
func TestTableWithoutAPolicyStillLoads(t *testing.T) {
	store := mem()
	admin, _ := setup(t, store)
	expect(t, admin, 200, "POST "+tablesOfN, tableAt("x", "warehouse"+strings.Repeat("/"+strings.Repeat("x", 200), 4)+"-0123abcd", false))
	wantAccess(t, vending(t, store, nil, server.Read), "GET "+tablesOfN+"/x", "", "nothing")
}

// No client gets keys that were not recorded. Refusals of keys are recorded, too.
func TestAccessIsRecordedFirst(t *testing.T) {
	store := mem()
	setup(t, store)
	var recorded []string
	var full error
	record := func(c *server.Config) {
		c.Delegated = func(_ *http.Request, d server.DelegationEvent) error {
			recorded = append(recorded, fmt.Sprintf("%s write=%t refused=%t", d.Table, d.Write, d.Refused))
			return full
		}
	}
	s := vending(t, store, record, server.Read, server.Write, server.Create)
	access(t, s, "POST "+tablesOfN, tableAt("x", "warehouse/n/x-0123abcd", true))
	access(t, vending(t, store, record, server.Read), "GET "+tablesOfN+"/t", "")
	wantAccess(t, vending(t, store, record), "GET "+tablesOfN+"/t/credentials", "", "403")
	if want := "[n.x write=true refused=false n.t write=false refused=false n.t write=false refused=true]"; fmt.Sprint(recorded) != want {
		t.Errorf("recorded %v, want %s", recorded, want)
	}
	full = errors.New("the audit log is full")
	wantAccess(t, s, "GET "+tablesOfN+"/t", "", "429")
	wantAccess(t, s, "GET "+tablesOfN+"/t/credentials", "", "429")
	wantAccess(t, s, "POST "+tablesOfN, tableAt("y", "warehouse/n/y-0123abcd", false), "nothing")
}

// A user cuts renames off before their last pointer. The reading of all folders then loads these
// tables, many at a time. They must not count as memory of the request that began it: that fails
// the request, and concurrent writes to its map end the process.
func TestUnfinishedRenamesFailNoSession(t *testing.T) {
	store := mem()
	_, made := setup(t, store)
	cut := open(t, &objstore.Fault{Store: store, Rule: func(c objstore.Call) objstore.Effect {
		if c.Op == objstore.OpPutIfAbsent && pointer(c.Key) && strings.HasSuffix(c.Key, "3") {
			return objstore.Effect{Err: objstore.ErrUnavailable}
		}
		return objstore.Effect{}
	}}, nil)
	// Each table weighs 10 MB, by the full names of its columns.
	heavy := strings.Replace(longNames(), strings.Repeat("n", 100_000), strings.Repeat("n", 1000), 1)
	for i := range 4 {
		heavy = fmt.Sprintf(`{"type":"struct","fields":[{"id":%d,"name":"%s","required":false,"type":%s}]}`, i+1, strings.Repeat("n", 1000), heavy)
	}
	for i := range 8 {
		expect(t, cut, 200, "POST "+tablesOfN, fmt.Sprintf(`{"name":"a%d","schema":%s}`, i, heavy))
		expect(t, cut, 204, "POST /v1/tables/rename", renaming(fmt.Sprint("a", i), fmt.Sprint("b", i)))
	}
	wantAccess(t, vending(t, store, nil, server.Read), "GET "+tablesOfN+"/t", "", "read "+strings.TrimPrefix(made.Metadata.Location(), "s3://tidewater/"))
}

// hanging is a store that answers no list.
type hanging struct{ objstore.Store }

func (hanging) List(ctx context.Context, _, _ string, _ int) (objstore.Page, error) {
	<-ctx.Done()
	return objstore.Page{}, ctx.Err()
}

// While the store hangs, an engine gets an answer before its usual timeout of 30 s.
func TestKeysAndViewsFailInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := open(t, hanging{}, func(c *server.Config) {
			bucket := objstore.Config{Bucket: "b", AccessKey: "k", SecretKey: "s"}
			c.Sessions, _ = vend.NewSessions(vend.SessionsConfig{Bucket: bucket, Now: time.Now})
			c.Signer, _ = vend.NewSigner(vend.SignerConfig{Bucket: bucket, Now: time.Now})
		})
		for _, request := range []string{"GET " + tablesOfN + "/t/credentials", "POST " + tablesOfN + "/t/sign", "GET " + views + "/v"} {
			began := time.Now()
			if expect(t, s, 503, request, ""); time.Since(began) >= 30*time.Second {
				t.Errorf("%s takes %s", request, time.Since(began))
			}
		}
	})
}

// The first reading of all folders may take longer than a request has. The next one goes on from
// there.
func TestSessionsComeInACatalogThatNoRequestCanRead(t *testing.T) {
	store := mem()
	admin, _ := setup(t, store)
	for i := range 200 {
		expect(t, admin, 200, "POST "+views, newView(fmt.Sprint("v", i), "select 1"))
	}
	var left atomic.Int64 // reads until the request's time is over
	s := vending(t, &objstore.Fault{Store: store, Rule: func(c objstore.Call) objstore.Effect {
		if c.Op == objstore.OpGet && left.Add(-1) < 0 {
			return objstore.Effect{Err: context.DeadlineExceeded}
		}
		return objstore.Effect{}
	}}, nil, server.Read)
	for range 50 {
		if left.Store(200); access(t, s, "GET "+tablesOfN+"/t/credentials", "") != "503" {
			return
		}
	}
	t.Error("no request gets a session")
}

// heldListing makes each listing of the whole catalog wait for a value.
type heldListing struct {
	objstore.Store
	next chan struct{}
}

func (h heldListing) List(ctx context.Context, prefix, after string, most int) (objstore.Page, error) {
	if strings.HasSuffix(prefix, "catalog/") {
		<-h.next
	}
	return h.Store.List(ctx, prefix, after, most)
}

func TestAccessDoesNotWaitForALongListing(t *testing.T) {
	store := heldListing{mem(), make(chan struct{}, 1)}
	_, made := setup(t, store.Store)
	var minutes atomic.Int64
	s := vending(t, store, func(c *server.Config) {
		c.Now = func() time.Time { return time.Now().Add(time.Duration(minutes.Load()) * time.Minute) }
	}, server.Read)
	store.next <- struct{}{}
	defer close(store.next)
	for range 2 {
		wantAccess(t, s, "GET "+tablesOfN+"/t", "", "read "+strings.TrimPrefix(made.Metadata.Location(), "s3://tidewater/"))
		minutes.Add(20)
	}
	if len(store.next) > 0 {
		t.Error("the catalog was never listed")
	}
}

// After a restart, another user's tables make the first reading of all folders long.
func TestAccessUsesTheSavedFoldersMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, saved, answer := mem(), []byte(nil), make(chan struct{})
		defer close(answer)
		admin, made := setup(t, store)
		start := func(store objstore.Store) *server.Server {
			return open(t, store, func(c *server.Config) {
				c.Access = guard{secret: "x", allowed: func(right server.Right, _ server.Target) bool { return right == server.Read }}
				c.Signer, _ = vend.NewSigner(vend.SignerConfig{Bucket: objstore.Config{Bucket: "tidewater", AccessKey: "k", SecretKey: "s"}, Now: time.Now})
				c.SavedFolders, c.SaveFolders = saved, func(b []byte) { saved = b }
			})
		}
		slow := slowRoot{Store: store, answer: answer}
		for _, shared := range []bool{false, true} {
			if shared {
				expect(t, admin, 200, "POST "+tablesOfN, tableAt("twin", strings.TrimPrefix(made.Metadata.Location(), "s3://tidewater/"), false))
			}
			if err := start(store).PrepareDelegation(t.Context()); err != nil {
				t.Fatal(err)
			}
			if _, err := start(slow).OwnFolder(t.Context(), "t", made.Metadata.Location()); (err != nil) != shared {
				t.Errorf("with a second table in the folder (%v): %v", shared, err)
			}
		}
		<-time.After(2 * time.Hour)
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		if _, err := start(slow).OwnFolder(ctx, "t", made.Metadata.Location()); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("with an old reading: %v", err)
		}
	})
}

// slowRoot delays the lists of a whole catalog until answer is closed.
type slowRoot struct {
	objstore.Store
	answer chan struct{}
}

func (s slowRoot) List(ctx context.Context, prefix, after string, limit int) (objstore.Page, error) {
	if strings.Count(prefix, "/") <= 2 {
		<-s.answer
		return objstore.Page{}, objstore.ErrUnavailable
	}
	return s.Store.List(ctx, prefix, after, limit)
}
