package commit

import (
	"fmt"
	"strings"
	"testing"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
)

func TestChangedSpecAppliesToNewFiles(t *testing.T) {
	w := newWorld(t, 1, true)
	w.real = true
	c, names := w.committer(), map[string]int{}
	steps := []struct {
		text string
		id   int
	}{{"", 0}, {"carrier", 1}, {"bucket(4, flight), carrier", 2}, {"bucket(8, flight)", 3}, {"", 0}, {"carrier", 1}}
	for _, step := range steps {
		w.topic.PartitionSpec = step.text
		c.Configure(w.topic)
		w.commitEach(c, `{"carrier": "UA", "flight": 7}`)
		if got := c.tables.Main.Spec.ID(); got != step.id {
			t.Fatalf("with %q, files are written by spec %d, want %d", step.text, got, step.id)
		}
		for _, f := range c.tables.Main.Spec.Fields() {
			names[f.Name] = f.FieldID
		}
	}
	if got := fmt.Sprint(names); got != "map[carrier:1000 flight_bucket:1001 flight_bucket_1002:1002]" {
		t.Errorf("the partition fields are %s", got)
	}
	if n, err := c.tables.Main.Rows().Count(t.Context(), ice.EqualTo(ice.Reference("flight"), int64(7))); int(n) != len(steps) || err != nil {
		t.Errorf("a query finds %d rows: %v", n, err)
	}
	w.update(icetable.NewSetDefaultSpecUpdate(3))
	if w.drain(w.committer()); w.load(ident()).DefaultPartitionSpec() != 3 {
		t.Error("a new committer has replaced the spec of an engine")
	}
}

func TestUpsertsReplaceRowsOfAnEarlierSpec(t *testing.T) {
	forEachVersion(t, 1, func(w *keyed) {
		for i, spec := range []string{"", "carrier", "bucket(2, kafka_key)"} {
			w.topic.PartitionSpec = spec
			w.put(0, "a", fmt.Sprint("U", i), fmt.Sprint("b", i), "AA")
			w.drain(w.committer())
			w.equalsModel()
		}
	})
}

func TestPropertyThatCannotApplyIsReported(t *testing.T) {
	w := newWorld(t, 1, false).auto("")
	c := w.committer()
	for i, step := range []struct {
		spec        string
		version     int
		value, want string
	}{
		{"", 3, `{"a": "x"}`, "<nil>"},
		{"day(a)", 3, `{"a": "x"}`, "wrong type"},
		{"b", 3, `{"a": "x"}`, "no column b"},
		{"b", 3, `{"b": "x"}`, "<nil>"},
		{"b", 2, `{"b": "x"}`, "cannot go back from version 3"},
	} {
		w.topic.PartitionSpec, w.topic.FormatVersion = step.spec, step.version
		c.Configure(w.topic)
		w.commitEach(c, step.value)
		if got := fmt.Sprint(c.Status().Unapplied); !strings.Contains(got, step.want) {
			t.Errorf("%+v: the status says %s", step, got)
		}
		w.equal("table", w.rows(ident()), want(0, upTo(i+1)...))
	}
}
