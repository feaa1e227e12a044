package commit

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"tidewater/catalog"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/internal/testrace"
)

func named(name string) catalog.Ident {
	return catalog.Ident{Namespace: ident().Namespace, Name: name}
}

// A topic is deleted and made again: its table begins empty, and the old one is kept whole
// under another name, as its dead letters are. This holds from one topic to the next.
func TestTopicMadeAgainBeginsWithAnEmptyTable(t *testing.T) {
	w := newWorld(t, 1, true)
	w.parts[0].AppendValues(`{"carrier": "UA"}`, `bad`, `{"carrier": "AA"}`)
	w.drain(w.committer())
	w.again()
	w.parts[0].AppendValues(`bad`)
	w.drain(w.committer())
	w.again()
	w.drain(w.committer())
	w.equal("table", w.rows(ident()))
	w.equal("dead letters", w.rows(w.deadIdent()))
	w.equal("first table", w.rows(named("flights__01000000")), want(0, 0, 2))
	w.equal("first dead letters", w.rows(named("flights__dlq__01000000")), want(0, 1))
	w.equal("second table", w.rows(named("flights__02000000")))
	w.equal("second dead letters", w.rows(named("flights__dlq__02000000")), want(0, 0))
}

// The process ends at any call of the store while old tables make room for a new topic's:
// the next committer finishes it, and no table is lost.
func TestCrashWhileOldTablesMakeRoom(t *testing.T) {
	testrace.SkipSlow(t)
	for n := 1; ; n++ {
		w := newWorld(t, 1, true)
		w.real = true
		w.parts[0].AppendValues(`{"carrier": "UA"}`, `bad`)
		w.drain(w.committer())
		w.again()
		w.parts[0].AppendValues(`bad`, `{"carrier": "UA"}`, `{"carrier": "B6"}`)
		calls := 0
		w.store.Before = func(objstore.Call) {
			if calls++; calls == n {
				panic(crash{})
			}
		}
		crashed := until(func() { w.drain(w.committer()) })
		w.store.Before = nil
		w.drain(w.committer())
		what := fmt.Sprintf(" after a crash at call %d", n)
		w.equal("table"+what, w.rows(ident()), want(0, 1, 2))
		w.equal("dead letters"+what, w.rows(w.deadIdent()), want(0, 0))
		w.equal("old table"+what, w.rows(named("flights__01000000")), want(0, 0))
		w.equal("old dead letters"+what, w.rows(named("flights__dlq__01000000")), want(0, 1))
		if !crashed {
			return
		}
	}
}

// The broker of a deleted topic is cut off from the others and goes on. It finds the next
// topic's table, cannot tell that the topic exists, and leaves the table alone.
func TestCutOffCommitterDoesNotTakeTheNextTopicsTable(t *testing.T) {
	w := newWorld(t, 1, false)
	old := w.committer()
	w.parts[0].AppendValues("a", "b")
	w.drain(old)
	w.again()
	w.live = map[record.TopicID]bool{w.owner.Topic: true}
	w.parts[0].AppendValues("new")
	w.drain(w.committer())
	old.ready = false
	if _, err := old.RunOnce(context.Background()); err == nil || !strings.Contains(err.Error(), "by the newest state") {
		t.Fatalf("the old topic's committer got %v", err)
	}
	w.equal("table", w.rows(ident()), want(0, 0))
	if err := w.catalog.DropTable(t.Context(), ident(), true); err != nil {
		t.Fatal(err)
	}
	if _, err := old.RunOnce(context.Background()); err == nil || !strings.Contains(err.Error(), "by the newest state") {
		t.Fatalf("without a table the old topic's committer got %v", err)
	}
}

// A topic has the name of another one's dead-letter table. Whichever comes second, both have
// all of their rows, before and after a restart.
func TestTopicNamedLikeDeadLetters(t *testing.T) {
	for _, deadFirst := range []bool{true, false} {
		w := newWorld(t, 1, true)
		w.parts[0].AppendValues(`{"carrier": "UA"}`, `bad`)
		other := icebergtest.NewPartition(record.TopicID{2}, 0)
		other.AppendValues("a", "b", "c")
		open := func() *Committer {
			cfg := w.config()
			cfg.Ident, cfg.Owner.Topic, cfg.Topic = w.deadIdent(), other.ID().Topic, Topic{Mode: mode.KeyValue{}}
			cfg.Sources = func() []translate.Source { return []translate.Source{other} }
			cfg.BucketEnd = func(record.PartitionID) record.Offset { return other.End() }
			c, err := New(cfg)
			if err != nil {
				t.Fatal(err)
			}
			return c
		}
		letters, topic := w.committer(), open()
		if deadFirst {
			w.drain(letters)
		}
		w.drain(topic)
		w.parts[0].AppendValues(`bad`, `{"carrier": "AA"}`)
		for range 4 {
			_, _ = letters.RunOnce(context.Background()) // the first may find that its table moved
		}
		w.drain(letters)
		for range 2 {
			w.equal("table", w.rows(ident()), want(0, 0, 3))
			w.equal("table of the topic named like dead letters", w.rows(w.deadIdent()), want(0, 0, 1, 2))
			w.equal("dead letters", w.rows(named("flights__dlq__01000000")), want(0, 1, 2))
			w.drain(w.committer())
			w.drain(open())
		}
	}
}

// Somebody made a table with the name of a topic's dead letters: they get another.
func TestDeadLettersGetAFreeName(t *testing.T) {
	w := newWorld(t, 1, true)
	if _, err := w.catalog.CreateTable(t.Context(), catalog.CreateRequest{Ident: w.deadIdent(), Schema: columns.TableSchema(columns.KeyValue())}); err != nil {
		t.Fatal(err)
	}
	w.parts[0].AppendValues(`{"carrier": "UA"}`, `bad`)
	w.drain(w.committer())
	w.equal("dead letters", w.rows(named("flights__dlq__01000000")), want(0, 1))
	found, err := snapshot.DeadLetters(t.Context(), w.catalog, ident(), w.owner.Topic)
	if err != nil || found.Ident.Name != "flights__dlq__01000000" {
		t.Fatalf("found %v, %v", found, err)
	}
	if _, err := snapshot.DeadLetters(t.Context(), w.catalog, ident(), record.TopicID{9}); !errors.Is(err, catalog.ErrNoTable) {
		t.Fatalf("the dead letters of a topic without any: %v", err)
	}
}
