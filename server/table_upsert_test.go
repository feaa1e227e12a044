package server

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/tables"
	"tidewater/catalog/rest"
	"tidewater/internal/topicconfig"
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
	change(0, []byte(`{"n": 3}`), 10)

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
