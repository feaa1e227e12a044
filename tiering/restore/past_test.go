package restore_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// withWindow returns a cluster of one partition that writes restore points. Its grace period is a
// minute.
func withWindow(t *testing.T, window time.Duration) *archivetest.Cluster {
	c := archivetest.NewCluster(t, 1)
	c.Window, c.EntriesMax, c.ObjectBytesMax = window, 4, 1<<10
	c.Boot(c.Mem)
	return c
}

func restoreAt(t *testing.T, c *archivetest.Cluster, store objstore.Store, at time.Time) (restore.Partition, error) {
	t.Helper()
	cfg := config(c, fmt.Sprint(rand.Uint64()))
	newest, err := restore.Find(t.Context(), c.Mem, "", c.Layout.ClusterID, cfg.Topics)
	must(t, err)
	if cfg.At, err = restore.FindPointInTime(t.Context(), c.Mem, newest, at); err != nil {
		return restore.Partition{}, err
	}
	cfg.Store = store
	plan, err := restore.Run(t.Context(), cfg)
	if err != nil {
		return restore.Partition{}, err
	}
	return plan.Partitions[0], nil
}

// second is a log as it was at one time.
type second struct {
	at    time.Time
	span  manifest.Span
	bytes []byte
}

// live writes to the log for some seconds. It seals segments, changes leaders and deletes archived
// records at random.
func live(c *archivetest.Cluster, rng *rand.Rand, seconds int) (past []second) {
	log := c.Logs[0]
	for range seconds {
		c.Fill(0, rng.IntN(12))
		switch m := log.Marks(); rng.IntN(8) {
		case 0, 1, 2:
			log.Roll()
		case 3:
			log.Trim(m.LogStart + record.Offset(rng.Int64N(int64(max(m.Archived-m.LogStart, 0))+1)))
		}
		c.Step()
		m := log.Marks()
		past = append(past, second{c.Clock, manifest.Span{Start: m.LogStart, End: m.HighWatermark}, log.Bytes(m.LogStart/3*3, m.HighWatermark)})
	}
	return past
}

func (s *second) check(t *testing.T, c *archivetest.Cluster, p restore.Partition) {
	t.Helper()
	if p.LogStart != s.span.Start || p.End != s.span.End || len(p.Missing) > 0 || !bytes.Equal(read(t, c, p), s.bytes) {
		t.Fatalf("the log at %s was %v, and is restored as [%d, %d) without %v, or with other bytes", s.at, s.span, p.LogStart, p.End, p.Missing)
	}
}

// Every second in the window comes back byte for byte, with the records that were deleted later.
// The restores run on one bucket in random order, so none destroys what another time needs.
func TestEverySecondIsRestored(t *testing.T) {
	for seed := range uint64(8) {
		c, rng := withWindow(t, time.Minute), rand.New(rand.NewPCG(seed, 1))
		past := live(c, rng, 40)
		newest := past[len(past)-1].span.End
		for _, i := range rng.Perm(len(past)) {
			p, err := restoreAt(t, c, c.Mem, past[i].at.Add(999*time.Millisecond))
			must(t, err)
			past[i].check(t, c, p)
			if p.Later != int64(newest-p.End) {
				t.Fatalf("%d later records after offset %d of %d", p.Later, p.End, newest)
			}
			// The restored cluster must not delete what it names, or the later records.
			r := manifest.NewReader(c.Mem, p.Dir)
			must(t, r.Load(t.Context()))
			entries, err := r.Current().AllEntries(t.Context(), c.Mem)
			must(t, err)
			for _, x := range r.Current().Retired {
				span, _ := manifest.ParseObjectKey(x.Key)
				if span.Last >= p.End || slices.ContainsFunc(entries, func(e manifest.Entry) bool { return e.Key == x.Key || e.Index == x.Key }) {
					t.Fatalf("the log ends at %d and retires %s", p.End, x.Key)
				}
			}
		}
	}
}

// A restore to a past time can die before or after each write. The next plain restore then has all
// records, unless the dead one had completed, and every time can still be restored.
func TestRestoreToAPastTimeSurvivesACrashAtEveryWrite(t *testing.T) {
	for step, died := 1, true; died; step++ {
		c := withWindow(t, time.Minute)
		past := live(c, rand.New(rand.NewPCG(3, 1)), 20)
		writes := 0
		dying := &objstore.Fault{Store: c.Mem, Rule: func(call objstore.Call) objstore.Effect {
			if call.Write() {
				writes++
			}
			if call.Write() && writes == (step+1)/2 && step%2 == 0 {
				return objstore.Effect{LostReply: true}
			}
			if writes >= (step+1)/2 {
				return objstore.Effect{Err: objstore.ErrUnavailable}
			}
			return objstore.Effect{}
		}}
		_, err := restoreAt(t, c, dying, past[9].at)
		if died = err != nil; died && !errors.Is(err, objstore.ErrUnavailable) {
			t.Fatal(err)
		}
		plain := run(t, c, "plain")
		if plain.Source.Incarnation == 1 {
			past[19].check(t, c, plain.Partitions[0])
		} else {
			past[9].check(t, c, plain.Partitions[0])
		}
		for _, i := range []int{9, 19} {
			p, err := restoreAt(t, c, c.Mem, past[i].at)
			must(t, err)
			past[i].check(t, c, p)
		}
	}
}

// In a window that is longer than the grace period, what retention removed comes back, and what a
// client deleted is gone and named. After the window the time is refused.
func TestWindowKeepsExpiredRecordsButNotDeletedOnes(t *testing.T) {
	for _, expired := range []record.Offset{0, 30} {
		c := withWindow(t, 10*time.Minute)
		wait := func(minutes int) {
			for range 2 * minutes {
				c.Clock = c.Clock.Add(30 * time.Second)
				c.Fill(0, 1)
				c.Logs[0].Roll()
				c.Step()
			}
		}
		for range 2 {
			c.Fill(0, 10)
			c.Logs[0].Roll()
			c.Step()
		}
		at := c.Clock
		c.Expired = expired
		c.Logs[0].Trim(30)
		wait(5)
		overlay, err := objstore.NewOverlay(c.Mem, t.TempDir())
		must(t, err)
		p, err := restoreAt(t, c, overlay, at)
		must(t, err)
		start, missing := record.Offset(0), []manifest.Span(nil)
		if expired == 0 {
			start, missing = 30, []manifest.Span{{Start: 0, End: 30}}
		}
		if p.LogStart != start || p.End != 60 || !slices.Equal(p.Missing, missing) {
			t.Errorf("expired up to %d: restored [%d, %d) without %v", expired, p.LogStart, p.End, p.Missing)
		}
		wait(7)
		if _, err := restoreAt(t, c, c.Mem, at); err == nil || !strings.Contains(err.Error(), "before the restore window") {
			t.Errorf("a time before the window: %v", err)
		}
		if page, _ := c.Mem.List(t.Context(), c.Dir(0).Prefix()+fmt.Sprintf("%020d", 0), "", 0); len(page.Objects) > 0 {
			t.Errorf("%s outlives the window", page.Objects[0].Key)
		}
		if _, err := restoreAt(t, c, c.Mem, c.Clock.Add(-10*time.Minute)); err != nil {
			t.Errorf("the start of the window: %v", err)
		}
	}
}

// The records of a deleted topic that were in tail objects only outlive these objects.
func TestDeletedTopicKeepsItsNewestRecords(t *testing.T) {
	c := grown(t)
	work := restore.NewWorkspace(t.TempDir())
	defer work.Close()
	must(t, restore.SaveDeleted(t.Context(), restore.Config{Store: c.Mem, Work: work}, c.Layout, []restore.Topic{{Name: c.Topic, ID: c.ID}}))
	page, err := c.Mem.List(t.Context(), c.Layout.TailsPrefix(), "", 0)
	must(t, err)
	for _, o := range page.Objects {
		must(t, c.Mem.Delete(t.Context(), o.Key))
	}
	for n, p := range run(t, c, "restore").Partitions {
		if end := c.Logs[n].Marks().HighWatermark; !bytes.Equal(read(t, c, p), c.Logs[n].Bytes(0, end)) {
			t.Errorf("partition %d ends at %d of %d, or has other bytes", n, p.End, end)
		}
	}
}
