package commit

import (
	"strings"
	"testing"
	"time"

	"tidewater/catalog"
)

// hideMetadata makes a table unreadable, until the result is called.
func (w *world) hideMetadata(id catalog.Ident) (repair func()) {
	w.t.Helper()
	got, err := w.tables().LoadTable(w.t.Context(), id)
	if err != nil {
		w.t.Fatal(err)
	}
	key, _ := w.fs().Key(got.MetadataLocation)
	body, err := w.mem.Get(w.t.Context(), key, 0, -1)
	if err != nil || w.mem.Delete(w.t.Context(), key) != nil {
		w.t.Fatal(err)
	}
	return func() { _ = w.mem.Put(w.t.Context(), key, body) }
}

// The old table of a mounted topic cannot be read. The new table waits, and gets the history when
// the old one is repaired.
func TestHistoryWaitsForAnUnreadableTable(t *testing.T) {
	w, pending := withHistory(t), false
	repair := w.hideMetadata(ident())
	c := w.mount(6, &pending)()
	w.wantStop(c, "cannot copy the history")
	repair()
	w.drain(c)
	w.equal("the table", w.rows(ident()), want(0, 0, 2, 4))
}

// The same holds for the topic's own table after a restore to a past time.
func TestRepairedTableGetsItsHistoryAfterARestore(t *testing.T) {
	w := newWorld(t, 1, false)
	w.real, w.clock = true, time.Now()
	w.commits(w.committer(), 4)
	repair := w.hideMetadata(ident())
	w.restoreTo(time.Now().Add(time.Second), 2)
	c := w.committer()
	if _, err := c.RunOnce(t.Context()); err == nil {
		t.Fatal("a round has succeeded without the table's metadata")
	}
	repair()
	w.drain(c)
	w.equal("the table", w.rows(ident()), want(0, 0, 1))
	w.equal("the old table", w.rows(named("flights__before_restore_2")), want(0, 0, 1, 2, 3))
}

// An operator gives up a file of the dead letters. That choice does not give up rows.
func TestAcceptCoversOnlyTheTableThatHasStopped(t *testing.T) {
	w, pending := withHistory(t), false
	for _, id := range []catalog.Ident{ident(), w.deadIdent()} {
		prefix, _ := w.fs().Key(w.load(id).Location() + "/data/")
		page, err := w.mem.List(t.Context(), prefix, "", 1)
		if err != nil || !strings.HasSuffix(page.Objects[0].Key, ".parquet") || w.mem.Delete(t.Context(), page.Objects[0].Key) != nil {
			t.Fatal(page, err)
		}
	}
	c := w.mount(6, &pending)()
	w.wantStop(c, "cannot copy the history")
	w.accept(c)
	_, _ = c.RunOnce(t.Context()) // it leaves the file out, and the next round plans again
	w.wantStop(c, "cannot copy the history")
	w.accept(c)
	w.drain(c)
}
