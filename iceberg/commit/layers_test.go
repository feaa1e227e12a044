package commit

import (
	"context"
	"slices"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/history"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/record"
)

const goodValue = `{"carrier": "UA"}`

// moment returns a time after all changes so far, and before all later ones of engines.
func (w *world) moment() time.Time {
	at := time.Now()
	for time.Since(at) < 2*time.Millisecond { // the engine's clock is the real one
		w.load(ident())
	}
	return at
}

// inPast returns a world whose broker's clock is behind that of engines.
func inPast(t *testing.T) *world {
	w := newWorld(t, 1, true)
	w.real, w.clock = true, time.Now().Add(-10*time.Second)
	return w
}

func (w *world) deleteLetter(offset int64) {
	w.t.Helper()
	engine := icebergtest.Engine{Catalog: w.tables(), FS: w.fs(), Table: w.deadIdent()}
	if err := engine.Change(w.t.Context(), func(tx *icetable.Transaction) error { return tx.Delete(w.t.Context(), offsetIs(offset), nil) }); err != nil {
		w.t.Fatal(err)
	}
}

// expireAll expires the snapshots of a table that are not the head of a branch or tag, as
// PyIceberg does.
func (w *world) expireAll(id catalog.Ident) {
	w.t.Helper()
	meta, named := w.load(id), map[int64]bool{}
	for _, ref := range meta.Refs() {
		named[ref.SnapshotID] = true
	}
	var old []int64
	for _, s := range meta.Snapshots() {
		if !named[s.SnapshotID] {
			old = append(old, s.SnapshotID)
		}
	}
	if _, _, err := w.tables().CommitTable(w.t.Context(), id, nil, []icetable.Update{icetable.NewRemoveSnapshotsUpdate(old, false)}); err != nil {
		w.t.Fatal(err)
	}
}

// keepHeadOnly drops the other branches of a table, and expires all snapshots but its head.
func (w *world) keepHeadOnly(id catalog.Ident) {
	w.t.Helper()
	for name := range w.load(id).Refs() {
		if name == icetable.MainBranch {
			continue
		}
		if _, _, err := w.tables().CommitTable(w.t.Context(), id, nil, []icetable.Update{icetable.NewRemoveSnapshotRefUpdate(name)}); err != nil {
			w.t.Fatal(err)
		}
	}
	w.expireAll(id)
}

// Incarnation 2 aborts a transaction and removes its rows in place. Incarnation 3 goes back to
// incarnation 1 and keeps the transaction. Its tables have all committed records.
//
//	offset  0    1    2  3  4    5    6       7
//	        row  bad  T  T  row  bad  marker  row
func TestKeptTransactionHasItsRowsAndLetters(t *testing.T) {
	for name, test := range map[string]struct {
		values     [2]string // of the transaction
		then       func(*world)
		rows, dead []int
	}{
		// Only the old tables have the records. The delete before the restored time stays.
		"the snapshots are there": {values: [2]string{goodValue, "bad"}, rows: []int{0, 2, 7}, dead: []int{1, 3, 5}},
		"only rows were removed":  {values: [2]string{goodValue, goodValue}, rows: []int{0, 2, 3, 7}, dead: []int{1, 5}},
		// Branches keep the snapshots from before the removal.
		"all other snapshots have expired": {values: [2]string{goodValue, "bad"},
			then: func(w *world) { w.expireAll(ident()); w.expireAll(w.deadIdent()); w.parts[0].Trim(8) }, rows: []int{0, 2, 7}, dead: []int{1, 3, 5}},
		// Only the log has the records from the transaction on, and it knows of no delete.
		"a user has dropped the letters' branch": {values: [2]string{goodValue, "bad"}, then: func(w *world) { w.keepHeadOnly(w.deadIdent()) },
			rows: []int{0, 2, 4, 7}, dead: []int{1, 3, 5}},
		"a user has dropped the rows' branch": {values: [2]string{goodValue, "bad"}, then: func(w *world) { w.keepHeadOnly(ident()) },
			rows: []int{2, 4, 7}, dead: []int{1, 3, 5}},
	} {
		t.Run(name, func(t *testing.T) {
			w := inPast(t)
			write := func(commit bool) {
				w.parts[0] = icebergtest.NewPartition(w.owner.Topic, 0)
				w.parts[0].AppendValues(goodValue, "bad")
				w.parts[0].AppendTxn(7, icebergtest.Rec{Value: []byte(test.values[0])}, icebergtest.Rec{Value: []byte(test.values[1])})
				w.parts[0].AppendValues(goodValue, "bad")
				w.parts[0].EndTxn(7, commit)
				w.parts[0].AppendValues(goodValue)
			}
			write(true)
			w.drain(w.committer())
			w.delete(offsetIs(4))
			at := w.moment()
			w.delete(offsetIs(0))

			write(false)
			w.restore(8)
			w.forks[0] = history.Fork{End: 8, Uncommitted: []record.Offset{2}, Aborted: map[record.Offset][]translate.Span{2: {{From: 2, To: 4}}}}
			if _, err := w.match(); err != nil {
				t.Fatal(err)
			}
			w.parts[0].AppendValues(goodValue, "bad")
			w.drain(w.committer())

			write(true)
			if test.then != nil {
				test.then(w)
			} else {
				w.parts[0].Trim(8)
			}
			w.drain(w.backToFirst(at, 8, 2))
			w.equal("the table", w.rows(ident()), want(0, test.rows...))
			w.equal("the dead letters", w.rows(w.deadIdent()), want(0, test.dead...))
		})
	}
}

// backToFirst returns the committer of incarnation 3, which continues incarnation 1 at a past time.
// Its log equals those of the incarnations 1 and 2 up to the two offsets.
func (w *world) backToFirst(at time.Time, first, second record.Offset) *Committer {
	w.owner.Incarnation = 3
	c, pasts := w.committer(), []history.PointInTime{{Source: 1, At: at, Restored: time.Now().Add(time.Second)}}
	c.cfg.History.Forks = func(_ context.Context, incarnation uint64) (map[int32]history.Fork, bool, error) {
		return map[int32]history.Fork{0: {End: map[uint64]record.Offset{1: first, 2: second}[incarnation], Base: 1, Pasts: pasts}}, true, nil
	}
	return c
}

// Incarnation 2 has changed only the dead letters, and their snapshot from before has expired. The
// topic's table goes back with them, because only its translation makes dead letters.
func TestTableGoesBackForMissingLetters(t *testing.T) {
	w := inPast(t)
	write := func(commit bool) {
		w.parts[0] = icebergtest.NewPartition(w.owner.Topic, 0)
		w.parts[0].AppendValues(goodValue)
		w.parts[0].AppendTxn(7, icebergtest.Rec{Value: []byte("bad")})
		w.parts[0].EndTxn(7, commit)
		w.parts[0].AppendValues(goodValue)
	}
	write(true)
	w.drain(w.committer())
	at := w.moment()
	write(false)
	w.restore(4)
	w.forks[0] = history.Fork{End: 4, Uncommitted: []record.Offset{1}}
	w.drain(w.committer())
	w.keepHeadOnly(w.deadIdent())
	write(true)
	w.drain(w.backToFirst(at, 4, 1))
	w.equal("the table", w.rows(ident()), want(0, 0, 3))
	w.equal("the dead letters", w.rows(w.deadIdent()), want(0, 1))
}

// Incarnation 2 has lost records, and an operator has accepted that. It has added rows since, but
// no dead letter. Incarnation 3 goes back to the log with these records, and has their letter.
func TestLetterOfALostRecordComesBack(t *testing.T) {
	for _, expired := range []bool{false, true} {
		w := inPast(t)
		write := func() {
			w.parts[0] = icebergtest.NewPartition(w.owner.Topic, 0)
			appendEach(w.parts[0], 1, "bad", goodValue, "bad", goodValue, "bad")
		}
		write()
		w.drain(w.committer())
		at := w.moment()
		w.restore(2)
		c := w.committer()
		w.wantStop(c, "")
		w.accept(c)
		appendEach(w.parts[0], 70, goodValue, goodValue, goodValue, goodValue)
		w.drain(c)
		if expired {
			w.keepHeadOnly(w.deadIdent())
		}
		write()
		w.parts[0].Cut(4)
		w.drain(w.backToFirst(at, 4, 2))
		w.equal("the table", w.rows(ident()), want(0, 1, 3))
		w.equal("the dead letters", w.rows(w.deadIdent()), want(0, 0, 2))
	}
}

// A rollback after the restored time goes to an engine's delete from before it. The snapshot in
// between has lost its branch and expired, so the rollback cannot be undone. The delete stays all
// the same.
func TestRollbackDoesNotRedateADelete(t *testing.T) {
	w := inPast(t)
	w.parts[0].AppendValues(goodValue, goodValue)
	w.drain(w.committer())
	w.delete(offsetIs(0))
	deleted := snapshot.Head(w.load(ident()))
	w.parts[0].AppendValues(goodValue)
	w.drain(w.committer())
	between, at := snapshot.Head(w.load(ident())), w.moment()
	w.clock = time.Now()
	w.update(icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, deleted, icetable.BranchRef, 0, 0, 0))
	for _, name := range w.keptNames("") {
		w.update(icetable.NewRemoveSnapshotRefUpdate(name))
	}
	w.update(icetable.NewRemoveSnapshotsUpdate([]int64{between}, false))
	w.restoreTo(at, 2)
	w.drain(w.committer())
	w.equal("the table", w.rows(ident()), want(0, 1))
}

// A restore undoes a rollback after its time, also one past a snapshot of the broker. It keeps an
// earlier rollback.
func TestRestoreUndoesALaterRollback(t *testing.T) {
	for name, test := range map[string]struct {
		more    []string
		earlier bool
		rows    []int
	}{
		"past a delete":     {rows: []int{0, 2}},
		"past our snapshot": {more: []string{goodValue}, rows: []int{0, 2, 3}},
		"before the time":   {earlier: true, rows: []int{0, 1, 2}},
	} {
		t.Run(name, func(t *testing.T) {
			w := inPast(t)
			w.parts[0].AppendValues(goodValue, goodValue, goodValue)
			w.drain(w.committer())
			first := snapshot.Head(w.load(ident()))
			w.delete(offsetIs(1))
			for _, value := range test.more {
				w.parts[0].AppendValues(value)
				w.drain(w.committer())
			}
			at := w.moment()
			w.clock = time.Now()
			w.update(icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, first, icetable.BranchRef, 0, 0, 0))
			if test.earlier {
				at = w.moment()
			}
			w.restoreTo(at, w.parts[0].End())
			w.drain(w.committer())
			w.equal("the table", w.rows(ident()), want(0, test.rows...))
		})
	}
}

// A restore undoes the later deletes of dead letters. It misses no letter that was stored between
// them or afterwards.
func TestRestoreBringsDeletedLettersBack(t *testing.T) {
	w := inPast(t)
	add := func(values ...string) {
		w.parts[0].AppendValues(values...)
		w.drain(w.committer())
	}
	add("bad", "bad", goodValue)
	w.deleteLetter(0)
	at := w.moment()
	w.deleteLetter(1)
	add("bad", "bad")
	w.deleteLetter(3)
	add("bad", goodValue, "bad")
	w.restoreTo(at, 7)
	w.drain(w.committer())
	w.equal("the table", w.rows(ident()), want(0, 2, 6))
	w.equal("the dead letters", w.rows(w.deadIdent()), want(0, 1, 3, 4, 5))
}

// Somebody has renamed or dropped the offset column of the old table. The new table has the column
// and the history.
func TestHistoryHasTheOffsetColumnBack(t *testing.T) {
	isOffset := func(f ice.NestedField) bool { return f.Name == columns.ColumnOffset }
	for name, change := range map[string]func([]ice.NestedField) []ice.NestedField{
		"dropped": func(fields []ice.NestedField) []ice.NestedField { return slices.DeleteFunc(fields, isOffset) },
		"renamed": func(fields []ice.NestedField) []ice.NestedField {
			fields[slices.IndexFunc(fields, isOffset)].Name = "off"
			return fields
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := inPast(t)
			w.parts[0].AppendValues(goodValue, goodValue, goodValue)
			w.drain(w.committer())
			at := w.moment()
			w.update(icetable.NewAddSchemaUpdate(ice.NewSchema(9, change(w.load(ident()).CurrentSchema().Fields())...)), icetable.NewSetCurrentSchemaUpdate(-1))
			w.restoreTo(at, 2)
			w.parts[0].AppendValues(goodValue)
			w.drain(w.committer())
			w.equal("the table", w.rows(ident()), want(0, 0, 1, 2))
		})
	}
}
