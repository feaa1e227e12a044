package commit

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/history"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/snapshot"
)

// Incarnation 2 has lost the records from offset 2 on, and an operator has accepted that.
// Incarnation 3 goes back to the log with these records. No dead letter is missing, whatever has
// expired. A deleted row stays deleted, unless a user has dropped a branch.
//
//	offset  0    1    2    3        4    5
//	        bad  row  row  deleted  bad  row
func TestRestoreGoesBackBeforeAnAccept(t *testing.T) {
	expiries := map[string]func(*world, catalog.Ident){"kept": func(*world, catalog.Ident) {}, "expired": (*world).expireAll, "dropped": (*world).keepHeadOnly}
	for _, since := range [][]string{nil, slices.Repeat([]string{goodValue}, 6), {"bad", goodValue}} {
		for rows, expireRows := range expiries {
			for letters, expireLetters := range expiries {
				t.Run(fmt.Sprintf("%d records since, rows %s, letters %s", len(since), rows, letters), func(t *testing.T) {
					w := inPast(t)
					write := func() {
						w.parts[0] = icebergtest.NewPartition(w.owner.Topic, 0)
						appendEach(w.parts[0], 1, "bad", goodValue, goodValue, goodValue, "bad", goodValue)
					}
					write()
					w.drain(w.committer())
					w.delete(offsetIs(3))
					at := w.moment()
					w.restore(2)
					c := w.committer()
					w.wantStop(c, "")
					w.accept(c)
					appendEach(w.parts[0], 70, since...)
					w.drain(c)
					expireRows(w, ident())
					expireLetters(w, w.deadIdent())
					write()
					w.drain(w.backToFirst(at, 6, 2))
					offsets := []int{1, 2, 5}
					if rows == "dropped" || letters == "dropped" {
						offsets = []int{1, 2, 3, 5}
					}
					w.equal("the table", w.rows(ident()), want(0, offsets...))
					w.equal("the dead letters", w.rows(w.deadIdent()), want(0, 0, 4))
				})
			}
		}
	}
}

// A recovery has lost records, and the log has others at their offsets. The operator accepts that
// only after a restore. No later restore may get the rows of the lost records.
func TestRowsThatARecoveryHasLostGetNoBranch(t *testing.T) {
	w := inPast(t)
	w.parts[0].AppendValues(goodValue, goodValue, goodValue)
	w.drain(w.committer())
	w.restore(3)
	c := w.committer()
	w.update(icetable.NewSetPropertiesUpdate(ice.Properties{snapshot.PropertyDiverged: "0:1"}))
	w.accept(c)
	w.equal("the table", w.rows(ident()), want(0, 0))
	for name := range w.load(ident()).Refs() {
		if strings.HasPrefix(name, "tidewater") {
			t.Errorf("the table has the branch %s", name)
		}
	}
}

// The snapshot before a removal stays for the restore window, however old it was at the removal.
// The window at the time of the expiry counts.
func TestBranchOfARemovalExpiresWithTheRestoreWindow(t *testing.T) {
	w := withAbortedTransaction(t, func(*world) {})
	removed, c := time.Now().Add(3*testWindow), w.committer()
	c.cfg.Now, c.cfg.Maintain.SnapshotsMin, c.cfg.Maintain.SnapshotsMax = func() time.Time { return removed }, 1, 1
	w.drain(c)
	c.tables.Dead = nil                                     // only the topic's table counts
	older := int64(len(c.tables.Main.Meta.Snapshots())) - 2 // than the removal and the snapshot before it
	for _, window := range []time.Duration{testWindow, 7 * testWindow, time.Hour} {
		c.cfg.RestoreWindow = func() time.Duration { return window }
		for after, expires := range map[time.Duration]int64{window - time.Minute: 0, window + time.Minute: 1} {
			if x := w.expiring(c, removed.Add(after)); x.Snapshots != older+expires || x.Refs != expires {
				t.Errorf("%s after the removal, with a window of %s, this expires: %+v", after, window, x)
			}
		}
	}
}

// rollBack has a user make a snapshot the head of main, now.
func (w *world) rollBack(id catalog.Ident, to int64) {
	w.t.Helper()
	w.clock = w.moment()
	if _, _, err := w.tables().CommitTable(w.t.Context(), id, nil,
		[]icetable.Update{icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, to, icetable.BranchRef, 0, 0, 0)}); err != nil {
		w.t.Fatal(err)
	}
}

// resolve applies a choice with a new committer, and lets that catch up.
func (w *world) resolve(choice snapshot.Resolution) {
	w.t.Helper()
	c := w.committer()
	if err := c.Resolve(w.t.Context(), choice); err != nil {
		w.t.Fatal(err)
	}
	w.drain(c)
}

func (w *world) keptNames(change string) (names []string) {
	for name := range w.load(ident()).Refs() {
		if strings.HasPrefix(name, "tidewater-before-"+change) {
			names = append(names, name)
		}
	}
	return names
}

// A user deletes the row at offset 1, and rolls the table back after the restored time. All
// snapshots expire that no branch keeps. The row stays deleted.
func TestRestoreUndoesARollbackWhoseSnapshotsHaveExpired(t *testing.T) {
	add := func(w *world) { w.parts[0].AppendValues(goodValue); w.drain(w.committer()) }
	for name, test := range map[string]struct {
		then func(w *world, first int64)
		rows []int
	}{
		"only the delete is rolled back": {rows: []int{0, 2, 3}, then: func(w *world, first int64) { w.rollBack(ident(), first); add(w) }},
		"retranslate": {rows: []int{0, 2, 3}, then: func(w *world, first int64) {
			add(w)
			w.rollBack(ident(), first)
			w.resolve(snapshot.Retranslate)
		}},
		"accept": {rows: []int{0, 2, 3}, then: func(w *world, first int64) { add(w); w.rollBack(ident(), first); w.resolve(snapshot.Accept) }},
		"twice": {rows: []int{0, 2, 3}, then: func(w *world, first int64) {
			w.rollBack(ident(), first)
			add(w)
			w.rollBack(ident(), first)
			w.resolve(snapshot.Retranslate)
		}},
		"an operator expires an idle table": {rows: []int{0, 2}, then: func(w *world, first int64) {
			w.rollBack(ident(), first)
			c := w.committer()
			w.drain(c)
			if _, err := c.Maintain(w.t.Context(), maintain.Job{Kind: maintain.JobExpire, Keep: 1, OlderThan: new(time.Duration)}); err != nil {
				w.t.Fatal(err)
			}
		}},
		"in a later incarnation": {rows: []int{0, 2, 3}, then: func(w *world, first int64) {
			w.restore(3)
			add(w)
			w.rollBack(ident(), first)
			w.resolve(snapshot.Retranslate)
			w.parts[0].Cut(3)
			w.parts[0].AppendValues(goodValue)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			w := inPast(t)
			w.parts[0].AppendValues(goodValue, goodValue, goodValue)
			w.drain(w.committer())
			first := snapshot.Head(w.load(ident()))
			w.delete(offsetIs(1))
			at := w.moment()
			test.then(w, first)
			w.expireAll(ident())
			w.drain(w.backToFirst(at, w.parts[0].End(), 3))
			w.equal("the table", w.rows(ident()), want(0, test.rows...))
		})
	}
}

// A restore keeps a rollback from before its time, although the branch is still there.
func TestRestoreKeepsAnEarlierRollbackWithABranch(t *testing.T) {
	w := inPast(t)
	w.parts[0].AppendValues(goodValue, goodValue)
	w.drain(w.committer())
	first := snapshot.Head(w.load(ident()))
	w.delete(offsetIs(1))
	w.rollBack(ident(), first)
	w.parts[0].AppendValues(goodValue)
	w.drain(w.committer())
	w.expireAll(ident())
	w.restoreTo(w.moment(), 3)
	w.drain(w.committer())
	w.equal("the table", w.rows(ident()), want(0, 0, 1, 2))
}

// A user drops the branch to erase its rows. It does not come back.
func TestDroppedBranchOfARollbackStaysAway(t *testing.T) {
	w := inPast(t)
	add := func() { w.parts[0].AppendValues(goodValue); w.drain(w.committer()) }
	add()
	first := snapshot.Head(w.load(ident()))
	add()
	w.rollBack(ident(), first)
	w.resolve(snapshot.Retranslate)
	names := w.keptNames("")
	if len(names) != 1 {
		t.Fatalf("the table has the branches %v, want one", names)
	}
	w.update(icetable.NewRemoveSnapshotRefUpdate(names[0]))
	if add(); len(w.keptNames("")) > 0 {
		t.Errorf("the table has the branches %v", w.keptNames(""))
	}
}

// Main goes back and forth without end. Each step forward is a commit, as when an engine publishes
// a branch.
func TestBranchesOfUsersChangesAreBounded(t *testing.T) {
	w := inPast(t)
	add := func() int64 {
		w.parts[0].AppendValues(goodValue)
		w.drain(w.committer())
		return snapshot.Head(w.load(ident()))
	}
	first, _, third := add(), add(), add()
	for range keptMax + 5 {
		for _, to := range []int64{first, third} {
			w.update(icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, to, icetable.BranchRef, 0, 0, 0))
		}
		for began := time.Now(); time.Since(began) < time.Millisecond; { // the names have milliseconds
			w.load(ident())
		}
	}
	for _, change := range []string{"commit", "rollback"} {
		if n := len(w.keptNames(change)); n != keptMax {
			t.Errorf("the table has %d branches for the change %q, want %d", n, change, keptMax)
		}
	}
}

// Users delete rows and dead letters before and after the restored time. All snapshots expire that
// no branch keeps, and the log has no record left.
func TestRestoreUndoesDeletesWhoseSnapshotsHaveExpired(t *testing.T) {
	w := inPast(t)
	add := func(values ...string) { w.parts[0].AppendValues(values...); w.drain(w.committer()) }
	add(goodValue, goodValue, "bad", "bad")
	w.delete(offsetIs(0))
	w.deleteLetter(2)
	add(goodValue, "bad")
	at := w.moment()
	w.delete(offsetIs(1))
	w.deleteLetter(3)
	add(goodValue, "bad")
	w.delete(offsetIs(4))
	w.deleteLetter(5)
	add(goodValue, "bad")
	add(goodValue, "bad")
	w.expireAll(ident())
	w.expireAll(w.deadIdent())
	w.restoreTo(at, 6)
	w.drain(w.committer())
	w.equal("the table", w.rows(ident()), want(0, 1, 4))
	w.equal("the dead letters", w.rows(w.deadIdent()), want(0, 3, 5))
}

// An engine changes an idle table several times before the restored time and once after it. It
// then expires all that it can. An operator's expiry does not remove the branches either.
func TestRestoreUndoesADeleteInAnIdleTable(t *testing.T) {
	w := inPast(t)
	w.parts[0].AppendValues(goodValue, goodValue, goodValue, goodValue, goodValue)
	c := w.committer()
	w.drain(c)
	w.engine(func(tx *icetable.Transaction) error {
		return errors.Join(tx.Delete(t.Context(), offsetIs(0), nil), tx.Delete(t.Context(), offsetIs(1), nil))
	})
	at := w.moment()
	w.delete(offsetIs(2))
	w.parts[0].AppendValues(goodValue)
	w.drain(c)
	w.expireAll(ident())
	if _, err := c.Maintain(t.Context(), maintain.Job{Kind: maintain.JobExpire, Keep: 1, OlderThan: new(time.Duration)}); err != nil {
		t.Fatal(err)
	}
	w.restore(6)
	w.drain(w.backToFirst(at, 6, 6))
	w.equal("the table", w.rows(ident()), want(0, 2, 3, 4, 5))

	if x := w.expiring(c, time.Now().Add(testWindow+time.Hour)); x.Refs != 3 {
		t.Errorf("after the window, %d branches expire; want two, and one for the offsets", x.Refs)
	}
}

// The time of a change is that of its commit, whatever the time of its snapshot is.
func TestRestoreGoesByTheTimeOfACommit(t *testing.T) {
	for _, expired := range []bool{false, true} {
		w := inPast(t)
		w.parts[0].AppendValues(goodValue, goodValue, goodValue)
		w.drain(w.committer())
		var at time.Time
		w.engine(func(tx *icetable.Transaction) error {
			err := errors.Join(tx.Delete(t.Context(), offsetIs(0), nil), tx.Delete(t.Context(), offsetIs(1), nil))
			at = w.moment()
			return err
		})
		if expired {
			w.expireAll(ident())
		}
		w.restoreTo(at, 3)
		w.drain(w.committer())
		w.equal("the table", w.rows(ident()), want(0, 0, 1, 2))
	}
}

// Only a change of the rows of a table in use gets a branch.
func TestWhichCommitsGetABranch(t *testing.T) {
	w := inPast(t)
	for range 3 {
		w.parts[0].AppendValues(goodValue)
		w.drain(w.committer())
	}
	c := merging(w.committer(), 2)
	w.drain(c)
	w.merge(c)
	w.update(icetable.NewSetPropertiesUpdate(ice.Properties{"a": "b"}))
	if names := w.keptNames(""); len(names) > 0 {
		t.Errorf("commits of the broker and a new property have the branches %v", names)
	}
	before := w.load(ident())
	w.delete(offsetIs(0))
	old := catalog.Ident{Namespace: ident().Namespace, Name: ident().Name + "__before_restore_2"}
	if updates := history.KeepBeforeChange(old, ident(), before, w.load(ident()), 1, time.Now()); len(updates) > 0 || len(w.keptNames("")) != 1 {
		t.Errorf("a delete has the branches %v, and %d updates in an old table", w.keptNames(""), len(updates))
	}
}

// A recovery has lost the records from offset 1 on, and a user removes their rows by a rollback. A
// restore to before the rollback has the log's other records at these offsets, and their rows.
func TestRollbackAfterARecoveryIsNotUndone(t *testing.T) {
	w := inPast(t)
	appendEach(w.parts[0], 1, goodValue)
	w.drain(w.committer())
	first := snapshot.Head(w.load(ident()))
	w.parts[0].AppendValues(`{"carrier": "lost"}`)
	w.drain(w.committer())
	w.parts[0].Cut(1)
	appendEach(w.parts[0], 70, goodValue, goodValue)
	w.wantStop(w.committer(), "")
	at := w.moment()
	w.rollBack(ident(), first)
	w.resolve(snapshot.Retranslate)
	w.drain(w.backToFirst(at, 3, 3))
	w.wantMatch()
}

// A user deletes a row after the restored time, and rolls back. Then a restore loses a record, and
// the operator accepts both. That is no recovery, so a later restore undoes the delete.
func TestRollbackDoesNotMakeARestoreARecovery(t *testing.T) {
	w := inPast(t)
	write := func(n int) {
		w.parts[0] = icebergtest.NewPartition(w.owner.Topic, 0)
		appendEach(w.parts[0], 1, slices.Repeat([]string{goodValue}, n)...)
		w.drain(w.committer())
	}
	write(3)
	w.delete(offsetIs(0))
	at := w.moment()
	w.delete(offsetIs(1))
	deleted := snapshot.Head(w.load(ident()))
	write(4)
	w.rollBack(ident(), deleted)
	w.restore(2)
	c := w.committer()
	w.wantStop(c, "rolled the table back")
	w.accept(c)
	w.wantStop(c, "from offset 2")
	w.accept(c)
	w.expireAll(ident())
	w.parts[0].AppendValues(goodValue)
	w.drain(w.backToFirst(at, 3, 2))
	w.equal("the table", w.rows(ident()), want(0, 1, 2))
}

// A merge and a user's delete follow an accept, while the first incarnation still owns the offsets.
// The branch of that delete lacks the rows that the accept has removed.
func TestBranchAfterAnAcceptDoesNotHideItsBranch(t *testing.T) {
	w := inPast(t)
	for range 5 {
		appendEach(w.parts[0], 1, goodValue)
		w.drain(w.committer())
	}
	w.delete(offsetIs(4))
	at := w.moment()
	w.clock = at.Add(time.Millisecond)
	w.restore(3)
	c := merging(w.committer(), 2)
	w.wantStop(c, "")
	w.accept(c)
	if w.drain(c); w.merge(c) == 0 {
		t.Fatal("nothing was merged")
	}
	for time.Now().Before(w.clock) {
		w.moment()
	}
	w.delete(offsetIs(0))
	if _, err := c.Maintain(t.Context(), maintain.Job{Kind: maintain.JobExpire}); err != nil {
		t.Fatal(err)
	}
	w.expireAll(ident())
	appendEach(w.parts[0], 1, goodValue, goodValue)
	w.drain(w.backToFirst(at, 5, 3))
	w.equal("the table", w.rows(ident()), want(0, 0, 1, 2, 3))
}

// An engine changes an idle table in a commit of two snapshots, and expires all that it can. The
// table still says how far it was when a later delete came.
func TestRestoreUndoesADeleteThatFollowsAnExpiry(t *testing.T) {
	w := inPast(t)
	w.parts[0].AppendValues(goodValue, goodValue, goodValue, goodValue)
	w.drain(w.committer())
	w.engine(func(tx *icetable.Transaction) error {
		return errors.Join(tx.Delete(t.Context(), offsetIs(0), nil), tx.Delete(t.Context(), offsetIs(3), nil))
	})
	w.expireAll(ident())
	at := w.moment()
	w.delete(offsetIs(1))
	w.restore(4)
	w.drain(w.backToFirst(at, 4, 4))
	w.equal("the table", w.rows(ident()), want(0, 1, 2))
}

// A delete before the restored time has lost its branch. A later branch spans its sequence number.
func TestLaterBranchDoesNotRedateADelete(t *testing.T) {
	w := inPast(t)
	w.parts[0].AppendValues(goodValue, goodValue, goodValue)
	w.drain(w.committer())
	first := snapshot.Head(w.load(ident()))
	w.delete(offsetIs(0))
	w.update(icetable.NewRemoveSnapshotRefUpdate(w.keptNames("")[0]))
	at := w.moment()
	w.rollBack(ident(), first)
	w.moment()
	w.delete(offsetIs(1))
	w.restoreTo(at, 3)
	w.drain(w.committer())
	w.equal("the table", w.rows(ident()), want(0, 1, 2))
}
