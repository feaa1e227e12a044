package commit

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"tidewater/catalog"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/record"
	"tidewater/schema/serde"
)

func newEventWorld(t *testing.T) *keyed {
	w := newKeyed(t, 1, 2)
	w.topic.PartitionSpec = ""
	w.topic.Mode, w.topic.Upsert = mode.Auto{Fixed: &columns.Type{Kind: columns.Struct, Overflow: true}}, mode.Debezium{}
	return w
}

// updateRows appends one batch with an update for each of the first n keys.
func (w *keyed) updateRows(n int, row func(id int) string) {
	batch := make([]icebergtest.Rec, n)
	for id := range batch {
		batch[id] = icebergtest.Rec{Time: 1, Key: fmt.Appendf(nil, `{"id":%d}`, id), Value: []byte(`{"op":"u","after":` + row(id) + `}`)}
	}
	w.parts[0].Append(batch...)
}

// All placeholders are in one table partition, but each of their values is in another one.
func TestCarriedValuesOpenFewPartitions(t *testing.T) {
	const keys = 20
	w := newEventWorld(t)
	w.updateRows(keys, func(id int) string { return fmt.Sprintf(`{"s":"v%d"}`, id) })
	w.drain(w.committer())
	w.topic.PartitionSpec = "(s)"
	c := w.committer()
	c.dispatcher.local.PartitionsMax = 1 // allows 16 values
	w.updateRows(keys, func(int) string { return fmt.Sprintf(`{"s":%q}`, serde.Placeholder) })
	if round, err := c.RunOnce(t.Context()); err != nil || round.Moved || c.upserter.shorter == 0 {
		t.Fatalf("the round was not shortened: %+v, %v", round, err)
	}
	w.drain(c)
	w.equal("table", w.rows(ident()), want(0, upTo(2 * keys)[keys:]...))
	if len(w.files()) != keys {
		t.Errorf("%d values are in %d files", keys, len(w.files()))
	}
}

func TestLongNamesOfPlaceholdersShortenTheRound(t *testing.T) {
	w := newEventWorld(t)
	c := w.committer()
	w.updateRows(1, func(int) string { return `{"s":"v"}` })
	w.drain(c)
	row := fmt.Sprintf(`{%q:%q}`, strings.Repeat("n", 1<<20), serde.Placeholder)
	w.updateRows(33, func(int) string { return row })
	if round, err := c.RunOnce(t.Context()); err != nil || round.Moved || c.upserter.shorter == 0 {
		t.Fatalf("the round was not shortened: %+v, %v", round, err)
	}
}

// Each field of a carried struct has an Arrow array of its own, even for one null.
func TestWideCarriedValuesShortenTheRound(t *testing.T) {
	w := newEventWorld(t)
	wide := &columns.Type{Kind: columns.Struct}
	for i := range 100 {
		wide.Fields = append(wide.Fields, columns.Field{Name: fmt.Sprint("f", i), Type: &columns.Type{Kind: columns.Int}})
	}
	byName := columns.Field{Name: "s", Type: &columns.Type{Kind: columns.Map, Elem: wide}}
	w.topic.Mode = mode.Auto{Fixed: &columns.Type{Kind: columns.Struct, Overflow: true, Fields: []columns.Field{byName}}}
	c := w.committer()
	w.updateRows(300, func(int) string { return `{"s":{"a":{"f0":1}}}` })
	w.drain(c)
	w.updateRows(300, func(int) string { return fmt.Sprintf(`{"s":{%q:{}}}`, serde.Placeholder) })
	if round, err := c.RunOnce(t.Context()); err != nil || round.Moved || c.upserter.shorter == 0 {
		t.Fatalf("the round was not shortened: %+v, %v", round, err)
	}
	w.drain(c)
	w.equal("table", w.rows(ident()), want(0, upTo(600)[300:]...))
}

func (w *keyed) failCommits() {
	w.catalog.Before = func(method string) error {
		if method == "commit" {
			return catalog.ErrUnavailable
		}
		return nil
	}
}

func TestFailedCommitKeepsOnlyWhatIsCounted(t *testing.T) {
	w := newEventWorld(t)
	c := w.committer()
	w.updateRows(2, func(int) string { return `{"s":"v"}` })
	w.drain(c)
	w.updateRows(1, func(int) string { return fmt.Sprintf(`{"s":%q}`, serde.Placeholder) })
	w.failCommits()
	if _, err := c.RunOnce(t.Context()); c.pending == nil {
		t.Fatalf("no round is pending: %v", err)
	}
	if x := c.pending.upserts; !x.plan.Carries() || x.first != nil {
		t.Errorf("Carries is %t, and the round keeps %d manifest entries", x.plan.Carries(), len(x.first))
	}
	if c.pending.main.Properties["large"] = strings.Repeat("x", 1<<20); unfinishedBytes(c) < 1<<20 {
		t.Error("the properties do not count")
	}
}

// Without room, a stopped table drops the properties that the choice sets. The choice still works.
func TestStoppedTablesShareALimit(t *testing.T) {
	w := newEventWorld(t)
	w.updateRows(1, func(int) string { return `{"s":"v"}` })
	c := w.committer()
	w.drain(c)
	key := "{" + strings.Repeat(`"`+strings.Repeat("<", 250)+`":1,`, 39) + `"id":1}`
	w.parts[0].Append(icebergtest.Rec{Time: 2, Key: []byte(key), Value: []byte(`{"op":"c","after":{"s":"v"},"source":{"table":"a","ts_ms":5}}`)})
	l := newLoop(t, c, LoopConfig{})
	l.cfg.Loaded.cached.Store(cachedBytesMax)
	_, err := l.round(t.Context())
	if l.limitLoaded(); !errors.Is(err, ErrStopped) || c.upserter.accept == nil || len(c.upserter.accept) > 0 {
		t.Fatalf("the table keeps %d bytes: %v", propertyBytes(c.upserter.accept), err)
	}
	if err := l.Resolve(t.Context(), snapshot.Accept); err != nil {
		t.Fatal(err)
	}
	w.equal("table", w.rows(ident()), want(0, 0, 1))
}

func TestDeletesOfChangedKeysShareALimit(t *testing.T) {
	w := newEventWorld(t)
	batch := make([]icebergtest.Rec, 600)
	for id := range batch {
		batch[id] = icebergtest.Rec{Time: 1, Key: fmt.Appendf(nil, `{"id":%d}`, id), Value: fmt.Appendf(nil, `{"op":"d","source":{"lsn":%d}}`, id+1),
			Headers: []record.Header{{Key: "__debezium.newkey", Value: []byte("x")}}}
	}
	w.parts[0].Append(batch...)
	c := w.committer()
	l := newLoop(t, c, LoopConfig{})
	w.drain(c)
	// Other tables fill the limit, and free it again.
	for i, others := range []int64{0, removalsBytesMax, -removalsBytesMax} {
		l.cfg.Loaded.removals.Add(others)
		if l.limitLoaded(); (l.removals > 0) != (i == 0) {
			t.Errorf("step %d: the table has %d bytes", i, l.removals)
		}
	}
}

// The delete of an old key takes its file out of the table. The bare entry is enough to read it.
func TestFormerFilesStayReadable(t *testing.T) {
	w := newEventWorld(t)
	c := w.committer()
	w.updateRows(1, func(int) string { return `{"s":"v"}` })
	w.drain(c)
	for id, e := range [][2]string{{"newkey", `"d"`}, {"oldkey", fmt.Sprintf(`"c","after":{"s":%q}`, serde.Placeholder)}} {
		w.parts[0].Append(icebergtest.Rec{Time: 2, Key: fmt.Appendf(nil, `{"id":%d}`, id), Value: []byte(`{"source":{"lsn":9},"op":` + e[1] + `}`),
			Headers: []record.Header{{Key: "__debezium." + e[0], Value: []byte("x")}}})
		w.drain(c)
	}
	if w.equal("table", w.rows(ident()), want(0, 2)); c.upserter.counts.uncarried > 0 {
		t.Error("the new key has lost its value")
	}
}

// A small event can stand for a long value from before the spec. Another spec ends the stop.
func TestCarriedValueMakesNoLongPartitionValue(t *testing.T) {
	w := newEventWorld(t)
	w.updateRows(1, func(int) string { return fmt.Sprintf(`{"s":%q}`, strings.Repeat("x", columns.PartitionBytesMax+1)) })
	w.drain(w.committer())
	w.topic.PartitionSpec = "(s)"
	c := w.committer()
	w.updateRows(1, func(int) string { return fmt.Sprintf(`{"s":%q}`, serde.Placeholder) })
	if _, err := c.RunOnce(t.Context()); !needsOperator(err) {
		t.Fatalf("got %v", err)
	}
	w.topic.PartitionSpec = "(truncate(4, s))"
	c.Configure(w.topic)
	w.drain(c)
	w.equal("table", w.rows(ident()), want(0, 1))
}
