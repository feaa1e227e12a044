package server

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/bucket/moving"
	"tidewater/recovery/offline"
	"tidewater/tiering/move"
)

func viewVersion(sql string) string {
	return fmt.Sprintf(`"view-version":{"version-id":1,"schema-id":0,"timestamp-ms":1,"summary":{},"default-namespace":["topics"],`+
		`"representations":[{"type":"sql","dialect":"spark","sql":%q}]}`, sql)
}

// newView is the request that creates a view.
func newView(name, sql string) string {
	return fmt.Sprintf(`{"name":%q,"schema":{"type":"struct","fields":[{"id":1,"name":"x","type":"long","required":false}]},%s}`, name, viewVersion(sql))
}

// catalogUser sends requests to a catalog.
type catalogUser struct {
	t          *testing.T
	client     *http.Client
	url, token string
}

func (n *node) catalogUser() catalogUser {
	return catalogUser{t: n.t, client: http.DefaultClient, url: "http://" + n.CatalogAddr()}
}

func (n *securedTables) catalogUser(user, password string) catalogUser {
	return catalogUser{n.t, n.http(), "https://" + n.CatalogAddr(), n.token(user, password)}
}

// want sends a request such as "GET namespaces", and returns the answer. It fails unless that has
// the status and the text.
func (u catalogUser) want(request, body string, status int, text string) string {
	u.t.Helper()
	method, path, _ := strings.Cut(request, " ")
	r, _ := http.NewRequestWithContext(u.t.Context(), method, u.url+"/v1/"+path, strings.NewReader(body))
	r.Header.Set("Authorization", "Bearer "+u.token)
	answer, err := u.client.Do(r)
	if err != nil {
		u.t.Fatal(err)
	}
	defer answer.Body.Close()
	got, _ := io.ReadAll(answer.Body)
	if answer.StatusCode != status || !strings.Contains(string(got), text) {
		u.t.Fatalf("%s: %d %s; want %d with %s", request, answer.StatusCode, got, status, text)
	}
	return string(got)
}

// A view stays, and can be replaced, after a promote, a restore, a restore to a past time and a
// bucket move. A read replica serves it.
func TestViewSurvivesItsCluster(t *testing.T) {
	w := newMoveWorld(t)
	n := openNode(t, w.configIn(t.TempDir()))
	n.topic("t", 1, tiered())
	n.untilMetadataHas("t")
	const view = "namespaces/ours/views/v"
	sql := "select 'first'"
	n.catalogUser().want("POST namespaces", `{"namespace":["ours"]}`, 200, "")
	n.catalogUser().want("POST namespaces/ours/views", newView("v", sql), 200, "")
	replace := func(stage string) {
		t.Helper()
		n.catalogUser().want("GET "+view, "", 200, sql)
		sql = "select '" + stage + "'"
		n.catalogUser().want("POST "+view, `{"updates":[{"action":"add-view-version",`+viewVersion(sql)+
			`},{"action":"set-current-view-version","view-version-id":-1}]}`, 200, sql)
	}
	restore := func(scope offline.Scope) {
		t.Helper()
		n.close()
		cfg := w.configIn(t.TempDir())
		if _, err := Restore(t.Context(), cfg, takeOverAt(scope), nil); err != nil {
			t.Fatal(err)
		}
		n = openNode(t, cfg)
	}

	source, replica := n, openNode(t, w.replicaConfig())
	replica.catalogUser().want("GET "+view, "", 200, sql)
	replica.catalogUser().want("DELETE "+view, "", 403, "read replica")
	n, _ = replica.promote(patient())
	replace("promoted")
	source.catalogUser().want("DELETE "+view, "", 403, "incarnation")
	source.close()

	n.untilInBucket()
	restore(offline.Scope{})
	n.fill("t", 0, 0, 1)
	n.untilInBucket()
	_, past := n.point()
	replace("restored")
	n.fill("t", 0, 1, 2)
	n.untilInBucket()
	restore(offline.Scope{At: past, Confirmed: true})
	replace("restored to the past")

	w.move(moving.Options{To: w.to, Progress: func(move.Progress) {}})
	if text := n.catalogUser().want("GET "+view, "", 200, `"location":"`+w.to); strings.Contains(text, "s3://") {
		t.Errorf("the view names the old bucket: %s", text)
	}
	replace("moved")
}

// A view has the ACLs of its own name. A topic whose table would have that name gives no right to
// it, and gets its table when the view is gone.
func TestViewHasTheACLsOfItsName(t *testing.T) {
	n := newSecuredTables(t, nil)
	admin, alice := n.catalogUser("admin", "first secret"), n.catalogUser("alice", "pencil")
	admin.want("GET namespaces/topics/tables/hers", "", 200, "")
	admin.want("POST namespaces/topics/views", newView("later", "select 'secret'"), 200, "")
	n.topic("later", 1, withTable())
	n.allow("later", kadm.OpAll)
	alice.want("GET namespaces/topics/views/later", "", 404, "NoSuchViewException")
	alice.want("DELETE namespaces/topics/views/later", "", 403, "Delete")
	alice.want("GET namespaces/topics/views", "", 200, `{"identifiers":[]}`)
	n.fill("later", 0, 0, 1)
	until(t, "the broker says why the topic has no table", func() error {
		if n.logged.count("drop or rename the view") == 0 {
			return fmt.Errorf("the log ends with %s", n.logged.tail())
		}
		return nil
	})

	n.allow("topics.", kadm.OpAll)
	alice.want("DELETE namespaces/topics/views/later", "", 204, "")
	boss := n.mustOpen("admin:first secret")
	until(t, "the topic has its table", func() error { return second(boss.LoadTable(t.Context(), topicTable("later"))) })
	// She cannot take the name of another topic's table, also while there is no such table.
	alice.want("POST namespaces/topics/views", newView("theirs__dlq", "select 1"), 403, "Create")
}

// A view has a name that a topic's tables would get. Dead letters, and the table of a deleted
// topic, then take their next name, as they do if an engine's table has it.
func TestViewStopsNoTableThatHasAnotherName(t *testing.T) {
	n := openNode(t, newWorld(t).config())
	first := n.topic("t", 1, withTable())
	n.fill("t", 0, 0, 1)
	n.freshen("t")
	engine := n.catalogUser()
	for _, name := range []string{"t__dlq", fmt.Sprintf("t__%x", first[:4])} {
		engine.want("POST namespaces/topics/views", newView(name, "select 1"), 200, "")
	}
	if _, err := n.admin.DeleteTopic(t.Context(), "t"); err != nil {
		t.Fatal(err)
	}
	props := withTable()
	props["tidewater.iceberg.mode"], props[schemaProperty] = "json", strictSchema
	next := n.topic("t", 1, props)
	k, _ := openClient(t, n.KafkaAddr()) // the first client knows the old topic's id
	if err := k.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte("no JSON")}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{fmt.Sprintf("t__%x", first[:]), fmt.Sprintf("t__dlq__%x", next[:4])} {
		until(t, "there is a table "+name, func() error { return second(n.tables.Catalog().LoadTable(t.Context(), topicTable(name))) })
	}
}

// The console shows views by their ACLs. Its statements for DuckDB use the catalog's keys.
func TestConsoleShowsViews(t *testing.T) {
	n := newSecuredTables(t, func(c *Config) { c.CatalogCredentials = []string{"sts"} })
	admin := n.catalogUser("admin", "first secret")
	admin.want("GET namespaces/topics/tables/hers", "", 200, "")
	for _, name := range []string{"open", "listed", "hidden"} {
		admin.want("POST namespaces/topics/views", newView(name, "select '<b>"+name+"'"), 200, "")
	}
	n.allow("topics.open", kadm.OpRead)
	n.allow("topics.listed", kadm.OpDescribe)
	n.allow("topics.none", kadm.OpRead)
	b := newBrowser(n.node)
	b.LogIn("alice", "pencil")
	b.Want("/tables", "", 200, "Views")
	b.Want("/tables/views", "", 200, "topics.open", "topics.listed", "!hidden")
	const view = "/tables/view?namespace=topics&name="
	b.Want(view+"open", "", 200, "select '<b>open'", "spark", "x long")
	b.Want(view+"listed", "", 403, "!select")
	b.Want(view+"none", "", 404)
	b.Want(view, "", 400)
	b.Want("/topics/hers/table/query", "", 200, "CLIENT_ID 'alice'", "/v1/oauth/tokens'", "!ACCESS_DELEGATION_MODE", "!keys to the bucket")
}
