package server

import (
	"encoding/hex"
	"errors"
	"fmt"
	"testing"
	"time"

	"tidewater/catalog"
	"tidewater/iceberg/scan"
	"tidewater/internal/record"
)

// count is how many rows a table in the namespace topics has.
func (n *node) count(table string) (int64, error) {
	found, err := scan.Open(n.t.Context(), n.tables.Catalog(), n.tableFiles(), catalog.Ident{Namespace: catalog.Namespace{"topics"}, Name: table})
	if err != nil {
		return 0, err
	}
	return found.Count(n.t.Context(), nil)
}

func (n *node) has(table string, rows int64) error {
	if got, err := n.count(table); err != nil || got != rows {
		return fmt.Errorf("table %s has %d rows, want %d: %w", table, got, rows, err)
	}
	return nil
}

// aside is the name of a deleted topic's table when a later one has its name.
func aside(table string, id record.TopicID) string { return table + "__" + hex.EncodeToString(id[:4]) }

// A topic is deleted and made again by name: the new one's table begins empty, whatever the
// old one had, and retention is bound by what it has of the new log. The old table stays
// whole under another name, or with tidewater.iceberg.delete=true for the time of grace.
func TestTopicMadeAgainHasATableOfItsOwn(t *testing.T) {
	for _, del := range []string{"false", "true"} {
		t.Run("delete="+del, func(t *testing.T) {
			w := newWorld(t)
			cfg := w.config()
			n := openNode(t, cfg)
			configs := withTable()
			configs["tidewater.iceberg.delete"] = del
			old := n.topic("t", 1, configs)
			n.fill("t", 0, 0, 20)
			until(t, "the table has the old topic", func() error { return n.has("t", 20) })
			n.delete("t")
			id := n.topic("t", 1, configs)
			until(t, "the new topic has an empty table", func() error { return errors.Join(n.has("t", 0), n.has(aside("t", old), 20)) })
			p := record.PartitionID{Topic: id}
			if pin, ok := n.tables.Pin(p); !ok || pin != 0 {
				t.Fatalf("the pin is %d, %v; the table has nothing of the new topic", pin, ok)
			}
			n.client, n.admin = openClient(t, n.KafkaAddr()) // which has not met the old topic
			n.fill("t", 0, 0, 5)
			until(t, "the pin follows the new topic", func() error {
				if pin, ok := n.tables.Pin(p); !ok || pin != 5 {
					return errors.New("not yet")
				}
				return nil
			})
			if err := n.agrees("t", 5); err != nil {
				t.Fatal(err)
			}
			if len(n.controller.View().Deletions()) == 0 != (del == "false") {
				t.Fatalf("the controller has %d deletions", len(n.controller.View().Deletions()))
			}
			// A start finds what the last one had not finished.
			n.close()
			cfg.DeleteGrace = time.Millisecond
			n = openNode(t, cfg)
			if del == "false" {
				if err := errors.Join(n.has("t", 5), n.has(aside("t", old), 20)); err != nil {
					t.Fatal(err)
				}
				return
			}
			until(t, "the old table is gone", func() error {
				if _, err := n.count(aside("t", old)); !errors.Is(err, catalog.ErrNoTable) {
					return fmt.Errorf("it is there: %w", err)
				}
				return nil
			})
			until(t, "its files are gone, and no others", func() error {
				if found := w.objects(".parquet"); len(found) != 1 {
					return fmt.Errorf("%v are there", found)
				}
				return nil
			})
			if err := n.has("t", 5); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// One topic is called like the dead-letter table of another: both have their tables, whichever
// was made first, and the metrics count the dead letters.
func TestTopicNamedLikeDeadLettersHasItsTable(t *testing.T) {
	w := newWorld(t)
	n := openNode(t, w.config())
	strict := withTable()
	strict["tidewater.iceberg.mode"] = "json"
	strict["tidewater.iceberg.json.schema"] = `{"type": "object", "properties": {"a": {"type": "integer"}}}`
	n.topic("x__dlq", 1, withTable())
	n.topic("x", 1, strict)
	n.topic("y", 1, strict)
	n.fill("y", 0, 0, 3)
	until(t, "dead letters have the name", func() error { return n.has("y__dlq", 3) })
	n.topic("y__dlq", 1, withTable())
	for _, name := range []string{"x", "y"} {
		id := n.controller.View().TopicByName(name).ID
		n.fill(name+"__dlq", 0, 0, 2)
		if name == "x" {
			n.fill(name, 0, 0, 3)
		}
		until(t, "all have their rows", func() error {
			return errors.Join(n.has(name, 0), n.has(name+"__dlq", 2), n.has(aside(name+"__dlq", id), 3))
		})
		until(t, "dead letters are counted", n.measures(`tidewater_table_dead_letters_total{topic="`+name+`"} 3`))
		if err := errors.Join(n.agrees(name, 0), n.agrees(name+"__dlq", 2)); err != nil {
			t.Fatal(err)
		}
	}
}
