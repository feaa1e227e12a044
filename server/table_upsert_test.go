package server

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/tables"
	"tidewater/catalog/rest"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/record"
	"tidewater/internal/testrace"
	"tidewater/internal/topicconfig"
	"tidewater/recovery/mount"
	"tidewater/recovery/offline"
	"tidewater/tiering/manifest"
)

// A compacted topic has a table with one row per key. A load sees each acked change, also after a
// restart, and after the topic has lost the property.
func TestTableWithOneRowPerKey(t *testing.T) {
	cfg := newWorld(t).config()
	cfg.CatalogAddr = "127.0.0.1:0"
	n := openNode(t, cfg)
	upserts := map[string]string{"cleanup.policy": "compact", topicconfig.TableUpsert: "key", topicconfig.TableFormatVersion: "3"}
	n.topic("t", 2, topicconfig.Merge(autoTable(), upserts))
	// change gives ten keys a value or a tombstone, and checks the rows after one load.
	change := func(first int, value []byte, want int64) {
		t.Helper()
		for key := first; key < first+10; key++ {
			r := &kgo.Record{Topic: "t", Partition: int32(key % 2), Key: fmt.Append(nil, key), Value: value}
			if err := n.client.ProduceSync(t.Context(), r).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
		engine, err := rest.Open(t.Context(), rest.Config{URI: "http://" + n.CatalogAddr(), Timeout: patience})
		if err != nil {
			t.Fatal(err)
		}
		if table, err := engine.LoadTable(t.Context(), tables.Ident("t", "topics")); err != nil || table.Metadata.Version() != 3 {
			t.Fatalf("load the table: %v", err)
		}
		if err := n.agrees("t", want); err != nil {
			t.Fatal(err)
		}
	}
	change(0, []byte(`{"n": 1}`), 10)
	change(5, []byte(`{"n": 2, "new": true}`), 15)
	n.close()
	n = openNode(t, cfg)
	change(8, nil, 8)

	// A dead letter is a problem until an operator accepts it.
	if err := n.client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Key: []byte("bad"), Value: []byte("no JSON")}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	change(0, []byte(`{"n": 3}`), 10)
	const letters = `tidewater_table_deviations{kind="dead_letters",topic="t"} 1`
	until(t, "the table deviates", n.measures(letters, "tidewater_tables_deviating 1"))
	if problems := fmt.Sprint(n.tables.Problems()); !strings.Contains(problems, "table resolve topics.t accept-deviations") {
		t.Errorf("the problems are %s", problems)
	}
	if err := n.tables.Resolve(t.Context(), tables.Ident("t", "topics"), snapshot.AcceptDeviations); err != nil {
		t.Fatal(err)
	}
	until(t, "the alert ends", n.measures(letters, "tidewater_tables_deviating 0"))

	alter := func(configs ...kadm.AlterConfig) error {
		got, err := kadm.NewClient(n.client).AlterTopicConfigs(t.Context(), configs, "t")
		if err != nil {
			t.Fatal(err)
		}
		return got[0].Err
	}
	none := kadm.AlterConfig{Op: kadm.DeleteConfig, Name: topicconfig.TableUpsert}
	if alter(none) == nil {
		t.Error("a compacted topic has a table with a row for each record")
	}
	if err := alter(none, kadm.AlterConfig{Op: kadm.DeleteConfig, Name: "cleanup.policy"}); err != nil {
		t.Fatal(err)
	}
	until(t, "the new table has a row for each record", func() error { return n.agrees("t", 40) })
}

// A topic is restored to a past time, compacted, and mounted in another cluster. Its table gets the
// rows back that later records had deleted, and continues.
func TestUpsertTableOutlivesRestoreCompactionAndMount(t *testing.T) {
	testrace.SkipSlow(t)
	w := newWorld(t)
	n := openNode(t, w.config())
	id := n.topic("t", 1, topicconfig.Merge(withTable(), map[string]string{topicconfig.TableUpsert: "key"}))
	var end record.Offset
	change := func(topic string, from, to int, value []byte, rows int64) {
		t.Helper()
		for key := from; key < to; key++ {
			r, err := n.client.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Key: fmt.Append(nil, key), Value: value}).First()
			if err != nil {
				t.Fatal(err)
			}
			end = record.Offset(r.Offset) + 1
		}
		until(t, "the table has the changes", func() error { return errors.Join(n.has(topic, rows), n.agrees(topic, rows)) })
	}
	change("t", 0, 10, []byte("old"), 10)
	change("t", 5, 12, []byte("new"), 12)
	_, at := n.point()
	change("t", 3, 9, nil, 6)
	n.close()

	cfg := w.config()
	if _, err := Restore(t.Context(), cfg, takeOverAt(offline.Scope{At: at, Confirmed: true}), nil); err != nil {
		t.Fatal(err)
	}
	n = openNode(t, cfg)
	change("t", 0, 0, nil, 12)
	change("t", 0, 2, nil, 10)
	n.setProps("t", map[string]string{"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0", "max.compaction.lag.ms": "200"})
	until(t, "the log is compacted", func() error {
		r := manifest.NewReader(n.bucket.Store(), manifest.Dir{Layout: n.bucket.Layout(), Topic: "t", ID: record.PartitionID{Topic: id}})
		if err := r.Load(t.Context()); err != nil || r.Current().Compaction.CleanTo < end {
			return fmt.Errorf("not yet: %w", err)
		}
		return n.agrees("t", 10)
	})

	n.mustJob(mount.Request{Action: mount.Unmount, Topic: "t"})
	n = openNode(t, w.config())
	n.mustJob(mount.Request{Action: mount.Mount, Topic: "t", As: "moved"})
	change("moved", 10, 13, []byte("moved"), 11)
}
