package commit

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/history"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/internal/testrace"
)

// withAbortedTransaction returns a world after a restore that has aborted a transaction which the
// table has. Before the restore, change has run.
//
//	offset  0  1  2  3  4  5  6       7  8
//	        a  T  b  T  c  d  marker  e  f
func withAbortedTransaction(t *testing.T, change func(*world)) *world {
	w := newWorld(t, 1, false)
	w.real, w.clock = true, time.Now()
	write := func(commit bool) {
		p := icebergtest.NewPartition(w.owner.Topic, 0)
		p.AppendValues("a")
		p.AppendTxn(7, icebergtest.Rec{Value: []byte("T")})
		p.AppendValues("b")
		p.AppendTxn(7, icebergtest.Rec{Value: []byte("T")})
		p.AppendValues("c", "d")
		p.EndTxn(7, commit)
		p.AppendValues("e")
		p.AppendValues("f")
		w.parts[0] = p
	}
	write(true)
	w.drain(w.committer())
	change(w)
	write(false)
	w.restore(9)
	w.forks[0] = history.Fork{End: 9, Uncommitted: []record.Offset{1}}
	return w
}

// However a topic is restored, its table loses the rows of an aborted transaction and no others.
// The rows behind it that an engine has deleted stay deleted.
func TestAbortedTransactionBringsNoDeletedRowBack(t *testing.T) {
	testrace.SkipSlow(t)
	restores := map[string]func(w *world) *Committer{
		"newest state": func(w *world) *Committer { return w.committer() },
		"past time": func(w *world) *Committer {
			later := time.Now().Add(time.Second)
			w.parts[0].Cut(8)
			w.forks[0] = history.Fork{End: 8, Uncommitted: []record.Offset{1}, Base: 1, Pasts: []history.PointInTime{{Source: 1, At: later, Restored: later}}}
			w.parts[0].AppendValues("x")
			return w.committer()
		},
		"lost record": func(w *world) *Committer {
			w.parts[0].Cut(8)
			w.forks[0] = history.Fork{End: 8, Uncommitted: []record.Offset{1}}
			w.parts[0].AppendValues("x")
			c := w.committer()
			w.wantStop(c, "the log has lost records")
			w.accept(c)
			return c
		},
	}
	for way, remove := range waysToDelete {
		for name, restore := range restores {
			t.Run(way+"/"+name, func(t *testing.T) {
				w := withAbortedTransaction(t, func(w *world) { remove(w, 4) })
				w.drain(restore(w))
				w.equal("the table", w.rows(ident()), want(0, 0, 2, 5, 7, 8))
				w.parts[0].AppendValues("y")
				w.drain(w.committer())
				w.equal("the table after a restart", w.rows(ident()), want(0, 0, 2, 5, 7, 8, 9))
			})
		}
	}
}

// An engine has deleted the first row of the aborted transaction. The other row goes, too.
func TestAbortedTransactionGoesWithoutItsFirstRow(t *testing.T) {
	w := withAbortedTransaction(t, func(w *world) { w.delete(offsetIs(1)) })
	w.drain(w.committer())
	w.equal("the table", w.rows(ident()), want(0, 0, 2, 4, 5, 7, 8))
}

// The fork does not list the records, and the log no longer says which of the
// first rows are aborted. None of them stays.
func TestAbortedTransactionGoesAfterItsRecords(t *testing.T) {
	w := withAbortedTransaction(t, func(*world) {})
	w.parts[0].Trim(3)
	w.drain(w.committer())
	w.equal("the table", w.rows(ident()), want(0, 0, 4, 5, 7, 8))
}

// The broker's replica does not have the whole transaction yet. The table waits, and retention
// keeps the records that it needs.
func TestAbortedTransactionWaitsForItsLog(t *testing.T) {
	w := withAbortedTransaction(t, func(*world) {})
	whole, c := w.parts[0], w.committer()
	w.parts[0] = icebergtest.NewPartition(w.owner.Topic, 0)
	if _, err := c.RunOnce(t.Context()); !errors.Is(err, snapshot.ErrLogUnread) || ends(c)[0] != 9 || c.Status().Offsets.Marks[0].End != 1 {
		t.Fatalf("the round returns %v, and the status is %v", err, c.Status().Offsets)
	}
	w.parts[0] = whole
	w.drain(c)
	w.equal("the table", w.rows(ident()), want(0, 0, 2, 4, 5, 7, 8))
	if end := c.Status().Offsets.Marks[0].End; end != 9 {
		t.Errorf("retention keeps the records from offset %d on", end)
	}
}

// The dead letters of an aborted transaction go, too. That also holds if the topic's table
// alone has format version 3.
func TestAbortedTransactionLosesItsDeadLetters(t *testing.T) {
	for _, version := range []int{2, 3} {
		w := newWorld(t, 1, true)
		w.real, w.clock = true, time.Now()
		write := func(commit bool) {
			w.parts[0] = icebergtest.NewPartition(w.owner.Topic, 0)
			w.parts[0].AppendTxn(7, icebergtest.Rec{Value: []byte("bad")}, icebergtest.Rec{Value: []byte(`{"carrier": "UA"}`)})
			w.parts[0].AppendValues("bad", `{"carrier": "AA"}`)
			w.parts[0].EndTxn(7, commit)
		}
		write(true)
		w.drain(w.committer())
		w.update(icetable.NewUpgradeFormatVersionUpdate(version))
		write(false)
		w.restore(5)
		w.forks[0] = history.Fork{End: 5, Uncommitted: []record.Offset{0}}
		w.drain(w.committer())
		w.equal("the table", w.rows(ident()), want(0, 3))
		w.equal("the dead letters", w.rows(w.deadIdent()), want(0, 2))
	}
}

// listAborted has the fork list the records of withAbortedTransaction.
func (w *world) listAborted() {
	f := w.forks[0]
	f.Aborted = map[record.Offset][]translate.Span{1: {{From: 1, To: 2}, {From: 3, To: 4}}}
	w.forks[0] = f
}

// match does what a restore does with the tables, and returns those that it has renamed.
func (w *world) match() ([]string, error) {
	cfg := w.config()
	if err := cfg.Validate(); err != nil {
		w.t.Fatal(err)
	}
	cfg.Sources = nil
	replaced, _, err := history.Match(w.t.Context(), &cfg.Config, &cfg.History, nil)
	return replaced, err
}

// When a restore has ended, no table with the topic's name has aborted rows. Rows that an engine
// has deleted stay deleted. No committed row is lost, although a client deletes all records before
// the first round.
func TestRestoreLeavesNoAbortedRowAndLosesNoOther(t *testing.T) {
	for way, remove := range waysToDelete {
		for _, past := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/past %v", way, past), func(t *testing.T) {
				w := withAbortedTransaction(t, func(w *world) { remove(w, 4) })
				if later := time.Now().Add(time.Second); past {
					w.forks[0] = history.Fork{End: 9, Uncommitted: []record.Offset{1}, Base: 1,
						Pasts: []history.PointInTime{{Source: 1, At: later, Restored: later}}}
				}
				w.listAborted()
				replaced, err := w.match()
				if err != nil || past != (len(replaced) > 0) {
					t.Fatalf("the restore renames %v: %v", replaced, err)
				}
				if _, err := w.tables().LoadTable(t.Context(), ident()); !snapshot.NoTable(err) {
					w.equal("the table after the restore", w.rows(ident()), want(0, 0, 2, 5, 7, 8))
				}
				w.parts[0].Trim(9)
				w.drain(w.committer())
				w.equal("the table", w.rows(ident()), want(0, 0, 2, 5, 7, 8))
			})
		}
	}
}

// A restore cannot remove the aborted rows in place: a file is missing, or the fork does not list
// them. The table loses its name, and the restore succeeds.
func TestRestoreHidesAbortedRowsThatItCannotRemove(t *testing.T) {
	for _, missing := range []bool{true, false} {
		w := withAbortedTransaction(t, func(*world) {})
		if key, _ := w.fs().Key(w.files()[0].FilePath()); missing {
			w.listAborted()
			_ = w.mem.Delete(t.Context(), key)
		}
		replaced, err := w.match()
		if _, errLoad := w.tables().LoadTable(t.Context(), ident()); err != nil || len(replaced) != 1 || !snapshot.NoTable(errLoad) {
			t.Fatalf("the restore renames %v: %v; a load returns %v", replaced, err, errLoad)
		}
		if missing {
			w.wantStop(w.committer(), "cannot copy the history")
			continue
		}
		w.drain(w.committer())
		w.equal("the table", w.rows(ident()), want(0, 0, 2, 4, 5, 7, 8))
	}
}

// An outage of the bucket is no fault of the table. It fails the restore, and the next one removes
// the rows.
func TestRestoreFailsIfTheBucketKeepsAbortedRows(t *testing.T) {
	w := withAbortedTransaction(t, func(*world) {})
	w.listAborted()
	w.store.Rule = func(call objstore.Call) (e objstore.Effect) {
		if call.Write() {
			e.Err = objstore.ErrUnavailable
		}
		return e
	}
	if replaced, err := w.match(); err == nil || !snapshot.Outage(t.Context(), err) || len(replaced) > 0 {
		t.Fatalf("the restore renames %v: %v", replaced, err)
	}
	w.store.Rule = nil
	if _, err := w.match(); err != nil {
		t.Fatal(err)
	}
	w.equal("the table", w.rows(ident()), want(0, 0, 2, 4, 5, 7, 8))
}

// useUpSequence stores a snapshot with the highest sequence number, as a user can.
func (w *world) useUpSequence() {
	got, err := w.tables().LoadTable(w.t.Context(), ident())
	if err != nil {
		w.t.Fatal(err)
	}
	parent := got.Metadata.CurrentSnapshot()
	w.update(icetable.NewAddSnapshotUpdate(&icetable.Snapshot{SnapshotID: 7, ParentSnapshotID: &parent.SnapshotID, SequenceNumber: math.MaxInt64,
		TimestampMs: got.Metadata.LastUpdatedMillis(), ManifestList: parent.ManifestList, Summary: &icetable.Summary{Operation: icetable.OpAppend}}))
}

// No attempt can remove the aborted rows from the table. The restore succeeds, and a copy replaces
// the table.
func TestRestoreReplacesTableThatRefusesEveryCommit(t *testing.T) {
	for name, spoil := range map[string]func(*world){
		"no sequence number is left": (*world).useUpSequence,
		"the bucket denies its files": func(w *world) {
			w.store.Rule = func(call objstore.Call) (e objstore.Effect) {
				if strings.HasSuffix(call.Key, ".parquet") {
					e.Err = objstore.ErrDenied
				}
				return e
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := withAbortedTransaction(t, spoil)
			w.listAborted()
			if replaced, err := w.match(); err != nil || len(replaced) != 1 {
				t.Fatalf("the restore renames %v: %v", replaced, err)
			}
			w.store.Rule = nil
			w.drain(w.committer())
			w.equal("the table", w.rows(ident()), want(0, 0, 2, 4, 5, 7, 8))
		})
	}
}

// A table that can take no further snapshot stops, and says why.
func TestTableWithoutSequenceNumbersStops(t *testing.T) {
	w := newWorld(t, 1, false)
	w.real, w.clock = true, time.Now()
	w.parts[0].AppendValues("a")
	w.drain(w.committer())
	w.useUpSequence()
	w.parts[0].AppendValues("b")
	var stopped *snapshot.StoppedError
	if _, err := w.committer().RunOnce(t.Context()); !errors.As(err, &stopped) || !strings.Contains(stopped.Reason, "sequence number") {
		t.Fatalf("the round returns %v", err)
	}
}

// Incarnation 2 aborts a transaction and commits no new row. Incarnation 3 goes back to the log of
// incarnation 1 and keeps the transaction, so its table has the rows again.
func TestAbortedRowsComeBackWithTheirTransaction(t *testing.T) {
	match := func(w *world) {
		if _, err := w.match(); err != nil {
			w.t.Fatal(err)
		}
	}
	for name, remove := range map[string]func(*world){
		"the restore removes them":   func(w *world) { w.listAborted(); match(w) },
		"the committer removes them": func(w *world) { w.drain(w.committer()) },
		"the fork lists only some": func(w *world) {
			w.forks[0] = history.Fork{End: 9, Uncommitted: []record.Offset{1, 3}, Aborted: map[record.Offset][]translate.Span{1: {{From: 1, To: 2}}}}
			match(w)
		},
	} {
		t.Run(name, func(t *testing.T) {
			var committed *icebergtest.Partition
			w := withAbortedTransaction(t, func(w *world) { committed = w.parts[0] })
			remove(w)
			w.parts[0], w.owner.Incarnation = committed, 3
			cfg, later := w.config(), time.Now().Add(time.Second)
			cfg.History.Forks = func(_ context.Context, incarnation uint64) (map[int32]history.Fork, bool, error) {
				// The log of incarnation 2 differs from the transaction's first record on.
				end := map[uint64]record.Offset{1: 9, 2: 1}[incarnation]
				return map[int32]history.Fork{0: {End: end, Base: 1, Pasts: []history.PointInTime{{Source: 1, At: later, Restored: later}}}}, true, nil
			}
			c, err := New(cfg)
			if err != nil {
				t.Fatal(err)
			}
			w.drain(c)
			w.equal("the table", w.rows(ident()), want(0, 0, 1, 2, 3, 4, 5, 7, 8))
		})
	}
}

// The table has the row of a lost record. It keeps its name and all rows until an operator decides.
func TestRestoreLeavesTableWithLostRecordsAlone(t *testing.T) {
	w := withAbortedTransaction(t, func(*world) {})
	w.parts[0].Cut(8)
	w.forks[0] = history.Fork{End: 8, Uncommitted: []record.Offset{1}}
	w.listAborted()
	if replaced, err := w.match(); err != nil || len(replaced) > 0 {
		t.Fatalf("the restore renames %v: %v", replaced, err)
	}
	w.equal("the table after the restore", w.rows(ident()), want(0, 0, 1, 2, 3, 4, 5, 7, 8))
	c := w.committer()
	w.wantStop(c, "the log has lost records")
	w.accept(c)
	w.drain(c)
	w.equal("the table", w.rows(ident()), want(0, 0, 2, 4, 5, 7))
}

// A client has deleted the records of two transactions. The first one has no rows, and the fork
// lists the second one. So no committed row has to go.
func TestListedTransactionCostsNoRowsBehindAnUnlistedOne(t *testing.T) {
	w := withAbortedTransaction(t, func(w *world) { w.delete(offsetIs(1)) })
	w.forks[0] = history.Fork{End: 9, Uncommitted: []record.Offset{1, 3}, Aborted: map[record.Offset][]translate.Span{3: {{From: 3, To: 4}}}}
	w.parts[0].Trim(9)
	w.drain(w.committer())
	w.equal("the table", w.rows(ident()), want(0, 0, 2, 4, 5, 7, 8))
}
