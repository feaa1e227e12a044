package archive_test

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/internal/testrace"
	"tidewater/tiering/archive"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
)

// A broker that has just started does not know yet what the bucket holds. A
// cut that it writes then does not go back, since a restore would cut the group
// offsets at it; and a partition that no cut ever named stays out of it.
func TestCutDoesNotGoBackAfterARestart(t *testing.T) {
	w := newWorld(t)
	end, blob := record.Offset(70), "a"
	boot := func() *archive.Housekeeper {
		return archive.NewHousekeeper(archive.HousekeeperConfig{
			Store: w.store, Layout: w.dir.Layout, Now: w.now,
			Leading: func() (record.LeaderEpoch, bool) { return 4, true },
			State:   func() (archive.ClusterState, error) { return archive.ClusterState{Blob: []byte(blob)}, nil },
			Ends: func(_ context.Context, c manifest.Class) ([]manifest.CutEnd, error) {
				if c != manifest.ClassGroups {
					return nil, nil
				}
				return []manifest.CutEnd{{Topic: "__consumer_offsets", Partition: w.dir.ID, End: end}}, nil
			},
			Live: func() []manifest.Series { return nil },
		})
	}
	newest := func() []manifest.CutEnd {
		cut, err := manifest.NewestCut(t.Context(), w.mem, w.dir.Layout)
		w.must(err)
		return cut.Ends
	}
	end = archive.EndUnknown // the first start: nothing is known, by nobody
	w.must(boot().RunOnce(t.Context()))
	if ends := newest(); len(ends) != 0 {
		t.Fatalf("the first cut speaks of what is not known: %+v", ends)
	}
	end, blob = 70, "b"
	w.must(boot().RunOnce(t.Context()))
	for i, after := range []record.Offset{archive.EndUnknown, 0, 40} {
		end, blob = after, blob+"c" // the metadata changed, so a cut is written
		w.must(boot().RunOnce(t.Context()))
		if ends := newest(); len(ends) != 1 || ends[0].End != 70 {
			t.Fatalf("restart %d: the cut is %+v, want offset 70", i, ends)
		}
	}
	end = 90
	w.must(boot().RunOnce(t.Context()))
	if ends := newest(); ends[0].End != 90 {
		t.Fatalf("the cut is %+v, want offset 90", ends)
	}
}

// More comes in than a tail object holds: every partition has its turn, none is
// left out for ever because of its id.
func TestEveryPartitionHasItsTurnInTheTail(t *testing.T) {
	w := newWorld(t)
	var parts []archive.HostedPartition
	var logs []*archivetest.Log
	for n := range int32(12) {
		log := archivetest.New(5)
		p := w.partition(log, func(c *archive.Config) { c.Dir.ID.Partition = n })
		w.run(p)
		parts, logs = append(parts, archive.HostedPartition{Source: log, Archive: p}), append(logs, log)
	}
	s, err := manifest.ClaimSeries(t.Context(), w.mem, w.dir.Layout, 1, 1, "turns")
	w.must(err)
	tails := archive.NewTails(archive.TailsConfig{
		Store: w.store, Layout: w.dir.Layout, Series: s, Partitions: func() []archive.HostedPartition { return parts },
		ObjectBytesMax: 16 << 10, Now: w.now,
	})
	for range 12 {
		for _, log := range logs {
			w.fill(log, 100)
		}
		w.must(tails.RunOnce(t.Context()))
	}
	for i, p := range parts {
		if end := tails.BucketEnd(p.Archive.Dir().ID); end == 0 || !logs[i].SealWanted() {
			t.Errorf("partition %d: the bucket holds it to %d, a seal is wanted: %v", i, end, logs[i].SealWanted())
		}
	}
}

// A partition that gets a little and then nothing seals no segment for days. It does not
// keep all tail objects of its broker so long: a restore reads every one of them.
func TestQuietPartitionDoesNotKeepTails(t *testing.T) {
	testrace.SkipSlow(t)
	c := archivetest.NewCluster(t, 2)
	c.Fill(0, 1)
	for range 1500 {
		c.Fill(1, 1)
		for _, l := range c.Logs {
			if l.SealWanted() || l == c.Logs[1] {
				l.Roll()
			}
		}
		c.Step()
	}
	tails, err := manifest.Numbers(t.Context(), c.Mem, c.Layout.TailPrefix(manifest.Series{Node: 1, Boot: 1}), 0)
	if err != nil || len(tails) > 1200 {
		t.Fatalf("%d tail objects are kept, %v", len(tails), err)
	}
}

// Tiering of a topic was switched off, or it was deleted and is gone from the bucket,
// before segments covered what tail objects have of it: nobody archives it any more, and
// the objects go.
func TestUntieredPartitionDoesNotKeepTails(t *testing.T) {
	w := newWorld(t)
	a := w.partition(w.log)
	w.run(a)
	led := []archive.HostedPartition{{Source: w.log, Archive: a}}
	s, err := manifest.ClaimSeries(t.Context(), w.mem, w.dir.Layout, 1, 1, "test")
	w.must(err)
	tails := archive.NewTails(archive.TailsConfig{
		Store: w.mem, Layout: w.dir.Layout, Series: s, Now: w.now, Partitions: func() []archive.HostedPartition { return led },
		Untiered: func(record.PartitionID) bool { return led == nil },
	})
	w.fill(w.log, 3)
	w.must(tails.RunOnce(t.Context()))
	led = nil
	for range 20 {
		w.clock = w.clock.Add(20 * time.Second)
		w.must(tails.RunOnce(t.Context()))
	}
	if n := len(w.readAll()); n > 10 {
		t.Fatalf("%d tail objects are kept", n)
	}
}

// A lifecycle rule, or somebody who cleans up, took a partition's manifests
// out of the bucket. Its objects are no orphans then, since the manifests can
// be brought back; nothing is uploaded again and again behind the gap; and the
// error says what is missing.
func TestLostManifestsTakeNothingAlong(t *testing.T) {
	w := newWorld(t)
	w.fill(w.log, 20)
	w.log.Roll()
	w.run(w.partition(w.log))
	w.log.TrimLocal()
	kept := map[string][]byte{}
	for _, n := range w.manifests() {
		body, err := w.mem.Get(t.Context(), w.dir.Manifest(n), 0, -1)
		w.must(err)
		kept[w.dir.Manifest(n)] = body
		w.must(w.mem.Delete(t.Context(), w.dir.Manifest(n)))
	}
	objects := count(t, w, ".segment")
	scrub := func(p *archive.Partition) {
		w.clock = w.clock.Add(48 * time.Hour)
		if p.Settled() {
			_, _ = archive.Scrub(t.Context(), w.mem, w.dir, 24*time.Hour, true) // what it deletes matters
		}
	}

	p := w.partition(w.log) // the broker starts again
	for _, more := range []func(){func() {}, func() { w.fill(w.log, 20); w.log.Roll() }, func() { w.log.Trim(30) }} {
		more()
		if _, err := p.RunOnce(t.Context()); !errors.Is(err, archive.ErrManifestsLost) {
			t.Fatalf("archiving behind a gap answers %v", err)
		}
		scrub(p)
		if n := count(t, w, ".segment"); n != objects {
			t.Fatalf("the bucket has %d segments, had %d", n, objects)
		}
	}
	for key, body := range kept {
		w.must(w.mem.Put(t.Context(), key, body))
	}
	p = w.partition(w.log)
	w.run(p)
	if end, _ := w.log.Archived(); end != 120 {
		t.Fatalf("archived to %d, want 120", end)
	}
	if got, want := len(w.cold()), len(w.log.Bytes(60, 120)); got <= want {
		t.Fatalf("the bucket gives %d bytes, %d are of after the loss", got, want)
	}
}

// The newest manifest is lost, and a scrub comes just when the partition has another
// leader, which has not looked at the bucket yet: it does not know what the archive has.
func TestNewLeaderDoesNotScrubBeforeItHasLooked(t *testing.T) {
	w := newWorld(t)
	for range 3 {
		w.fill(w.log, 20)
		w.log.Roll()
		w.run(w.partition(w.log))
	}
	w.log.TrimLocal()
	numbers := w.manifests()
	w.must(w.mem.Delete(t.Context(), w.dir.Manifest(numbers[len(numbers)-1])))
	if w.partition(w.log).Settled() {
		t.Error("a leader that has not looked calls the manifests complete: a scrub would delete what the lost one named")
	}
}

// The same, and the disk still has what the manifests named: it is archived again.
func TestLostManifestsAreMadeAnewFromDisk(t *testing.T) {
	w := newWorld(t)
	w.fill(w.log, 20)
	w.log.Roll()
	w.run(w.partition(w.log))
	for _, n := range w.manifests() {
		w.must(w.mem.Delete(t.Context(), w.dir.Manifest(n)))
	}
	w.run(w.partition(w.log))
	w.wantCold(w.log, 60)
}

// Tiering was switched off, and the log compacted since, which says that nothing of it is
// archived: what the bucket has is replaced, and nothing of it stays.
func TestForgottenArchiveIsMadeAnew(t *testing.T) {
	w := newWorld(t)
	small := func(c *archive.Config) { c.EntriesMax = 4; c.Grace = time.Minute }
	for range 12 {
		w.fill(w.log, 3)
		w.log.Roll()
		w.run(w.partition(w.log, small))
	}
	var led []archive.HostedPartition
	s, err := manifest.ClaimSeries(t.Context(), w.mem, w.dir.Layout, 1, 1, "writer")
	w.must(err)
	tails := archive.NewTails(archive.TailsConfig{Store: w.store, Layout: w.dir.Layout, Series: s,
		Now: w.now, Partitions: func() []archive.HostedPartition { return led }})
	tail := func(log *archivetest.Log, p *archive.Partition) {
		led = []archive.HostedPartition{{Source: log, Archive: p}}
		w.run(p)
		w.must(tails.RunOnce(t.Context()))
	}
	tail(w.log, w.partition(w.log, small))
	old := count(t, w, ".segment")
	compacted := archivetest.New(5)
	compacted.Forget()
	compacted.Append(100, 1)
	compacted.Roll()
	compacted.Append(8, 1)
	p := w.partition(compacted, small)
	compacted.FailSet = func() error { return logio.ErrNotLeader }
	if _, err := p.RunOnce(t.Context()); err == nil {
		t.Fatal("the log did not take what is archived, and nobody says so")
	}
	compacted.FailSet = nil
	tail(compacted, p)
	if _, got := w.tailRun(100); got != 108 {
		t.Errorf("the tail reaches %d, the log 108", got)
	}
	if end, _ := compacted.Archived(); end != 100 {
		t.Fatalf("archived up to %d, want 100", end)
	}
	w.wantCold(compacted, 100)
	w.clock = w.clock.Add(time.Hour)
	w.run(p)
	if n := count(t, w, ".segment"); n != 1 || old < 12 {
		t.Errorf("the bucket has %d segments, had %d", n, old)
	}
}

// The same, where clients have deleted records up to the middle of a batch. Batches are stored
// whole, so the archive has to start with the whole one.
func TestForgottenArchiveStartsWithAWholeBatch(t *testing.T) {
	w := newWorld(t)
	w.fill(w.log, 3)
	w.log.Roll()
	w.run(w.partition(w.log))
	compacted := archivetest.New(5)
	compacted.Forget()
	compacted.Append(10, 1)
	compacted.Append(10, 1)
	compacted.Roll()
	compacted.Trim(14)
	w.run(w.partition(compacted))
	if got, want := w.cold(), compacted.Bytes(10, 20); !bytes.Equal(got, want) {
		t.Errorf("the bucket has %d bytes, want the %d of the second batch", len(got), len(want))
	}
}

// The same, led by a replica whose disk begins above the log start: the old manifest does not
// count for that, and the archive waits until the log begins there.
func TestForgottenArchiveIsNotAnnounced(t *testing.T) {
	w := newWorld(t)
	w.fill(w.log, 12)
	w.log.Roll()
	w.run(w.partition(w.log))
	compacted := archivetest.NewAt(5, 30, 0)
	compacted.Append(20, 1)
	compacted.Roll()
	compacted.Forget()
	p := w.partition(compacted)
	if _, err := p.RunOnce(t.Context()); !errors.Is(err, archive.ErrManifestsLost) {
		t.Errorf("got %v", err)
	}
	if end, _ := compacted.Archived(); end != 0 {
		t.Fatalf("archived up to %d by the old manifest", end)
	}
	compacted.Trim(30)
	w.run(p)
	w.wantCold(compacted, 50)
}

// A page of the newest manifest cannot be found for a moment: what it names is
// not taken for orphans.
func TestScrubWithoutAPageDeletesNothing(t *testing.T) {
	w := newWorld(t)
	p := w.partition(w.log, func(c *archive.Config) { c.EntriesMax = 4; c.KeepManifests = 1 })
	for range 12 {
		w.fill(w.log, 3)
		w.log.Roll()
		w.run(p)
	}
	before := count(t, w, ".segment")
	away := &objstore.Fault{Store: w.mem, Rule: func(c objstore.Call) objstore.Effect {
		if c.Op == objstore.OpGet && strings.HasSuffix(c.Key, ".page") {
			return objstore.Effect{Err: objstore.ErrNotFound}
		}
		return objstore.Effect{}
	}}
	w.clock = w.clock.Add(48 * time.Hour)
	if _, err := archive.Scrub(t.Context(), away, w.dir, 24*time.Hour, true); err == nil {
		t.Error("a scrub that lacks a page says nothing")
	}
	if n := count(t, w, ".segment"); n != before {
		t.Fatalf("the bucket has %d segments, had %d", n, before)
	}
}

func (w *world) manifests() []uint64 {
	w.t.Helper()
	numbers, err := manifest.Numbers(w.t.Context(), w.mem, w.dir.ManifestPrefix(), 0)
	w.must(err)
	return numbers
}

// Tiering of a topic is switched off and on again. Meanwhile the tail objects
// with its newest records went, since nobody archived it: they are sent again.
func TestTieringOffAndOnLeavesNoGap(t *testing.T) {
	w := newWorld(t)
	p := w.partition(w.log)
	w.run(p)
	led := []archive.HostedPartition{{Source: w.log, Archive: p}}
	s, err := manifest.ClaimSeries(t.Context(), w.mem, w.dir.Layout, 1, 1, "switched")
	w.must(err)
	tails := archive.NewTails(archive.TailsConfig{
		Store: w.store, Layout: w.dir.Layout, Series: s, Now: w.now,
		Partitions: func() []archive.HostedPartition { return led }, Untiered: func(record.PartitionID) bool { return led == nil },
	})
	step := func() {
		w.clock = w.clock.Add(20 * time.Second)
		w.must(tails.RunOnce(t.Context()))
	}
	w.fill(w.log, 20)
	step()
	off := led
	led = nil
	for range 5 {
		step()
	}
	led = off
	w.fill(w.log, 3)
	step()
	end := w.log.Marks().HighWatermark
	if run, got := w.tailRun(0); got != end || !bytes.Equal(run, w.log.Bytes(0, end)) {
		t.Errorf("the tail reaches %d, the log %d", got, end)
	}
	if got := tails.BucketEnd(w.dir.ID); got != end {
		t.Errorf("the bucket is said to reach %d, want %d", got, end)
	}
}
