package restore_test

import (
	"bytes"
	"os"
	"runtime"
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
	"tidewater/tiering/restore"
)

// A crash has left a gap in a round. The object after it would continue its partition, but does not
// count, for any kind of restore. Its records are reported as lost.
func TestSeriesEndsAtTheGapOfACrash(t *testing.T) {
	for _, reason := range []manifest.Reason{manifest.ReasonRestore, manifest.ReasonPromote} {
		c := grown(t)
		wrote := c.Clock.UnixMilli()
		c.Clock = c.Clock.Add(time.Second)
		c.RoundWithGap(func() { c.Fill(0, 1) }, func() { c.Fill(1, 1) })
		work := restore.NewWorkspace(t.TempDir())
		defer work.Close()
		ends, err := restore.TailEnds(t.Context(), restore.Config{Store: c.Mem, Work: work}, c.Layout)
		if must(t, err); ends[c.Dir(1).ID] != (restore.TailEnd{Next: 180, Epoch: 5}) {
			t.Errorf("the tails end at %v", ends)
		}
		cfg := config(c, "a")
		cfg.Reason = reason
		plan, err := restore.Run(t.Context(), cfg)
		must(t, err)
		if p := plan.Partitions[1]; plan.Partitions[0].End != 600 || p.End != 180 || p.Acked != 183 ||
			p.Until != wrote || plan.NewestTail != wrote || !plan.HasAll() {
			t.Errorf("the plan is %+v", plan)
		}
	}
	c := withWindow(t, time.Hour)
	c.Fill(0, 3)
	c.Step()
	c.RoundWithGap(func() { c.Fill(0, 1) }, func() { c.Fill(0, 1) })
	c.Clock = c.Clock.Add(time.Second)
	p, err := restoreAt(t, c, c.Mem, c.Clock.Add(-time.Millisecond))
	if must(t, err); p.End != 9 || p.Later != 0 {
		t.Errorf("the past log ends at %d, with %d later records", p.End, p.Later)
	}
}

// A late list lacks the newest objects. The restore finds them by their numbers.
func TestUnlistedTailObjectsAreRestored(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	store := &objstore.Fault{Store: c.Mem}
	c.Boot(store)
	for range 5 {
		c.Fill(0, 1)
		c.Step()
	}
	store.Rule = func(call objstore.Call) (e objstore.Effect) {
		if call.Key == c.Layout.TailPrefix(manifest.Series{Node: 1, Boot: 2}) {
			e.StaleBy = 100
		}
		return e
	}
	cfg := config(c, "a")
	cfg.Store = store
	plan, err := restore.Run(t.Context(), cfg)
	if must(t, err); plan.Partitions[0].End != 15 {
		t.Errorf("the log ends at %d", plan.Partitions[0].End)
	}
}

// busy has twelve large tail objects with two partitions. Segments cover the first partition.
func busy(t *testing.T) *archivetest.Cluster {
	c := archivetest.NewCluster(t, 2)
	for range 12 {
		c.FillBytes(0, 1<<20)
		c.FillBytes(1, 1<<20)
		c.Step()
	}
	c.Logs[0].Roll()
	for range 13 {
		c.Step()
	}
	return c
}

// A restore and its scan of the restored log download the uncovered batches once, and no covered
// ones. Without room on the disk, the result is the same.
func TestNeededBatchesAreDownloadedOnce(t *testing.T) {
	for _, full := range []bool{false, true} {
		c, dir := busy(t), t.TempDir()
		cfg, before := config(c, "a"), c.Mem.Stats().BytesOut
		if cfg.Work = restore.NewWorkspace(dir); full {
			must(t, cfg.Work.FillDisk())
		}
		plan, err := restore.Run(t.Context(), cfg)
		must(t, err)
		cache, err := remote.OpenCache(remote.CacheConfig{})
		must(t, err)
		p, want := plan.Partitions[1], c.Logs[1].Bytes(0, 12)
		var scanned []byte
		must(t, cfg.Work.Scan(t.Context(), p.Dir.ID, remote.New(remote.Config{Store: c.Mem, Dir: p.Dir, Cache: cache}), 0, p.End, func(b record.Batch) error {
			scanned = append(scanned, b...)
			return nil
		}))
		if got := c.Mem.Stats().BytesOut - before; !full && got > int64(len(want))*11/10 {
			t.Errorf("downloaded %d bytes for %d", got, len(want))
		}
		if !bytes.Equal(scanned, want) || !bytes.Equal(read(t, c, p), want) || plan.Partitions[0].End != 12 {
			t.Errorf("full disk: %t: the restored log has other records", full)
		}
		cfg.Work.Close()
		if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
			t.Errorf("left on the disk: %v, %v", left, err)
		}
	}
}

// After it has read 100 MB of tail objects with 400,000 extents, a restore holds few of them.
func TestTailObjectsDoNotStayInMemory(t *testing.T) {
	const partitions, objects = 400, 1000
	c := archivetest.NewCluster(t, partitions)
	c.Step()
	s, err := manifest.ClaimSeries(t.Context(), c.Mem, c.Layout, 2, 1, "busy")
	must(t, err)
	for n := range record.Offset(objects) {
		var b record.Builder
		b.Add(1, nil, make([]byte, 60))
		batch, err := b.Build(n)
		must(t, err)
		batch.SetEpoch(5)
		tail := manifest.Tail{Header: c.Layout.Header(), Series: s, Number: uint64(n + 1), Data: bytes.Repeat(batch, partitions)}
		for i := range partitions {
			tail.Extents = append(tail.Extents, manifest.Extent{Topic: c.Topic, Partition: c.Dir(i).ID, Epoch: 5, Base: n, Next: n + 1, HighWatermark: n + 1,
				Position: int64(i * len(batch)), Length: int64(len(batch)), CRC: manifest.CRC(batch)})
		}
		must(t, c.Mem.Put(t.Context(), c.Layout.Tail(s, tail.Number), tail.AppendTo(nil)))
	}
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	cfg, before := config(c, "a"), heap()
	cfg.Progress = func(_ string, done, _ int) {
		if done == 1 { // of each step
			if held := heap() - before; held > 32<<20 {
				t.Errorf("the restore holds %d MiB", held>>20)
			}
		}
	}
	plan, err := restore.Run(t.Context(), cfg)
	must(t, err)
	for _, p := range plan.Partitions {
		if p.End != objects {
			t.Fatalf("partition %d ends at %d", p.Dir.ID.Partition, p.End)
		}
	}
}

// The source still runs. After the list, it covers and deletes all listed objects. The restore then
// takes their records from segments, and reads the newer objects.
func TestSourceDeletesTailObjectsDuringARehearsal(t *testing.T) {
	c, done := grown(t), false
	newest := c.Layout.Tail(manifest.Series{Node: 1, Boot: 1}, 20)
	overlay, err := objstore.NewOverlay(&objstore.Fault{Store: c.Mem, Before: func(call objstore.Call) {
		if call.Key != newest || done {
			return
		}
		c.Logs[0].Roll()
		c.Logs[1].Roll()
		for range 8 {
			c.Clock = c.Clock.Add(time.Minute)
			c.Step()
		}
		c.Fill(1, 1)
		c.Step()
		done = true
	}}, t.TempDir())
	must(t, err)
	cfg := config(c, "a")
	cfg.Store = overlay
	plan, err := restore.Run(t.Context(), cfg)
	if must(t, err); plan.Partitions[0].End != 600 || plan.Partitions[1].End != 183 {
		t.Errorf("the logs end at %d and %d", plan.Partitions[0].End, plan.Partitions[1].End)
	}
}
