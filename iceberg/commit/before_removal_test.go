package commit

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"tidewater/catalog"
	"tidewater/iceberg/icebergtest"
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
	if err := c.main.load(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := c.removeDiverged(t.Context(), divergence{0: 1}); err != nil {
		t.Fatal(err)
	}
	for name := range w.load(ident()).Refs() {
		if strings.HasPrefix(name, "tidewater") {
			t.Errorf("the table has the branch %s", name)
		}
	}
}

// The snapshot before a removal stays for the restore window, however old it was at the removal.
func TestBranchOfARemovalExpiresWithTheRestoreWindow(t *testing.T) {
	w := newWorld(t, 1, true)
	w.parts[0].AppendValues(goodValue, goodValue)
	w.drain(w.committer())
	before := head(w.load(ident()))
	removed, c := time.Now().Add(3*testWindow), w.committer()
	w.drain(c)
	c.cfg.Now, c.cfg.SnapshotsMin, c.cfg.SnapshotsMax = func() time.Time { return removed }, 1, 1
	w.update(keepHead(&c.main, abortBranch)[0])
	w.parts[0].AppendValues(goodValue)
	w.drain(w.committer())
	if err := c.main.load(t.Context()); err != nil {
		t.Fatal(err)
	}
	for after, expires := range map[time.Duration]bool{testWindow - time.Minute: false, testWindow + time.Minute: true} {
		if x := c.main.due(removed.Add(after), Job{}); slices.Contains(x.snapshots, before) != expires || (len(x.refs) == 1) != expires {
			t.Errorf("%s after the removal, this expires: %+v", after, x)
		}
	}
}
