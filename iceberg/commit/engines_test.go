package commit

import (
	"errors"
	"strings"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/deviation"
	"tidewater/iceberg/snapshot"
)

// Engines may change rows while new ones come in. A table that was made without the settings for it
// gets them with its next rows. What a user has set stays.
func TestTablesLetEnginesChangeRowsWhileTheyAreWritten(t *testing.T) {
	w := newWorld(t, 1, false)
	c := w.committer()
	w.parts[0].AppendValues("x")
	w.drain(c)
	liveTable := ice.Properties{}
	for _, statement := range []string{"delete", "update", "merge"} {
		liveTable["write."+statement+".isolation-level"], liveTable["write."+statement+".mode"] = "snapshot", "merge-on-read"
	}
	properties := func() ice.Properties {
		loaded, err := w.tables().LoadTable(t.Context(), ident())
		if err != nil {
			t.Fatal(err)
		}
		return loaded.Metadata.Properties()
	}
	for key, want := range liveTable {
		if got := properties()[key]; got != want {
			t.Errorf("new table: %s is %q, want %q", key, got, want)
		}
	}
	_, _, err := w.tables().CommitTable(t.Context(), ident(), nil, []icetable.Update{
		icetable.NewRemovePropertiesUpdate([]string{"write.delete.isolation-level", "write.delete.mode"}),
		icetable.NewSetPropertiesUpdate(ice.Properties{"write.update.isolation-level": "serializable"}),
	})
	if err != nil {
		t.Fatal(err)
	}
	c = w.committer()
	w.parts[0].AppendValues("y")
	w.drain(c)
	for key, want := range liveTable {
		if key == "write.update.isolation-level" {
			want = "serializable"
		}
		if got := properties()[key]; got != want {
			t.Errorf("older table: %s is %q, want %q", key, got, want)
		}
	}
}

// The committer checks all changes of an engine, and deletes raise no alarm.
func TestDeletesOfAnEngineAreCheckedAndNotReported(t *testing.T) {
	for _, how := range []string{"merge-on-read", "copy-on-write"} {
		w := newKeyed(t, 1, 2)
		w.real, w.clock = true, time.Now().Add(-time.Second)
		c := w.committer()
		w.put(0, "a", "AA", "b", "AA", "c", "AA")
		w.drain(c)
		w.update(icetable.NewSetPropertiesUpdate(ice.Properties{"write.delete.mode": how}))
		for offset := range int64(2) {
			w.overHTTP(func(tx *icetable.Transaction) error { return tx.Delete(t.Context(), offsetIs(offset), nil) })
		}
		if !deviation.Unchecked(w.load(ident())) {
			t.Errorf("%s: the deletes count as checked", how)
		}
		c = w.committer()
		w.drain(c)
		if unchecked := deviation.Unchecked(w.load(ident())); unchecked || len(c.Status().Deviations) > 0 {
			t.Errorf("%s: unchecked is %t, and the deviations are %v", how, unchecked, c.Status().Deviations)
		}
	}
}

func TestErrorAfterARollbackSaysOnceThatTheTableIsStopped(t *testing.T) {
	w := newWorld(t, 1, false)
	w.parts[0].AppendValues("x")
	w.drain(w.committer())
	first := snapshot.Head(w.load(ident()))
	w.parts[0].AppendValues("y")
	w.drain(w.committer())
	w.update(icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, first, icetable.BranchRef, 0, 0, 0))
	w.parts[0].AppendValues("z")
	c := w.committer()
	c.cfg.Now = time.Now
	err := newLoop(t, c, LoopConfig{FreshenEvery: time.Nanosecond}).Freshen(t.Context(), Demand{})
	if !errors.Is(err, ErrStopped) || strings.Count(err.Error(), "is stopped") != 1 {
		t.Errorf("got %v", err)
	}
}
