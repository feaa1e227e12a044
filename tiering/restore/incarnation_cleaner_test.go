package restore_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/tiering/archive"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// withTails returns a cluster whose records are in tail objects only, and a time at which it had a
// part of them.
func withTails(t *testing.T) (_ *archivetest.Cluster, past time.Time) {
	c := withWindow(t, time.Hour)
	c.Fill(0, 9)
	c.Step()
	past = c.Clock
	c.Clock = c.Clock.Add(time.Minute)
	c.Fill(0, 5)
	c.Step()
	return c, past
}

// replaced restores a cluster to a past time, or wholly if that is zero, and returns the new
// incarnation. It saves the fork, as a broker's restore does.
func replaced(c *archivetest.Cluster, past time.Time) manifest.Layout {
	c.T.Helper()
	var p restore.Partition
	if past.IsZero() {
		p = run(c.T, c, "whole").Partitions[0]
	} else {
		var err error
		p, err = restoreAt(c.T, c, c.Mem, past)
		must(c.T, err)
	}
	f := restore.Fork{Source: c.Layout.Incarnation, Whole: past.IsZero(), Partitions: []restore.ForkPartition{{TopicID: c.ID.String(), End: p.End}}}
	must(c.T, f.Save(c.T.Context(), c.Mem, p.Dir.Layout))
	return p.Dir.Layout
}

// cleanAfter lets time pass, and has the incarnation l clean up. The grace period is a minute, and
// the restore window an hour.
func cleanAfter(c *archivetest.Cluster, store objstore.Store, l manifest.Layout, d time.Duration) error {
	c.Clock = c.Clock.Add(d)
	e := restore.IncarnationCleaner{Store: store, Layout: l, Topics: config(c, "").Topics}
	return e.RunOnce(c.T.Context(), time.Minute, time.Hour)
}

func keysBelow(c *archivetest.Cluster, prefix string) (keys []string) {
	c.T.Helper()
	page, err := c.Mem.List(c.T.Context(), prefix, "", 0)
	must(c.T, err)
	for _, o := range page.Objects {
		keys = append(keys, o.Key)
	}
	return keys
}

// The tail objects of a replaced incarnation stay for the grace period, and its restore points for
// the restore window. Then they go.
func TestEarlierIncarnationGoesWhenItIsDue(t *testing.T) {
	c, _ := withTails(t)
	l := replaced(c, time.Time{})
	for _, step := range []struct {
		after         time.Duration
		tails, points bool
	}{{59 * time.Second, true, true}, {time.Second, false, true}, {58 * time.Minute, false, true}, {time.Minute, false, false}} {
		must(t, cleanAfter(c, c.Mem, l, step.after))
		for prefix, want := range map[string]bool{c.Layout.TailsPrefix(): step.tails, c.Layout.PointPrefix(): step.points,
			c.Layout.PastMetadataPrefix(): step.points} {
			if keys := keysBelow(c, prefix); len(keys) > 0 != want {
				t.Errorf("at %s, %s has %d objects", c.Clock, prefix, len(keys))
			}
		}
	}
}

// A cluster that a newer restore has fenced deletes nothing: that restore may need the objects.
func TestFencedClusterLeavesEarlierIncarnationsAlone(t *testing.T) {
	c, _ := withTails(t)
	l := replaced(c, time.Time{})
	run(t, c, "third")
	before := keysBelow(c, c.Layout.Prefix())
	if err := cleanAfter(c, c.Mem, l, 2*time.Hour); err == nil || !slices.Equal(keysBelow(c, c.Layout.Prefix()), before) {
		t.Errorf("%d of %d objects are left: %v", len(keysBelow(c, c.Layout.Prefix())), len(before), err)
	}
}

// noCreates is a store that accepts no new objects.
type noCreates struct{ objstore.Store }

func (noCreates) PutIfAbsent(context.Context, string, []byte) error { return objstore.ErrUnavailable }

func (noCreates) PutStreamIfAbsent(context.Context, string, objstore.Stream) error {
	return objstore.ErrUnavailable
}

// A restore to a past time can be undone after the old tail objects are gone, and after the restore
// window. They stay until their records are saved.
func TestTailObjectsGoOnlyAfterTheirRecordsAreSaved(t *testing.T) {
	c, past := withTails(t)
	last := c.Clock
	l := replaced(c, past)
	if err := cleanAfter(c, noCreates{c.Mem}, l, time.Minute); !errors.Is(err, objstore.ErrUnavailable) {
		t.Errorf("without writes: %v", err)
	}
	must(t, cleanAfter(c, c.Mem, l, 2*time.Hour))
	if left := keysBelow(c, c.Layout.TailsPrefix()); len(left) > 0 {
		t.Errorf("%v are left", left)
	}
	p, err := restoreAt(t, c, c.Mem, last)
	must(t, err)
	if end := c.Logs[0].Marks().HighWatermark; !bytes.Equal(read(t, c, p), c.Logs[0].Bytes(0, end)) {
		t.Errorf("the log ends at %d of %d, or has other bytes", p.End, end)
	}
}

// The records of a topic that was deleted after the restore go with the old tail objects.
func TestTailObjectsOfADeletedTopicAreNotSaved(t *testing.T) {
	c, past := withTails(t)
	l := replaced(c, past)
	must(t, archive.MarkDeleted(t.Context(), c.Mem, l, c.Topic, c.ID))
	must(t, cleanAfter(c, c.Mem, l, time.Minute))
	for _, key := range keysBelow(c, c.Layout.Prefix()) {
		if strings.HasSuffix(key, ".segment") || strings.HasPrefix(key, c.Layout.TailsPrefix()) {
			t.Errorf("%s is left", key)
		}
	}
}
