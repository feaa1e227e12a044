package server

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"tidewater/broker/cluster"
	"tidewater/recovery/mount"
	"tidewater/recovery/offline"
)

// withLongerTable creates topic t, whose table has the offsets 0 to 9 and whose log begins at 8.
func (n *node) withLongerTable(configs map[string]string) {
	n.t.Helper()
	n.topic("t", 1, configs)
	n.fill("t", 0, 0, 10)
	until(n.t, "the table has the records", func() error { return n.agrees("t", 10) })
	trim := kadm.Offsets{}
	trim.Add(kadm.Offset{Topic: "t", At: 8})
	if _, err := n.admin.DeleteRecords(n.t.Context(), trim); err != nil {
		n.t.Fatal(err)
	}
}

// A topic is deleted with its table, restored, and mounted in another cluster. Each new topic gets
// the rows that its log has lost, and the deleted table stays until they are copied.
func TestRestoredAndMountedTopicsKeepTheHistoryOfTheirTable(t *testing.T) {
	w := newWorld(t)
	n := openNode(t, w.config())
	configs := withTable()
	configs["tidewater.iceberg.delete"] = "true"
	n.withLongerTable(configs)
	n.point()
	deletion := &cluster.Deletion{Topic: n.controller.View().TopicByName("t").ID, Name: "t", Namespace: "topics"}
	n.delete("t")
	w.way.set(func(r *http.Request) mishap {
		if r.Method == http.MethodPut && strings.Contains(r.URL.Path, "__restoring_") {
			return expired
		}
		return pass
	})
	n.mustJob(mount.Request{Action: mount.Restore, Topic: "t"})
	if err := n.tables.Drop(t.Context(), deletion); !errors.Is(err, cluster.ErrNotReady) {
		t.Fatalf("the end of the grace period before the copy: %v", err)
	}
	w.way.all(pass)
	until(t, "the deleted topic's table goes", func() error { return n.tables.Drop(t.Context(), deletion) })
	if err := errors.Join(n.tables.Purge(t.Context()), n.has("t", 10)); err != nil {
		t.Fatal(err)
	}

	n.mustJob(mount.Request{Action: mount.Unmount, Topic: "t"})
	target := openNode(t, w.config())
	target.mustJob(mount.Request{Action: mount.Mount, Topic: "t", As: "moved"})
	target.fill("moved", 0, 10, 12)
	until(t, "the mounted topic has the history", func() error { return errors.Join(target.has("moved", 12), target.agrees("moved", 4), n.has("t", 10)) })
}

// A restore to a past time fails at its last write, and leaves the tables as they were. One that
// succeeds gives the topic the rows that its log has lost.
func TestOnlyACompleteRestoreReplacesATable(t *testing.T) {
	w := newWorld(t)
	old := openNode(t, w.config())
	old.withLongerTable(withTable())
	_, at := old.point()
	old.fill("t", 0, 10, 15)
	until(t, "the table has later rows", func() error { return old.has("t", 15) })
	last := old.bucket.Layout().At(2).MetadataPrefix()
	old.close()

	restore := func(scope offline.Scope) (Config, error) {
		cfg := w.config()
		_, err := Restore(t.Context(), cfg, takeOverAt(scope), nil)
		return cfg, err
	}
	w.way.set(func(r *http.Request) mishap {
		if r.Method == http.MethodPut && strings.Contains(r.URL.Path, last) {
			return expired
		}
		return pass
	})
	if _, err := restore(offline.Scope{At: at, Confirmed: true}); err == nil {
		t.Fatal("the restore did not fail")
	}
	for _, next := range []struct {
		scope  offline.Scope
		rows   int64
		tables int
	}{{offline.Scope{}, 15, 1}, {offline.Scope{At: at, Confirmed: true}, 10, 2}} {
		cfg, err := restore(next.scope)
		if err != nil {
			t.Fatal(err)
		}
		n := openNode(t, cfg)
		until(t, "the table has its history", func() error { return n.has("t", next.rows) })
		if all, err := n.tables.Catalog().ListTables(t.Context(), []string{"topics"}); len(all) != next.tables {
			t.Errorf("the tables are %v, want %d: %v", all, next.tables, err)
		}
		n.close()
	}
}
