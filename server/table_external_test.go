package server

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/broker/tables"
	"tidewater/catalog"
	"tidewater/catalog/external"
	"tidewater/catalog/glue"
	"tidewater/catalog/glue/gluetest"
	"tidewater/catalog/rest"
	"tidewater/iceberg/scan"
	"tidewater/internal/tablefile"
	"tidewater/internal/testrace"
	"tidewater/internal/topicconfig"
	"tidewater/recovery/mount"
	"tidewater/recovery/offline"
)

// theirs is another company's catalog: that of a second cluster, behind a way that can break.
type theirs struct {
	*node
	way *way
}

func newTheirs(t *testing.T) *theirs {
	w := newWorldOf(t)
	cfg := w.config()
	cfg.Bucket = strings.Replace(cfg.Bucket, "?", "/theirs?", 1)
	cfg.CatalogAccessKey, cfg.CatalogSecretKey = w.store.AccessKey(), w.store.SecretKey()
	n := openNode(t, cfg)
	return &theirs{n, newWay(t, "http://"+n.CatalogAddr())}
}

// config is that of a broker which knows the catalog. Both stores have a bucket of the same name,
// so the broker gets a prefix.
func (c *theirs) config(w *world) Config {
	cfg := w.config()
	cfg.Bucket = strings.Replace(cfg.Bucket, "?", "/ours?", 1)
	cfg.ExternalCatalogs = external.Entries{{Name: "theirs", URI: c.way.URL, Namespaces: []string{"topics"}}}
	return cfg
}

func inTheirCatalog() map[string]string {
	return topicconfig.Merge(withTable(), map[string]string{topicconfig.TableCatalog: "theirs", topicconfig.TargetLag: "200"})
}

// A topic's table lives in another catalog through lost replies, an outage, and both kinds of
// restore. The cluster's commands and the console find it.
func TestTableLivesInAnExternalCatalog(t *testing.T) {
	w := newWorld(t)
	c := newTheirs(t)
	n := openNode(t, c.config(w))
	var posts atomic.Int64
	c.way.set(func(r *http.Request) mishap {
		if r.Method == http.MethodPost && posts.Add(1)%2 == 0 {
			return lost
		}
		return pass
	})
	n.topic("t", 1, inTheirCatalog())
	for i := range 3 {
		n.fill("t", 0, 10*i, 10*i+10)
		until(t, "their table has the rows", func() error { return c.has("t", int64(10*i+10)) })
	}
	c.way.set(nil)
	_, at := n.point()
	n.fill("t", 0, 30, 40)
	own, err := rest.Open(t.Context(), rest.Config{URI: "http://" + n.CatalogAddr(), Timeout: patience})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := own.LoadTable(t.Context(), tables.Ident("t", "topics")); !errors.Is(err, catalog.ErrNoTable) {
		t.Errorf("the cluster's own catalog answers %v", err)
	}
	found, err := rest.Following{Client: own}.LoadTable(t.Context(), tables.Ident("t", "topics"))
	if err != nil || found.Config["s3.secret-access-key"] != "" || c.has("t", 40) != nil {
		t.Fatalf("a command gets %+v, or an old table: %v", found, err)
	}
	rows, _, err := n.tables.Inspect(t.Context(), n.controller.View().TopicByName("t"))
	if err != nil {
		t.Fatal(err)
	}
	if count, err := rows.Count(t.Context(), nil); err != nil || count != 40 {
		t.Errorf("the console counts %d rows: %v", count, err)
	}

	// The restore ends without the catalog, and the topic takes records.
	c.way.set(func(*http.Request) mishap { return busy })
	n.close()
	restore := func(scope offline.Scope) {
		cfg := c.config(w)
		if _, err := Restore(t.Context(), cfg, takeOverAt(scope), nil); err != nil {
			t.Fatal(err)
		}
		n = openNode(t, cfg)
	}
	restore(offline.Scope{})
	n.fill("t", 0, 40, 45)
	n.wantTableProblem("catalog theirs")
	c.way.set(nil)
	until(t, "the table continues", func() error { return c.has("t", 45) })

	n.close()
	restore(offline.Scope{At: at, Confirmed: true})
	until(t, "there is a new table", func() error { return errors.Join(c.has("t__2", 30), c.has("t", 45)) })
	n.wantTableProblem("topics.t is from before a restore to a past time")
}

// A topic moves to another catalog and is mounted. Each step makes a new table and leaves the old.
func TestChangeOfCatalogAndMountMakeNewTables(t *testing.T) {
	testrace.SkipSlow(t)
	w := newWorld(t)
	c := newTheirs(t)
	n := openNode(t, c.config(w))
	n.topic("t", 1, withTable())
	n.fill("t", 0, 0, 10)
	until(t, "our table has the rows", func() error { return n.has("t", 10) })
	n.setProps("t", inTheirCatalog())
	until(t, "their table has them", func() error { return c.has("t", 10) })
	n.fill("t", 0, 10, 15)
	n.mustJob(mount.Request{Action: mount.Unmount, Topic: "t"})
	n.mustJob(mount.Request{Action: mount.Mount, Topic: "t"})
	n.client.PurgeTopicsFromClient("t") // it has another id
	n.fill("t", 0, 15, 20)
	until(t, "each table has its rows", func() error { return errors.Join(n.has("t", 10), c.has("t", 15), c.has("t__2", 20)) })
}

// A catalog that hangs holds no worker, so other tables go on.
func TestHungCatalogStopsOnlyItsTables(t *testing.T) {
	w := newWorld(t)
	c := newTheirs(t)
	c.way.set(func(*http.Request) mishap { return hung })
	n := openNode(t, c.config(w))
	for i := range 24 {
		n.topic(fmt.Sprint("theirs", i), 1, inTheirCatalog())
	}
	n.topic("ours", 1, withTable())
	n.fill("ours", 0, 0, 10)
	until(t, "our table has the rows", func() error { return n.has("ours", 10) })
	if failed := n.logged.count("catalog theirs"); failed > 0 {
		t.Errorf("it has waited for the timeouts of %d requests", failed)
	}
}

// Only an administrator chooses a catalog, and only one that the broker's configuration allows.
func TestChoiceOfACatalogNeedsAlterOnTheCluster(t *testing.T) {
	n := newSecuredTables(t, func(cfg *Config) {
		cfg.ExternalCatalogs = external.Entries{{Name: "theirs", URI: "http://127.0.0.1:1", Namespaces: []string{"topics", "mine"}},
			{Name: "aws", Type: external.Glue, URI: "http://127.0.0.1:1", Region: "r", Namespaces: []string{"lake"}}}
	})
	n.allow("hers", kadm.OpAlterConfigs)
	n.allow("mine.", kadm.OpCreate)
	_, alice := openClient(t, n.KafkaAddr(), n.signer.as("alice", "pencil")...)
	set := func(who *kadm.Client, pairs ...string) (text string, _ error) {
		var changes []kadm.AlterConfig
		for i := 0; i < len(pairs); i += 2 {
			changes = append(changes, kadm.AlterConfig{Name: pairs[i], Value: &pairs[i+1]})
		}
		got, err := who.AlterTopicConfigs(t.Context(), changes, "hers")
		if err != nil {
			t.Fatal(err)
		}
		return got[0].ErrMessage, got[0].Err
	}
	for property, name := range map[string]string{topicconfig.TableCatalog: "theirs", topicconfig.TablePublish: "aws"} {
		if text, err := set(alice, property, name); !errors.Is(err, kerr.TopicAuthorizationFailed) || !strings.Contains(text, "Alter on the cluster") {
			t.Errorf("a user sets %s: %v: %s", property, err, text)
		}
		if text, err := set(n.admin, property, "missing"); !errors.Is(err, kerr.InvalidConfig) || !strings.Contains(text, "external-catalogs") {
			t.Errorf("%s names no catalog: %v: %s", property, err, text)
		}
	}
	if text, _ := set(n.admin, topicconfig.TablePublish, "aws"); !strings.Contains(text, "one of: lake") {
		t.Errorf("a namespace that is not allowed: %s", text)
	}
	if text, err := set(n.admin, topicconfig.TableCatalog, "theirs", topicconfig.AllowIncomplete, "true"); err != nil {
		t.Fatal(err, text)
	}
	if text, err := set(alice, topicconfig.TableMode, "disabled", "tidewater.iceberg.namespace", "mine"); !errors.Is(err, kerr.TopicAuthorizationFailed) {
		t.Errorf("a user chooses another namespace there: %v: %s", err, text)
	}
	for property, value := range map[string]string{topicconfig.TableUpsert: "key", topicconfig.TableCatalog: ""} {
		if text, err := set(alice, property, value); !errors.Is(err, kerr.TopicAuthorizationFailed) {
			t.Errorf("a user sets %s: %v: %s", property, err, text)
		}
	}
	if text, err := set(alice, "retention.ms", "-1"); err != nil {
		t.Errorf("a user can no longer change the topic: %v: %s", err, text)
	}
}

// Glue points at the table's newest rows, also after a restore, until the topic is deleted.
func TestTableIsPublishedToGlue(t *testing.T) {
	w, aws := newWorld(t), gluetest.New(t)
	open := func(cfg Config) *node { return openNode(t, withGlue(t, cfg, aws)) }
	n := open(w.config())
	published := func(want int64) func() error {
		return func() error {
			text, err := n.tableFiles().Read(t.Context(), aws.Parameters("topics.t")[glue.MetadataLocation])
			if err != nil {
				return err
			}
			meta, err := tablefile.Metadata(text)
			if err != nil {
				return err
			}
			rows, err := scan.At(n.tableFiles(), catalog.Ident{}, meta).Count(t.Context(), nil)
			return errors.Join(err, unless(rows == want, fmt.Sprint(rows, " rows")))
		}
	}
	n.topic("unpublished", 1, withTable())
	n.topic("t", 1, topicconfig.Merge(withTable(), map[string]string{topicconfig.TablePublish: "aws", "tidewater.iceberg.delete": "true"}))
	n.fill("t", 0, 0, 10)
	until(t, "Glue has the rows", published(10))
	_, at := n.point()
	n.fill("t", 0, 10, 20)
	until(t, "Glue has the new rows", published(20))
	n.close()

	cfg := w.config()
	if _, err := Restore(t.Context(), cfg, takeOverAt(offline.Scope{At: at, Confirmed: true}), nil); err != nil {
		t.Fatal(err)
	}
	cfg.DeleteGrace = time.Second // not before, since it is also the restore window
	n = open(cfg)
	until(t, "Glue has the restored table", published(10))
	pointer := aws.Parameters("topics.t")[glue.MetadataLocation]
	aws.SetParameter("topics.t", glue.MetadataLocation, "s3://elsewhere")
	n.wantTableProblem("another writer has changed topics.t")
	aws.SetParameter("topics.t", glue.MetadataLocation, pointer)
	if _, err := n.admin.DeleteTopics(t.Context(), "t"); err != nil {
		t.Fatal(err)
	}
	until(t, "Glue has no table", func() error {
		return unless(aws.Parameters("topics.t") == nil && aws.Parameters("topics.unpublished") == nil, "it has")
	})
}
