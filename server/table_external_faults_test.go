package server

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/admin"
	"tidewater/broker/tables"
	"tidewater/catalog"
	"tidewater/catalog/external"
	"tidewater/catalog/glue/gluetest"
	"tidewater/catalog/rest"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/testrace"
	"tidewater/internal/topicconfig"
	"tidewater/recovery/offline"
	"tidewater/test/testclient"
)

// withGlue adds the catalog aws to a broker's settings.
func withGlue(t *testing.T, cfg Config, aws *gluetest.Server) Config {
	keys := filepath.Join(t.TempDir(), "keys.yaml")
	if err := os.WriteFile(keys, []byte("{access-key: a, secret-key: b}"), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg.ExternalCatalogs = append(cfg.ExternalCatalogs,
		external.Entry{Name: "aws", Type: external.Glue, URI: aws.URL, Region: "r", Namespaces: []string{"*"}, KeysFile: keys})
	cfg.publishPause = 100 * time.Millisecond
	return cfg
}

func inGlue() map[string]string {
	return topicconfig.Merge(withTable(), map[string]string{topicconfig.TablePublish: "aws"})
}

// ownCatalog logs in to a broker's catalog as its commands do.
func ownCatalog(n *node, header map[string]string) *rest.Client {
	client, err := rest.Open(n.t.Context(), rest.Config{URI: "http://" + n.CatalogAddr(), Timeout: patience, Header: header})
	if err != nil {
		n.t.Fatal(err)
	}
	return client
}

// No new cluster runs, so nothing has fenced the old one in their catalog. Shows that it sends no
// commit there, although the bucket has records that the table lacks.
func TestFencedClusterCommitsNothingInAnExternalCatalog(t *testing.T) {
	w := newWorld(t)
	c := newTheirs(t)
	old := openNode(t, c.config(w))
	old.topic("t", 1, inTheirCatalog())
	old.fill("t", 0, 0, 3)
	until(t, "their table has the rows", func() error { return c.has("t", 3) })
	// Requests that are under way at the fence must not count, so all fail until the broker refuses.
	c.way.set(func(*http.Request) mishap { return busy })
	old.fill("t", 0, 3, 5)
	old.untilInBucket()
	if _, err := Restore(t.Context(), c.config(w), takeOver, nil); err != nil {
		t.Fatal(err)
	}
	refusals := func() error {
		got := fmt.Sprint(old.tables.Problems())
		return unless(strings.Contains(got, "has taken the table over"), got)
	}
	until(t, "the old cluster refuses", refusals)
	var posts atomic.Int64
	c.way.set(func(r *http.Request) mishap {
		if r.Method != http.MethodGet {
			posts.Add(1)
		}
		return pass
	})
	// The pause after the outage would stop a commit, too.
	until(t, "the old cluster reaches the catalog", func() error {
		_, _, err := old.tables.Inspect(t.Context(), old.controller.View().TopicByName("t"))
		return err
	})
	_, err := old.tables.Maintain(t.Context(), tables.Ident("t", "topics"), maintain.Job{Kind: maintain.JobOptimize}) // it runs a round first
	if err := errors.Join(refusals(), c.has("t", 3), unless(err != nil && posts.Load() == 0, "it has written")); err != nil {
		t.Error(err)
	}
}

// A restore ends although its settings lack the catalogs. The topics take records and keep them,
// and the tables continue when the settings are complete.
func TestRestoreWithoutTheCatalogsKeepsTheRecords(t *testing.T) {
	w := newWorld(t)
	c, aws := newTheirs(t), gluetest.New(t)
	n := openNode(t, withGlue(t, c.config(w), aws))
	for name, props := range map[string]map[string]string{"a": inTheirCatalog(), "b": inTheirCatalog(), "p": inGlue()} {
		n.topic(name, 1, props)
		n.fill(name, 0, 0, 3)
	}
	publishedBy := func(incarnation string) error {
		return unless(aws.Parameters("topics.p")["tidewater.incarnation"] == incarnation, "Glue lacks the table")
	}
	until(t, "the catalogs have the tables", func() error { return errors.Join(c.has("a", 3), c.has("b", 3), publishedBy("1")) })
	n.flush()
	n.close()

	cfg := c.config(w)
	cfg.ExternalCatalogs = nil
	if _, err := Restore(t.Context(), cfg, takeOver, nil); err != nil {
		t.Fatal(err)
	}
	n = openNode(t, cfg)
	n.fill("a", 0, 3, 5)
	n.fill("p", 0, 3, 5)
	n.wantTableProblem(`catalog theirs is missing or not allowed for 2 tables (topics.a, topics.b)`)
	n.wantTableProblem(`has no catalog "aws"`)
	newBrowser(n).Await("/tables", "topics.a fails in theirs", "topics.p not published to aws")
	n.setProps("a", map[string]string{"retention.ms": "1"}) // other changes are still possible
	if end, pinned := n.tables.Pin(n.idOf("a")); !pinned || end > 3 {
		t.Errorf("retention may delete up to offset %d (%t)", end, pinned)
	}
	until(t, "the published table continues", func() error { return n.has("p", 5) })
	n.close()

	cfg.ExternalCatalogs = c.config(w).ExternalCatalogs
	openNode(t, withGlue(t, cfg, aws))
	until(t, "the tables continue", func() error { return errors.Join(c.has("a", 5), c.has("b", 3), publishedBy("2")) })
}

// The longest names differ only at their end, which a name with a number lacks. Shows that each
// topic keeps its own table and dead letters, and that the commands find both.
func TestLongestTopicNamesWorkInOtherCatalogs(t *testing.T) {
	testrace.SkipSlow(t)
	w := newWorld(t)
	c, aws := newTheirs(t), gluetest.New(t)
	n := openNode(t, withGlue(t, c.config(w), aws))
	stem := strings.Repeat("n", 248)
	rows := map[string]int{stem + "a": 2, stem + "b": 3}
	for name, count := range rows {
		n.topic(name, 1, topicconfig.Merge(inTheirCatalog(), map[string]string{topicconfig.TableMode: "auto"}))
		for _, value := range append(strings.Fields(strings.Repeat("{} ", count)), "no JSON") {
			if err := n.client.ProduceSync(t.Context(), &kgo.Record{Topic: name, Value: []byte(value)}).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
	}
	n.topic(stem+"p", 1, inGlue())
	n.fill(stem+"p", 0, 0, 1)
	check := func() {
		for name, count := range rows {
			commands, ident := rest.Following{Client: ownCatalog(n, nil)}, tables.Ident(name, "topics")
			table, err := commands.LoadTable(t.Context(), ident)
			if err != nil || table.Metadata.CurrentSnapshot().Summary.Properties["total-records"] != fmt.Sprint(count) {
				t.Fatalf("the table of %s: %+v, %v", name[len(stem):], table, err)
			}
			if _, err := snapshot.DeadLetters(t.Context(), commands, ident, n.idOf(name).Topic); err != nil {
				t.Fatalf("verify does not find the dead letters: %v", err)
			}
		}
	}
	check()
	until(t, "Glue has the table", func() error { return unless(aws.Parameters("topics."+stem+"p") != nil, "not yet") })
	n.flush()
	_, at := n.point()
	n.close()
	cfg := withGlue(t, c.config(w), aws)
	if _, err := Restore(t.Context(), cfg, takeOverAt(offline.Scope{At: at, Confirmed: true}), nil); err != nil {
		t.Fatal(err)
	}
	n = openNode(t, cfg)
	check()
	if all, err := c.tables.Catalog().ListTables(t.Context(), catalog.Namespace{"topics"}); len(all) != 8 {
		t.Errorf("their catalog has %d tables, want two with dead letters for each topic: %v", len(all), err)
	}
}

// The console says where a table is, also while its catalog is away. The cluster's status then has
// one problem for all tables there.
func TestConsoleAndStatusShowTablesInOtherCatalogs(t *testing.T) {
	w := newWorld(t)
	c, aws := newTheirs(t), gluetest.New(t)
	n := openNode(t, withGlue(t, c.config(w), aws))
	n.topic("t", 1, inTheirCatalog())
	until(t, "an earlier topic has the name", func() error { return c.has("t", 0) })
	n.delete("t")
	n.client.PurgeTopicsFromClient("t")
	for name, props := range map[string]map[string]string{"t": inTheirCatalog(), "p": inGlue()} {
		n.topic(name, 1, props)
		n.fill(name, 0, 0, 3)
	}
	b := newBrowser(n)
	b.Await("/topics/t/table", "topics.t__2 is in the external catalog theirs", "s3://tidewater/theirs/", "from topics.t limit", "SELECT * FROM t ORDER")
	b.Await(testclient.QueryURL("SELECT count(*) FROM t"), "count(*) 3 ", "The table is in the catalog theirs", "!ATTACH")
	b.Await("/topics/t/table/files", ".parquet")
	b.Await("/topics/p/table", "topics.p is published to the Glue catalog aws", "Glue has the rows that the table had", "!failed")
	b.Await("/tables", "topics.t in theirs", "topics.p published to aws")

	aws.SetFault(func(string) gluetest.Fault { return gluetest.Denied })
	b.Await("/topics/p/table", "The last attempt failed", "AccessDeniedException")
	c.way.set(func(*http.Request) mishap { return busy })
	n.fill("t", 0, 3, 5)
	for i := range 4 {
		n.topic(fmt.Sprint("u", i), 1, inTheirCatalog())
	}
	n.wantTableProblem("commits to catalog theirs fail for 5 tables (topics.t, topics.u0, topics.u1 and 2 more). For example, ")
	if got := fmt.Sprint(n.problemsOfKind(admin.ProblemTable)); strings.Count(got, "writing table") != 1 || !strings.Contains(got, "503") {
		t.Errorf("the status has %s", got)
	}
	if failing := n.values("tables_failing")[""]; failing != 5 {
		t.Errorf("tables_failing is %v", failing)
	}
	b.Await("/tables", "topics.t fails in theirs", "topics.p not published to aws", "fail for 5 tables")
	b.Await("/tables", "topics.t fails in theirs not written")
	b.Await("/topics", "table not written", "!All topics are healthy")
	b.Want("/topics/t/table", "", http.StatusBadGateway, "Records that wait: 2.", "in the external catalog theirs", "The last attempt failed", "503")
}

// With the header of Tidewater's commands, a client gets external tables like the cluster's
// own, and never the table that a topic has left.
func TestCommandsListAndLoadExternalTables(t *testing.T) {
	w := newWorld(t)
	c := newTheirs(t)
	cfg := c.config(w)
	cfg.ExternalCatalogs[0].Namespaces = []string{"*"}
	n := openNode(t, cfg)
	for _, name := range []string{"moved", "own"} {
		n.topic(name, 1, withTable())
		n.fill(name, 0, 0, 2)
		until(t, "our table has the rows", func() error { return n.has(name, 2) })
	}
	n.setProps("moved", inTheirCatalog())
	n.fill("moved", 0, 2, 5)
	n.topic("far", 1, topicconfig.Merge(inTheirCatalog(), map[string]string{"tidewater.iceberg.namespace": "lake"}))
	commands, engine := ownCatalog(n, map[string]string{catalog.HeaderExternal: "true"}), ownCatalog(n, nil)
	listed := func(client *rest.Client, namespace string) (text string) {
		all, _ := client.List(t.Context(), catalog.Namespace{namespace}) // an error lists nothing
		for _, table := range all {
			text += table.Name + "@" + table.Catalog + " "
		}
		return text
	}
	if got := listed(commands, "topics") + listed(commands, "lake"); !strings.Contains(got, "moved@theirs ") || strings.Contains(got, "moved@ ") ||
		!strings.Contains(got, "own@ ") || !strings.Contains(got, "far@theirs") {
		t.Errorf("a command lists %s", got)
	}
	if got := listed(engine, "topics") + listed(engine, "lake"); strings.Contains(got, "theirs") {
		t.Errorf("an engine lists %s", got)
	}
	moved := tables.Ident("moved", "topics")
	if err := commands.DropTable(t.Context(), moved, false); !errors.Is(err, catalog.ErrInvalid) {
		t.Errorf("a command drops the old table: %v", err)
	}
	const name = `{"namespace":["topics"],"name":"moved"}`
	for path, body := range map[string]string{
		"transactions/commit":    `{"table-changes":[{"identifier":` + name + `,"updates":[{"action":"set-properties","updates":{"a":"b"}}]}]}`,
		"tables/rename":          `{"source":` + name + `,"destination":{"namespace":["topics"],"name":"other"}}`,
		"namespaces/lake/tables": `{"name":"far","schema":{"type":"struct","fields":[]}}`,
	} {
		change, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+n.CatalogAddr()+"/v1/"+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		change.Header.Set(catalog.HeaderExternal, "true")
		(&testclient.API{T: t, Client: http.DefaultClient}).Send(change, `400 {"error":{"message":"`+catalog.ErrInvalid.Error()+`: table `)
	}
	for client, want := range map[*rest.Client]string{commands: "5", engine: "2"} {
		table, err := client.LoadTable(t.Context(), moved)
		if err != nil || table.Metadata.CurrentSnapshot().Summary.Properties["total-records"] != want {
			t.Errorf("want %s rows: %+v, %v", want, table, err)
		}
	}
}

// A read replica, and a broker whose settings lack the catalog, cannot load an external table. They
// say where it is, and do not return the table that the topic has left.
func TestCommandsGetNoOldTableFromABrokerWithoutTheCatalog(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	cfg.ExternalCatalogs = external.Entries{{Name: "theirs", URI: "http://127.0.0.1:1", Namespaces: []string{"topics"}}}
	n := openNode(t, cfg)
	for _, name := range []string{"moved", "own"} {
		n.topic(name, 1, withTable())
		n.fill(name, 0, 0, 2)
		until(t, "our table has the rows", func() error { return n.has(name, 2) })
	}
	n.setProps("moved", inTheirCatalog())
	n.close()
	cfg.ExternalCatalogs = nil
	for remedy, n := range map[string]*node{"add it on every broker": openNode(t, cfg), "through the source": openNode(t, w.replicaConfig())} {
		until(t, "the broker says where the table is", func() error {
			_, err := rest.Following{Client: ownCatalog(n, nil)}.LoadTable(t.Context(), tables.Ident("moved", "topics"))
			got := fmt.Sprint(err)
			return unless(strings.Contains(got, "is in catalog theirs") && strings.Contains(got, remedy), got)
		})
		if _, err := (rest.Following{Client: ownCatalog(n, nil)}).LoadTable(t.Context(), tables.Ident("own", "topics")); err != nil {
			t.Error(err)
		}
	}
}

// The header of the commands gives a user nothing of a topic to which the user has no right.
func TestExternalTablesFollowTheACLsOfTheirTopics(t *testing.T) {
	c := newTheirs(t)
	n := newSecuredTables(t, func(cfg *Config) {
		cfg.Bucket = strings.Replace(cfg.Bucket, "?", "/ours?", 1)
		cfg.ExternalCatalogs = external.Entries{{Name: "theirs", URI: c.way.URL, Namespaces: []string{"*"}}}
	})
	for name, namespace := range map[string]string{"read": "topics", "described": "topics", "hidden": "secret"} {
		n.topic(name, 1, topicconfig.Merge(inTheirCatalog(), map[string]string{"tidewater.iceberg.namespace": namespace}))
	}
	n.allow("read", kadm.OpRead)
	n.allow("described", kadm.OpDescribe)
	alice, err := rest.Open(t.Context(), rest.Config{URI: "https://" + n.CatalogAddr(), Credential: "alice:pencil", HTTP: n.http(),
		Header: map[string]string{catalog.HeaderExternal: "true", "X-Iceberg-Access-Delegation": "vended-credentials"}})
	if err != nil {
		t.Fatal(err)
	}
	until(t, "she reads her table, without a key", func() error {
		table, err := alice.LoadTable(t.Context(), tables.Ident("read", "topics"))
		return errors.Join(err, unless(err != nil || table.Config["s3.secret-access-key"] == "", "she has a key"))
	})
	for _, ident := range []catalog.Ident{tables.Ident("described", "topics"), tables.Ident("hidden", "secret"), tables.Ident("hidden__dlq", "secret")} {
		if _, err := (rest.Following{Client: alice}).LoadTable(t.Context(), ident); !errors.Is(err, catalog.ErrDenied) {
			t.Errorf("she loads %s: %v", ident, err)
		}
	}
	if all, _ := alice.List(t.Context(), catalog.Namespace{"secret"}); len(all) > 0 { // an error lists nothing
		t.Errorf("she lists %v", all)
	}
}
