package restore_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// Records behind a missing tail object are in no segment. They stay for the restore window, so that
// an operator can put the object back and restore again.
func TestRecordsBehindAGapStayForTheRestoreWindow(t *testing.T) {
	c := archivetest.NewCluster(t, 2)
	for range 8 {
		c.Fill(0, 3)
		c.Fill(1, 3)
		c.Step()
	}
	must(t, c.Mem.Delete(t.Context(), c.Layout.Tail(manifest.Series{Node: 1, Boot: 1}, 7)))
	plan := run(t, c, "second")
	if plan.Partitions[0].Behind == 0 || plan.HasAll() {
		t.Fatalf("the restore reports no gap, or counts as whole: %+v", plan.Partitions[0])
	}
	must(t, cleanAfter(c, c.Mem, plan.Layout, 59*time.Minute))
	if len(keysBelow(c, c.Layout.TailsPrefix())) == 0 {
		t.Error("the tail objects are gone within the restore window")
	}
	must(t, cleanAfter(c, c.Mem, plan.Layout, time.Minute))
	if left := keysBelow(c, c.Layout.TailsPrefix()); len(left) > 0 {
		t.Errorf("%v are left after the restore window", left)
	}
}

// damagedOnce is a store in which the first partition that gets a new segment is damaged.
type damagedOnce struct {
	objstore.Store
	folder string
	tries  int
}

func (s *damagedOnce) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	if folder := key[:strings.LastIndex(key, "/")]; s.folder == "" || s.folder == folder {
		s.folder = folder
		s.tries++
		return objstore.ErrNotFound
	}
	return s.Store.PutIfAbsent(ctx, key, body)
}

// A damaged partition keeps the old tail objects. The other partitions are saved all the same, and
// the next round does not read everything again. A round an hour later does.
func TestDamagedPartitionDoesNotStopTheSavingOfOthers(t *testing.T) {
	c := archivetest.NewCluster(t, 2)
	c.Fill(0, 3)
	c.Fill(1, 3)
	c.Step()
	store := &damagedOnce{Store: c.Mem}
	e := restore.IncarnationCleaner{Store: store, Layout: run(t, c, "second").Layout, Topics: config(c, "").Topics}
	c.Clock = c.Clock.Add(time.Minute)
	if err := e.RunOnce(t.Context(), time.Minute, time.Hour); !errors.Is(err, objstore.ErrNotFound) {
		t.Fatalf("the first round: %v", err)
	}
	must(t, e.RunOnce(t.Context(), time.Minute, time.Hour))
	saved := strings.Count(strings.Join(keysBelow(c, c.Layout.Prefix()), " "), ".segment")
	if tails := len(keysBelow(c, c.Layout.TailsPrefix())); saved != 1 || store.tries != 1 || tails == 0 {
		t.Errorf("%d segments saved, %d tries of the damaged partition, %d tail objects left", saved, store.tries, tails)
	}
	store.folder, c.Clock = "repaired", c.Clock.Add(time.Hour)
	must(t, e.RunOnce(t.Context(), time.Minute, time.Hour))
	if left := keysBelow(c, c.Layout.TailsPrefix()); len(left) > 0 {
		t.Errorf("%v are left an hour later, after a repair", left)
	}
}
