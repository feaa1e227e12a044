package commit

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/catalog/rest"
	"tidewater/catalog/server"
	"tidewater/iceberg/deviation"
	"tidewater/iceberg/history"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/record"
)

// withDeletedKey returns a table in which a tombstone has removed a row, and the snapshot before.
func withDeletedKey(t *testing.T) (*keyed, *icetable.Snapshot) {
	w := newKeyed(t, 1, 2)
	w.real, w.clock = true, time.Now().Add(-time.Second)
	w.put(0, "a", "AA", "b", "AA")
	w.drain(w.committer())
	before := w.load(ident()).CurrentSnapshot()
	w.put(0, "a", "")
	w.drain(w.committer())
	return w, before
}

func (w *world) updateOverHTTP(u icetable.Update) {
	w.t.Helper()
	s := httptest.NewServer(w.tables().(*server.Server))
	defer s.Close()
	client, err := rest.Open(w.t.Context(), rest.Config{URI: s.URL, Timeout: time.Hour})
	if err == nil {
		_, _, err = client.CommitTable(w.t.Context(), ident(), nil, []icetable.Update{u})
	}
	if err != nil {
		w.t.Fatal(err)
	}
}

// stageLike adds a child of main with the files of another snapshot. It poses as a merge of the
// broker. The result makes it main's head.
func (w *world) stageLike(other *icetable.Snapshot) icetable.Update {
	meta := w.load(ident())
	s := *meta.CurrentSnapshot()
	s.ParentSnapshotID, s.SequenceNumber, s.ManifestList = new(s.SnapshotID), meta.LastSequenceNumber()+1, other.ManifestList
	s.SnapshotID, s.Summary = s.SequenceNumber, &icetable.Summary{Operation: icetable.OpReplace, Properties: s.Summary.Properties}
	w.updateOverHTTP(icetable.NewAddSnapshotUpdate(&s))
	return icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, s.SnapshotID, icetable.BranchRef, 0, 0, 0)
}

func hasOneEdit(s Status) bool {
	return len(s.Deviations) == 1 && s.Deviations[0].Kind == deviation.EditedRows && s.Deviations[0].Count == 1
}

// An engine brings a deleted row back, with the broker's own files and summary.
func TestEngineCannotHideAnEdit(t *testing.T) {
	for name, edit := range map[string]func(*keyed, *icetable.Snapshot){
		"no new file": func(w *keyed, old *icetable.Snapshot) { w.updateOverHTTP(w.stageLike(old)) },
		"a file with a name of the broker": func(w *keyed, old *icetable.Snapshot) {
			c := w.committer()
			w.drain(c)
			if _, err := c.Maintain(w.t.Context(), maintain.Job{Kind: maintain.JobOptimize}); err != nil {
				w.t.Fatal(err)
			}
			if n, err := c.MergeSmallFiles(w.t.Context()); n != 1 || err != nil {
				w.t.Fatal(n, err)
			}
			w.updateOverHTTP(w.stageLike(old))
		},
		"staged before a checked commit": func(w *keyed, old *icetable.Snapshot) {
			publish := w.stageLike(old)
			w.updateOverHTTP(w.stageLike(w.load(ident()).CurrentSnapshot()))
			c := w.committer()
			if w.drain(c); len(c.Status().Deviations) > 0 {
				w.t.Errorf("a true rewrite has caused %v", c.Status().Deviations)
			}
			w.updateOverHTTP(publish)
		},
		"copied by a restore": func(w *keyed, old *icetable.Snapshot) {
			w.updateOverHTTP(w.stageLike(old))
			w.restoreTo(w.moment(), 3)
		},
	} {
		t.Run(name, func(t *testing.T) {
			w, old := withDeletedKey(t)
			edit(w, old)
			for range 2 { // a restart counts nothing again
				c := w.committer()
				if w.wantEditStop(c); !hasOneEdit(c.Status()) {
					t.Errorf("the deviations are %v", c.Status().Deviations)
				}
			}
			w.acceptEdits(w.committer())
		})
	}
}

func TestRecordReplacesARowThatARewriteHasAdded(t *testing.T) {
	w, old := withDeletedKey(t)
	c := w.committer()
	w.put(0, "a", "")
	w.drain(c) // builds the key index
	w.updateOverHTTP(w.stageLike(old))
	c.ready = false
	w.wantEditStop(c)
	l := newLoop(t, c, LoopConfig{TargetLag: time.Hour})
	if err := l.Resolve(t.Context(), snapshot.AcceptEdits); err != nil {
		t.Fatal(err)
	}
	w.put(0, "a", "UA")
	if err := l.Freshen(t.Context(), Demand{}); err != nil { // the loop owns the committer now
		t.Fatal(err)
	}
	l.Close() // its tasks move the clock of the world
	w.equal("the table", w.rows(ident()), want(0, 1, 4))
}

func TestEditShowsOnAQuietTopic(t *testing.T) {
	for _, unloaded := range []bool{false, true} {
		w, old := withDeletedKey(t)
		l := newLoop(t, w.committer(), LoopConfig{TargetLag: time.Hour})
		if l.runRound(); unloaded {
			l.c.unload()
		}
		w.changed = func(ctx context.Context, _ icetable.Metadata) { _ = l.Freshen(ctx, Demand{Changed: true}) }
		w.updateOverHTTP(w.stageLike(old))
		if unloaded {
			l.runRound() // does nothing unless a round is due
		} else if err := l.Freshen(t.Context(), Demand{}); err != nil && !errors.Is(err, ErrStopped) {
			t.Fatal(err)
		}
		if s, err := l.Status(); !hasOneEdit(s) || !asksForEdits(err) {
			t.Errorf("unloaded %t: the deviations are %v: %v", unloaded, s.Deviations, err)
		}
	}
}

func TestAnotherColumnWithTheNameOfTheOffsetsStopsTheTable(t *testing.T) {
	w, _ := withDeletedKey(t)
	meta := w.load(ident())
	fields := meta.CurrentSchema().Fields()
	fields = append(fields, ice.NestedField{ID: meta.LastColumnID() + 1, Name: fields[1].Name, Type: fields[1].Type})
	fields[1].Name, fields[1].Required = "mine", false
	w.update(icetable.NewAddSchemaUpdate(ice.NewSchema(meta.CurrentSchema().ID+1, fields...)), icetable.NewSetCurrentSchemaUpdate(-1))
	if _, err := w.committer().RunOnce(t.Context()); !errors.Is(err, ErrStopped) || !strings.Contains(err.Error(), "its column kafka_offset") {
		t.Errorf("the round returns %v", err)
	}
}

func asksForEdits(err error) bool {
	return err != nil && strings.Contains(err.Error(), "table resolve topics.flights accept-edits")
}

// wantEditStop fails unless the table stops for an edit before its offsets move.
func (w *world) wantEditStop(c *Committer) {
	w.t.Helper()
	r, err := c.RunOnce(w.t.Context())
	for i := 0; i < 10 && err == nil && r.Behind && !r.Moved; i++ {
		r, err = c.RunOnce(w.t.Context())
	}
	if r.Moved || !errors.Is(err, ErrStopped) || !asksForEdits(err) {
		w.t.Fatalf("the round returns %+v, %v", r, err)
	}
}

func (w *world) acceptEdits(c *Committer) {
	w.t.Helper()
	if err := c.Resolve(w.t.Context(), snapshot.AcceptEdits); err != nil {
		w.t.Fatal(err)
	}
	w.drain(c)
}

// insert has an engine add a row with the key "a".
func (w *world) insert(id catalog.Ident, offset int) {
	w.t.Helper()
	change := func(tx *icetable.Transaction) error {
		sc, err := icetable.SchemaToArrowSchema(w.load(id).CurrentSchema(), nil, true, false)
		if err != nil {
			return err
		}
		rows, err := array.TableFromJSON(memory.DefaultAllocator, sc,
			[]string{fmt.Sprintf(`[{"kafka_partition":0,"kafka_offset":%d,"kafka_timestamp":1,"kafka_key":"YQ==","carrier":"AA"}]`, offset)})
		if err != nil {
			return err
		}
		return tx.AppendTable(w.t.Context(), rows, 1, nil)
	}
	if w.external {
		w.engine(change)
	} else if err := w.tryOverHTTP(id, change); err != nil {
		w.t.Fatal(err)
	}
}

// inEachCatalog runs a test on a table with the keys b to e, each in a file of its own.
func inEachCatalog(t *testing.T, test func(*keyed, *Committer)) {
	for _, external := range []bool{false, true} {
		t.Run(fmt.Sprint("external ", external), func(t *testing.T) {
			w := newKeyed(t, 1, 2)
			w.real, w.external, w.clock = !external, external, time.Now().Add(-time.Second)
			c := w.committer()
			for _, key := range "bcde" {
				w.put(0, string(key), "AA")
				w.drain(c)
			}
			test(w, c)
		})
	}
}

// The round finds the edit only by the conflict of its commit.
func TestEditDuringARoundStopsTheTableUntilARollback(t *testing.T) {
	inEachCatalog(t, func(w *keyed, c *Committer) {
		before := snapshot.Head(w.load(ident()))
		w.insert(ident(), 99)
		w.put(0, "a", "UA")
		w.wantEditStop(c)
		if err := Stopped(ident(), w.load(ident()), nil); !asksForEdits(err) || !strings.Contains(err.Error(), fmt.Sprint(before)) {
			w.t.Errorf("a reader gets %v", err)
		}
		w.rollBack(ident(), before)
		if w.drain(c); len(c.Status().Deviations) > 0 {
			w.t.Error(c.Status().Deviations)
		}
		w.equalsModel()
	})
}

func TestMergeDoesNotHideAnEdit(t *testing.T) {
	inEachCatalog(t, func(w *keyed, c *Committer) {
		m := w.written(c)
		w.insert(ident(), 99)
		if err := c.CommitMerge(w.t.Context(), m); !asksForEdits(err) {
			w.t.Errorf("the merge returns %v", err)
		}
		w.wantEditStop(w.committer())
	})
}

func TestOperatorAcceptsOnlyReportedEdits(t *testing.T) {
	inEachCatalog(t, func(w *keyed, c *Committer) {
		w.insert(ident(), 98)
		w.wantEditStop(w.committer())
		w.insert(ident(), 99)
		for _, choice := range []snapshot.Resolution{snapshot.AcceptEdits, snapshot.Accept} {
			if err := c.Resolve(w.t.Context(), choice); !asksForEdits(err) {
				w.t.Errorf("%s returns %v", choice, err)
			}
		}
		w.acceptEdits(c)
		if list := c.Status().Deviations; len(list) != 1 || list[0].Count != 2 || list.Open() {
			w.t.Error(list)
		}
	})
}

func TestRebuildEndsTheStopForAnEdit(t *testing.T) {
	w, _ := withDeletedKey(t)
	w.insert(ident(), 99)
	w.put(0, "a", "UA")
	c := w.committer()
	w.wantEditStop(c)
	if _, err := c.rebuilder.request(t.Context(), maintain.Job{Kind: maintain.JobRebuild, AcceptLosses: true}); err != nil {
		t.Fatal(err)
	}
	for range 10 {
		b, err := c.rebuilder.plan(t.Context())
		if err != nil {
			t.Fatal(err)
		} else if b != nil {
			c.rebuilder.collect(b.work(t.Context()))
		}
	}
	w.drain(c)
	w.equalsModel()
}

// An engine copies a file without one row. Then the earlier snapshots are gone, as in Nessie, or a
// restore copies the table.
func TestHarmlessChangeNeedsNoSnapshotBeforeIt(t *testing.T) {
	inEachCatalog(t, func(w *keyed, c *Committer) {
		w.put(0, "f", "AA", "g", "AA")
		w.drain(c)
		w.update(icetable.NewSetPropertiesUpdate(ice.Properties{"write.delete.mode": "copy-on-write"}))
		if w.external {
			w.engine(func(tx *icetable.Transaction) error { return tx.Delete(w.t.Context(), offsetIs(4), nil) })
			w.keepHeadOnly(ident())
		} else {
			w.overHTTP(func(tx *icetable.Transaction) error { return tx.Delete(w.t.Context(), offsetIs(4), nil) })
			at := w.moment()
			w.insert(ident(), 99)
			w.restoreTo(at, 6)
		}
		c = w.committer()
		if w.drain(c); len(c.Status().Deviations) > 0 {
			w.t.Error(c.Status().Deviations)
		}
		w.equal("the table", w.rows(ident()), want(0, 0, 1, 2, 3, 5))
	})
}

func TestUndoneEqualityDeleteIsAnEdit(t *testing.T) {
	w, _ := withDeletedKey(t)
	before := w.load(ident()).CurrentSnapshot()
	w.deleteEqual(`[{"kafka_offset":1,"carrier":"AA"}]`, "kafka_offset", "carrier")
	w.updateOverHTTP(w.stageLike(before))
	w.wantEditStop(w.committer())
}

// A row with the offset of a letter would make a replay delete that letter.
func TestAppendTableRunsAfterAnEditButRefusesToFollowIt(t *testing.T) {
	for _, id := range []catalog.Ident{ident(), snapshot.DeadIdent(ident())} {
		w := inPast(t)
		c := w.committer()
		w.commitEach(c, goodValue, "bad")
		w.insert(id, 1)
		w.commitEach(c, goodValue, "bad")
		if list := fmt.Sprint(deviation.Of(w.load(id))); !strings.Contains(list, "may have changed: 1") {
			t.Errorf("%s has the deviations %s", id, list)
		}
		if _, err := w.replay(c); !asksForEdits(err) {
			t.Errorf("%s: the replay returns %v", id, err)
		}
		if err := c.Resolve(t.Context(), snapshot.Retranslate); !asksForEdits(err) {
			t.Errorf("%s: re-translate returns %v", id, err)
		}
		w.acceptEdits(c)
		if _, err := w.replay(c); err != nil {
			t.Error(err)
		}
	}
}

func TestRestoreUndoesWhatAnEngineCallsARewrite(t *testing.T) {
	for _, expires := range []bool{false, true} {
		w := inPast(t)
		w.commitEach(w.committer(), goodValue)
		first := w.load(ident()).CurrentSnapshot()
		w.commitEach(w.committer(), goodValue)
		at := w.moment()
		w.clock = time.Now()
		if w.updateOverHTTP(w.stageLike(first)); expires {
			w.expireAll(ident())
		}
		w.restoreTo(at, 2)
		w.drain(w.committer())
		w.equal("the table", w.rows(ident()), want(0, 0, 1))
	}
}

// The command begins with a round, which finds the second edit.
func TestCommandAcceptsOnlyReportedEdits(t *testing.T) {
	inEachCatalog(t, func(w *keyed, _ *Committer) {
		w.insert(ident(), 98)
		c := w.committer()
		w.wantEditStop(c)
		w.insert(ident(), 99)
		l := newLoop(t, c, LoopConfig{TargetLag: time.Hour})
		if err := l.Resolve(w.t.Context(), snapshot.AcceptEdits); err == nil || !strings.Contains(err.Error(), "2 instead of 1") {
			w.t.Errorf("the first command returns %v", err)
		}
		if err := Stopped(ident(), w.load(ident()), nil); !asksForEdits(err) || !strings.Contains(err.Error(), "only if it is intended") {
			w.t.Errorf("a reader gets %v", err)
		}
		if err := l.Resolve(w.t.Context(), snapshot.AcceptEdits); err != nil {
			w.t.Error(err)
		}
	})
}

// The table goes back to the engine's snapshot, or to the round after it.
func TestRetranslateDoesNotFollowAnEditedOffset(t *testing.T) {
	for _, test := range []struct{ offset, rounds int }{{99, 0}, {99, 1}, {3, 1}} {
		w := inPast(t)
		c := w.committer()
		w.commitEach(c, goodValue)
		w.insert(ident(), test.offset)
		var heads []int64
		for range 3 {
			heads = append(heads, snapshot.Head(w.load(ident())))
			w.commitEach(c, goodValue)
		}
		w.rollBack(ident(), heads[test.rounds])
		for _, choice := range []snapshot.Resolution{snapshot.AcceptEdits, snapshot.Retranslate} {
			if err := c.Resolve(t.Context(), choice); err != nil {
				t.Fatal(err)
			}
		}
		w.drain(c)
		if n, err := c.tables.Main.CountRows(t.Context()); n != 5 || err != nil {
			t.Errorf("%+v: 4 records and 1 insert give %d rows: %v", test, n, err)
		}
	}
}

// The engine's row claims the offset of the last record that the rollback removes.
func TestRetranslateRefusesToSkipToAnEditedOffset(t *testing.T) {
	w := inPast(t)
	c := w.committer()
	w.commitEach(c, goodValue)
	before := snapshot.Head(w.load(ident()))
	w.insert(ident(), 3)
	edited := snapshot.Head(w.load(ident()))
	w.commitEach(c, goodValue, goodValue, goodValue)
	w.rollBack(ident(), edited)
	if err := c.Resolve(t.Context(), snapshot.AcceptEdits); err != nil {
		t.Fatal(err)
	}
	if err := c.Resolve(t.Context(), snapshot.Retranslate); err == nil || !strings.Contains(err.Error(), "roll it back") {
		t.Fatalf("re-translate returns %v", err)
	}
	w.rollBack(ident(), before)
	if err := c.Resolve(t.Context(), snapshot.Retranslate); err != nil {
		t.Fatal(err)
	}
	w.drain(c)
	w.equal("the table", w.rows(ident()), want(0, 0, 1, 2, 3))
}

// An engine replaces main, so no snapshot says how far the table is. One of its rows claims the
// offset of a record that has no row.
func TestCopyTakesNoPositionFromAnEnginesRows(t *testing.T) {
	for logStart := range record.Offset(2) {
		w := inPast(t)
		c := w.committer()
		w.commitEach(c, goodValue)
		w.insert(ident(), 3)
		root := *w.load(ident()).CurrentSnapshot()
		w.commitEach(c, goodValue, goodValue, goodValue, goodValue)
		root.SnapshotID, root.ParentSnapshotID, root.SequenceNumber = 1, nil, w.load(ident()).LastSequenceNumber()+1
		root.TimestampMs = w.load(ident()).LastUpdatedMillis()
		w.updateOverHTTP(icetable.NewAddSnapshotUpdate(&root))
		w.rollBack(ident(), root.SnapshotID)
		mounted := w.mount(5, new(bool))
		w.parts[0] = icebergtest.NewPartition(w.owner.Topic, 0)
		w.parts[0].AppendValues(goodValue, goodValue, goodValue, goodValue, goodValue)
		if c = mounted(); logStart > 0 {
			w.parts[0].Trim(logStart)
			if _, err := c.RunOnce(t.Context()); !errors.Is(err, ErrStopped) || !strings.Contains(err.Error(), "from offset 1 on") {
				t.Fatalf("the round returns %v", err)
			}
			if err := c.Resolve(t.Context(), snapshot.Accept); err != nil {
				t.Fatal(err)
			}
		}
		w.drain(c)
		w.equal("the table", w.rows(ident()), want(0, 0, 1, 2, 3, 4)[logStart:])
	}
}

// Neither the fork nor the log has the records of an aborted transaction, and an engine has deleted
// its first row.
func TestDeletedRowDoesNotHideAnAbortedTransaction(t *testing.T) {
	for _, copied := range []bool{false, true} {
		w := withAbortedTransaction(t, func(w *world) {
			w.overHTTP(func(tx *icetable.Transaction) error { return tx.Delete(t.Context(), offsetIs(1), nil) })
		})
		if fork, later := w.forks[0], time.Now().Add(time.Second); copied {
			fork.Base, fork.Pasts = 1, []history.PointInTime{{Source: 1, At: later, Restored: later}}
			w.forks[0] = fork
		}
		w.parts[0].Trim(4)
		w.parts[0].AppendValues("x")
		w.drain(w.committer())
		w.equal("the table", w.rows(ident()), want(0, 0, 4, 5, 7, 8, 9))
		if list := deviation.Of(w.load(ident())); len(list) != 1 || list[0].Kind != deviation.UnsureAborts || list[0].Count != 2 {
			t.Errorf("copied %t: the deviations are %v", copied, list)
		}
	}
}
