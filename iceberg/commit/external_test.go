package commit

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/history"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/record"
)

const goodFlight = `{"carrier": "UA"}`

// newExternal returns a world whose catalog fails the test if a table is renamed or dropped.
func newExternal(t *testing.T, partitions int) *world {
	w := newWorld(t, partitions, true)
	w.external = true
	w.catalog.Before = func(method string) error {
		if method == "rename" || method == "drop" {
			t.Errorf("the committer calls %s in an external catalog", method)
		}
		return nil
	}
	return w
}

// oldCluster returns a committer that keeps its own copy of the log, as one does that a restore has
// not reached.
func (w *world) oldCluster(values ...string) (*Committer, *icebergtest.Partition) {
	old := *w
	old.parts, old.random = []*icebergtest.Partition{icebergtest.NewPartition(w.owner.Topic, 0)}, 1<<40
	appendEach(old.parts[0], 1, values...)
	return old.committer(), old.parts[0]
}

// After a restore, the old cluster commits once more before one of the new committer's requests,
// and one of these loses its reply. Shows that the table ends up equal to the restored log, and
// that the old cluster is stopped then.
func TestRestoreFencesTheOldClusterInAnExternalCatalog(t *testing.T) {
	kept := []string{goodFlight, "letter", goodFlight}
	for _, lost := range [][]string{nil, {goodFlight, "lost letter", goodFlight}} {
		for intrudeAt := range 18 {
			for _, loseAt := range []int{-1, 0, 1, 2, 3} {
				w := newExternal(t, 1)
				old, oldLog := w.oldCluster(slices.Concat(kept, lost)...)
				w.drain(old)
				appendEach(w.parts[0], 1, kept...)
				w.restore(3)
				appendEach(w.parts[0], 66, "new letter", `{"carrier": "AA"}`)

				requests, commits, intruding := 0, 0, false
				w.catalog.Before = func(string) error {
					if requests++; requests-1 == intrudeAt {
						intruding = true
						appendEach(oldLog, 1, "late letter", goodFlight)
						_, _ = old.RunOnce(t.Context()) // it may be fenced already
						intruding = false
					}
					return nil
				}
				w.catalog.After = func(method string) error {
					if method != "commit" || intruding {
						return nil
					}
					if commits++; commits-1 == loseAt {
						return catalog.ErrUnknown
					}
					return nil
				}
				c := w.committer()
				for range 4 {
					_, _ = c.RunOnce(t.Context()) // drain reports an error that stays
				}
				w.catalog.Before, w.catalog.After = nil, nil
				w.drain(c)
				appendEach(oldLog, 1, "last letter", goodFlight)
				for range 2 {
					_, _ = old.RunOnce(t.Context())
				}
				if _, err := old.RunOnce(t.Context()); !needsOperator(err) {
					t.Fatalf("intrusion %d, lost reply %d: the old cluster is not stopped: %v", intrudeAt, loseAt, err)
				}
				w.wantMatch()
			}
		}
	}
}

// The restored topic gets no record, so no round commits. The fence alone stops the old cluster.
func TestIdleRestoredTopicFencesTheOldCluster(t *testing.T) {
	w := newExternal(t, 1)
	old, oldLog := w.oldCluster(goodFlight, "letter")
	w.drain(old)
	appendEach(w.parts[0], 1, goodFlight, "letter")
	w.restore(2)
	w.drain(w.committer())
	appendEach(oldLog, 1, "lost letter", goodFlight)
	if _, err := old.RunOnce(t.Context()); !needsOperator(err) {
		t.Errorf("the old cluster's round returns %v", err)
	}
	w.wantMatch()
}

// The rows of a transaction that the restore has aborted go, and those below the log start stay.
func TestExternalTableLosesOnlyAbortedRows(t *testing.T) {
	w := newExternal(t, 1)
	p := w.parts[0]
	p.AppendValues(goodFlight)
	p.AppendTxn(7, icebergtest.Rec{Value: []byte(goodFlight)})
	p.AppendValues(goodFlight)
	p.EndTxn(7, true)
	w.drain(w.committer())
	w.restore(3)
	p.EndTxn(7, false)
	p.Trim(1)
	w.forks[0] = history.Fork{End: 3, Uncommitted: []record.Offset{1}}
	w.drain(w.committer())
	w.equal("the table", w.rows(ident()), want(0, 0, 2))
}

// While the rows of lost records cannot be removed, retention keeps the records that have their
// offsets now.
func TestExternalTableHoldsRetentionUntilItFits(t *testing.T) {
	w := newExternal(t, 1)
	appendEach(w.parts[0], 1, goodFlight, goodFlight, goodFlight)
	w.drain(w.committer())
	w.restore(1)
	w.catalog.Before = func(method string) error {
		if method == "commit" {
			return catalog.ErrUnavailable
		}
		return nil
	}
	c := w.committer()
	if _, err := c.RunOnce(t.Context()); err == nil || c.Status().Offsets.Marks[0].End != 1 {
		t.Errorf("retention may delete up to offset %d: %v", c.Status().Offsets.Marks[0].End, err)
	}
}

// A topic that needs a new table takes the next number, and leaves all other tables as they are.
func TestNewExternalTableGetsTheNextNumber(t *testing.T) {
	w := newExternal(t, 1)
	var before []string
	step := func(number int, rows ...int) {
		t.Helper()
		w.drain(w.committer())
		c := w.committer() // finds the same table
		w.drain(c)
		name := numbered(ident(), number)
		w.equal(name.Name, w.rows(name), want(0, rows...))
		w.equal("its dead letters", w.rows(snapshot.DeadIdent(name)), want(0, 0))
		if found, err := FindExternal(t.Context(), w.catalog, ident(), w.owner.Topic); err != nil || found.Ident.Name != name.Name {
			t.Fatalf("readers find %v: %v", found, err)
		}
		if notice := c.Status().Notice.Text; number > 1 != strings.Contains(notice, name.String()) {
			t.Errorf("table %s has the notice %q", name, notice)
		}
		for i, location := range before {
			if old, err := w.catalog.LoadTable(t.Context(), numbered(ident(), i+1)); err != nil || old.MetadataLocation != location {
				t.Errorf("table number %d was changed: %v", i+1, err)
			}
		}
		now, _ := w.catalog.LoadTable(t.Context(), name)
		before = append(before, now.MetadataLocation)
	}
	appendEach(w.parts[0], 1, "letter", goodFlight, goodFlight)
	step(1, 1, 2)
	w.restore(2)
	w.forks[0] = history.Fork{End: 2, Base: 1, Pasts: []history.PointInTime{{Source: 1, At: w.clock, Restored: time.Now()}}}
	step(2, 1)
	w.again()
	appendEach(w.parts[0], 1, "letter", goodFlight, goodFlight, goodFlight)
	step(3, 1, 2, 3)
}

// A catalog shows only an engine's snapshot, without a parent. The table continues.
func TestExternalTableNeedsNoHistory(t *testing.T) {
	w := newExternal(t, 1)
	w.parts[0].AppendValues(goodFlight)
	w.drain(w.committer())
	theirs := *w.load(ident()).CurrentSnapshot()
	theirs.SnapshotID, theirs.SequenceNumber, theirs.Summary = 7, theirs.SequenceNumber+1, &icetable.Summary{Operation: icetable.OpAppend}
	w.update(icetable.NewAddSnapshotUpdate(&theirs), icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, 7, icetable.BranchRef, 0, 0, 0))
	w.expireUntagged()
	w.parts[0].AppendValues(goodFlight)
	w.drain(w.committer())
	w.wantMatch()
}

// A table that no topic has made keeps its name, and stops the topic's table.
func TestExternalTableOfOthersIsLeftAlone(t *testing.T) {
	w := newExternal(t, 1)
	if _, err := w.catalog.CreateTable(t.Context(), catalog.CreateRequest{Ident: ident(), Schema: columns.DeadLetterSchema()}); err != nil {
		t.Fatal(err)
	}
	if _, err := w.committer().RunOnce(t.Context()); !needsOperator(err) || !strings.Contains(err.Error(), "was not made for a topic") {
		t.Errorf("the round returns %v", err)
	}
}

// If a creation fails with status 500, the error has the catalog's answer.
func TestFailedCreationShowsTheCatalogsAnswer(t *testing.T) {
	w := newExternal(t, 1)
	w.catalog.Before = func(method string) error {
		if method == "create" {
			return fmt.Errorf("%w: no storage root", catalog.ErrUnknown)
		}
		return nil
	}
	if _, err := w.committer().RunOnce(t.Context()); err == nil || !strings.Contains(err.Error(), "no storage root") {
		t.Errorf("the round returns %v", err)
	}
}

// After a restore, a table with one row per key goes back to a snapshot. Without one it stops, and
// an operator can choose a new table.
func TestExternalUpsertTableGoesBackOrIsRebuilt(t *testing.T) {
	for _, history := range []bool{true, false} {
		forEachVersion(t, 1, func(w *keyed) {
			w.external = true
			c := w.committer()
			w.put(0, "a", "AA", "b", "AA")
			w.drain(c)
			w.put(0, "a", "UA", "b", "")
			w.drain(c)
			if !history {
				w.expireUntagged()
			}
			w.restore(2)
			c = w.committer()
			if history {
				w.drain(c)
				w.equal("the table", w.rows(ident()), want(0, 0, 1))
				return
			}
			_, err := c.RunOnce(t.Context())
			if stopped, ok := errors.AsType[*snapshot.StoppedError](err); !ok || !slices.Equal(stopped.Choices, []snapshot.Resolution{snapshot.Rebuild}) {
				w.t.Fatalf("the round returns %v", err)
			}
			if err := c.Resolve(t.Context(), snapshot.Rebuild); err != nil {
				w.t.Fatal(err)
			}
			w.drain(c)
			w.drain(w.committer())
			w.equal("the new table", w.rows(numbered(ident(), 2)), want(0, 0, 1))
			w.equal("the old table", w.rows(ident()), want(0, 2))
		})
	}
}

// Snapshots expire, and no file is deleted or even listed.
func TestExternalTableLosesNoFile(t *testing.T) {
	w := newExternal(t, 1)
	c := w.committer()
	c.cfg.Maintain.SnapshotsMin, c.cfg.Maintain.SnapshotsMax = 1, 1
	for range expireBatch + 2 {
		w.parts[0].AppendValues(goodFlight)
		w.drain(c)
	}
	count := func() int {
		page, _ := w.mem.List(t.Context(), "", "", 1000)
		return len(page.Objects)
	}
	files := count()
	w.clock = w.clock.Add(2 * maintain.OrphanAge)
	for _, kind := range []maintain.JobKind{maintain.JobExpire, maintain.JobClean} {
		if _, err := c.Maintain(t.Context(), maintain.Job{Kind: kind, Now: true}); err != nil {
			t.Fatal(err)
		}
	}
	if s := c.Status(); s.Snapshots != 1 || count() != files {
		t.Errorf("the table has %d snapshots, and %d of %d files", s.Snapshots, count(), files)
	}
}
