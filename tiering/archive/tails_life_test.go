package archive_test

import (
	"bytes"
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/tiering/archive"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
)

// A broker leads a partition, uploads its tail, and then loses the bucket for a long time. Other
// leaders follow: one covers the tail with segments, and the next one starts a new archive, because
// the log was compacted while it was not tiered. Then the first broker leads again. Its tail must
// start at the manifest's end, not where its own last tail ended. Otherwise the bucket has a gap,
// and a restore ends there.
func TestTailOfANewTermStartsAtTheManifestEnd(t *testing.T) {
	w := newWorld(t)
	p := w.partition(w.log)
	w.run(p)
	led := []archive.HostedPartition{{Source: w.log, Archive: p}}
	s, err := manifest.ClaimSeries(t.Context(), w.mem, w.dir.Layout, 1, 1, "twice")
	w.must(err)
	tails := archive.NewTails(archive.TailsConfig{Store: w.mem, Layout: w.dir.Layout, Series: s,
		Now: w.now, Partitions: func() []archive.HostedPartition { return led }})
	w.fill(w.log, 20)
	w.must(tails.RunOnce(t.Context())) // [0, 60)

	other := w.log.Clone()
	other.Lead(6, true)
	other.Roll()
	w.run(w.partition(other)) // covers what the tail has, which is then deleted
	for _, tail := range w.readAll() {
		w.must(w.mem.Delete(t.Context(), w.dir.Layout.Tail(tail.Series, tail.Number)))
	}

	compacted := archivetest.New(7)
	compacted.Forget()
	w.fill(compacted, 10)
	compacted.Roll()
	w.fill(compacted, 20)
	w.run(w.partition(compacted)) // starts again: [0, 30)

	compacted.Lead(8, true)
	p = w.partition(compacted)
	w.run(p)
	led = []archive.HostedPartition{{Source: compacted, Archive: p}}
	w.must(tails.RunOnce(t.Context()))
	if run, end := w.tailRun(30); end != 90 || !bytes.Equal(run, compacted.Bytes(30, 90)) {
		t.Errorf("the manifest ends at 30 and the log at 90, but the tail objects reach only %d", end)
	}
	if end := tails.BucketEnd(w.dir.ID); end != 90 {
		t.Errorf("BucketEnd is %d, want 90", end)
	}
}

// Segments cover what a tail object holds. The object must stay for another minute: a read replica
// may not have read it yet, and learns of new manifests from tail objects.
func TestCoveredTailObjectsAreKeptForAMinute(t *testing.T) {
	w := newWorld(t)
	p := w.partition(w.log)
	w.run(p)
	tails := w.tails(1, archive.Faults{}, archive.HostedPartition{Source: w.log, Archive: p})
	w.fill(w.log, 3)
	w.must(tails.RunOnce(t.Context()))
	w.log.Roll()
	w.run(p)
	first := func() (there bool) {
		series, err := manifest.ListSeries(t.Context(), w.mem, w.dir.Layout)
		w.must(err)
		numbers, err := manifest.Numbers(t.Context(), w.mem, w.dir.Layout.TailPrefix(series[0]), 0)
		w.must(err)
		return len(numbers) > 0 && numbers[0] == 1
	}
	for age := time.Duration(0); age < 3*time.Minute; age += time.Second {
		w.clock = w.clock.Add(time.Second)
		w.must(tails.RunOnce(t.Context()))
		if age < time.Minute && !first() {
			t.Fatalf("the tail object was deleted after %s", age)
		}
	}
	if first() {
		t.Error("the tail object is never deleted")
	}
}

// Segments cover everything that a broker uploaded, and nothing new is written. The newest tail
// object must not be retired: it is the heartbeat of its broker, and names all open
// transactions.
func TestNewestTailObjectIsNeverRetired(t *testing.T) {
	w := newWorld(t)
	p := w.partition(w.log)
	w.run(p)
	tails := w.tails(1, archive.Faults{}, archive.HostedPartition{Source: w.log, Archive: p})
	w.fill(w.log, 3)
	w.must(tails.RunOnce(t.Context()))
	w.log.Roll()
	w.run(p)
	retired := false
	for range 3 * 60 {
		w.clock = w.clock.Add(time.Second)
		w.must(tails.RunOnce(t.Context()))
		series, err := manifest.ListSeries(t.Context(), w.mem, w.dir.Layout)
		w.must(err)
		objects, err := manifest.Numbers(t.Context(), w.mem, w.dir.Layout.TailPrefix(series[0]), 0)
		w.must(err)
		manifests, err := manifest.Numbers(t.Context(), w.mem, w.dir.Layout.TailManifestPrefix(series[0]), 0)
		w.must(err)
		if len(manifests) == 0 {
			continue
		}
		body, err := w.mem.Get(t.Context(), w.dir.Layout.TailManifest(series[0], manifests[len(manifests)-1]), 0, -1)
		w.must(err)
		m, err := manifest.DecodeTailManifest(body)
		w.must(err)
		retired = true
		if len(objects) == 0 || m.First > objects[len(objects)-1] {
			t.Fatalf("the objects %v exist, and all below %d are retired", objects, m.First)
		}
	}
	if !retired {
		t.Error("nothing was ever retired, so this test shows nothing")
	}
}

// After a restart, the controller retires the old series. It reads each partition's manifest about
// once, however many objects the series has, and however long one partition keeps them.
func TestDeadSeriesCostsOneLookAtEachPartition(t *testing.T) {
	const partitions, objects = 50, 300
	c := archivetest.NewCluster(t, partitions)
	for range objects {
		for n := range partitions {
			c.Fill(n, 1)
		}
		c.Step()
	}
	for _, l := range c.Logs[:partitions-1] {
		l.Roll()
	}
	lists := 0
	c.Boot(&objstore.Fault{Store: c.Mem, Before: func(call objstore.Call) {
		if call.Op == objstore.OpList && call.Key == c.Dir(0).ManifestPrefix() {
			lists++
		}
	}})
	halfHour := func() (left int) {
		for range 60 {
			c.Clock = c.Clock.Add(30 * time.Second)
			c.Step()
		}
		numbers, err := manifest.Numbers(t.Context(), c.Mem, c.Layout.TailPrefix(manifest.Series{Node: 1, Boot: 1}), 0)
		if err != nil {
			t.Fatal(err)
		}
		return len(numbers)
	}
	if left := halfHour(); left != objects {
		t.Fatalf("%d of %d objects are left, although one partition needs them all", left, objects)
	}
	c.Logs[partitions-1].Roll()
	// The partition's own writer lists its manifests, too: when it opens them, and for each upload.
	if left := halfHour(); left != 0 || lists > 5 {
		t.Errorf("%d objects are left, and one partition's manifests were listed %d times", left, lists)
	}
}
