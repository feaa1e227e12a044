package server

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"tidewater/catalog"
	"tidewater/recovery/offline"
)

// A topic is deleted, and its name is used again. Shows that a restore to a time before that gives
// its table and its dead letters their names back, and says so.
func TestRestoredTopicGetsItsTableNamesBack(t *testing.T) {
	w := newWorld(t)
	old := openNode(t, w.config())
	strict := withTable() // every record is a dead letter
	strict["tidewater.iceberg.mode"], strict["tidewater.iceberg.delete"] = "json", "false"
	strict["tidewater.iceberg.json.schema"] = `{"type": "object", "properties": {"a": {"type": "integer"}}}`
	first := old.topic("t", 1, strict)
	old.fill("t", 0, 0, 3)
	until(t, "the first topic has dead letters", func() error { return old.has("t__dlq", 3) })
	_, at := old.point()
	old.delete("t")
	second := old.topic("t", 1, strict)
	old.client, old.admin = openClient(t, old.KafkaAddr()) // which has not met the first topic
	old.fill("t", 0, 0, 1)
	until(t, "the second topic has dead letters", func() error { return old.has("t__dlq", 1) })
	old.untilMetadataHas("t")
	old.close()

	cfg := w.config()
	var want []string
	for _, name := range []string{"topics.t", "topics.t__dlq"} {
		want = append(want, name+" to "+aside(name, second), aside(name, first)+" to "+name)
	}
	for _, dry := range []bool{true, false} {
		report, err := Restore(t.Context(), cfg, takeOverAt(offline.Scope{At: at, DryRun: dry, Confirmed: true}), nil)
		if err != nil {
			t.Fatal(err)
		}
		if len(report.Omitted)+len(report.SetAside) > 0 || !slices.Equal(report.Replaced, []string{"t"}) || !slices.Equal(report.Renamed, want) {
			t.Errorf("dry run %v: the report is %+v", dry, report)
		}
	}
	n := openNode(t, cfg)
	n.fill("t", 0, 3, 5)
	until(t, "the dead letters continue under their name", func() error {
		return errors.Join(n.has("t__dlq", 5), n.has(aside("t__dlq", second), 1), n.has(aside("t", second), 0), n.agrees("t", 0))
	})
}

// The names of tables that make room are shortened, so those of a long topic's two tables look
// alike. Shows that a restore does not swap them.
func TestRestoredTopicWithALongNameKeepsItsTablesApart(t *testing.T) {
	name := strings.Repeat("t", catalog.LevelBytesMax-len("__dlq"))
	w := newWorld(t)
	old := openNode(t, w.config())
	strict := withTable() // every record is a dead letter
	strict["tidewater.iceberg.mode"], strict["tidewater.iceberg.delete"] = "json", "false"
	strict["tidewater.iceberg.json.schema"] = `{"type": "object", "properties": {"a": {"type": "integer"}}}`
	old.topic(name, 1, strict)
	old.fill(name, 0, 0, 3)
	until(t, "the first topic has dead letters", func() error { return old.has(name+"__dlq", 3) })
	_, at := old.point()
	old.delete(name)
	old.topic(name, 1, strict)
	old.client, old.admin = openClient(t, old.KafkaAddr()) // which has not met the first topic
	old.fill(name, 0, 0, 1)
	until(t, "the second topic has dead letters", func() error { return old.has(name+"__dlq", 1) })
	old.untilMetadataHas(name)
	old.close()

	cfg := w.config()
	if _, err := Restore(t.Context(), cfg, takeOverAt(offline.Scope{At: at, Confirmed: true}), nil); err != nil {
		t.Fatal(err)
	}
	n := openNode(t, cfg)
	until(t, "each table has its name", func() error { return errors.Join(n.has(name+"__dlq", 3), n.has(name, 0)) })
}
