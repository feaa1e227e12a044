package commit

import (
	"testing"
	"time"

	icetable "github.com/apache/iceberg-go/table"
)

// DuckDB reads the newest snapshot whose time is not after the start of its query. The query
// itself has the newest records committed, so that snapshot must be dated before the query began.
// Expiry of snapshots and changes by engines in between move the table's time, too.
func TestSnapshotIsNotYoungerThanTheQueryThatCausedIt(t *testing.T) {
	w := newWorld(t, 1, false)
	w.real = true
	w.clock = time.Now() // as the catalog's library has it, for changes without a snapshot
	c := w.committer()
	var before icetable.Metadata
	for i := range 130 {
		w.clock = w.clock.Add(400 * time.Millisecond)
		began := w.clock.UnixMilli()
		w.parts[0].AppendValues("x")
		w.drain(c)
		loaded, err := w.tables().LoadTable(t.Context(), ident())
		if err != nil {
			t.Fatal(err)
		}
		now := loaded.Metadata
		if s := now.CurrentSnapshot(); s.TimestampMs > began || began-s.TimestampMs > time.Minute.Milliseconds() {
			t.Fatalf("query %d began at %d, its snapshot is dated %d", i, began, s.TimestampMs)
		}
		if before != nil && (now.LastUpdatedMillis() < before.LastUpdatedMillis() || now.CurrentSnapshot().TimestampMs < before.CurrentSnapshot().TimestampMs) {
			t.Fatalf("time ran backwards at query %d", i)
		}
		before = now
	}
	if n := len(before.Snapshots()); n >= 130 {
		t.Fatalf("%d snapshots: none expired, and the test misses those commits", n)
	}
}

// An engine may have committed last, and its clock may be ahead of the broker's. The next
// snapshot is neither before that one nor refused for its time.
func TestSnapshotTimesDoNotRunBackwardsAfterAnEngine(t *testing.T) {
	for _, ahead := range []time.Duration{-time.Second, 5 * time.Second, 10 * time.Minute} {
		w := newWorld(t, 1, false)
		w.real = true
		w.clock = time.Now()
		c := w.committer()
		w.parts[0].AppendValues("x")
		w.drain(c)
		engine := w.clock.Add(ahead).UnixMilli()
		m := c.tables.Main.Meta
		parent := m.CurrentSnapshot()
		_, _, err := w.tables().CommitTable(t.Context(), ident(), nil, []icetable.Update{
			icetable.NewAddSnapshotUpdate(&icetable.Snapshot{SnapshotID: 7, ParentSnapshotID: &parent.SnapshotID, SequenceNumber: m.LastSequenceNumber() + 1,
				TimestampMs: engine, ManifestList: parent.ManifestList, Summary: &icetable.Summary{Operation: icetable.OpReplace}}),
			icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, 7, icetable.BranchRef, 0, 0, 0),
		})
		if err != nil {
			t.Fatal(err)
		}
		w.parts[0].AppendValues("y")
		w.drain(c)
		loaded, err := w.tables().LoadTable(t.Context(), ident())
		if err != nil {
			t.Fatal(err)
		}
		if s := loaded.Metadata.CurrentSnapshot(); s.SnapshotID == 7 || s.TimestampMs < engine {
			t.Errorf("engine's clock %v ahead: snapshot %d is dated %d after %d", ahead, s.SnapshotID, s.TimestampMs, engine)
		}
	}
}
