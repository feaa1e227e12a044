package archive_test

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
)

const (
	// lookEvery is the pause of a broker's tail loop.
	lookEvery = 250 * time.Millisecond
	// In each look, a busy partition gets a little more than its part of a tail object, and a slow
	// one a little less.
	busyBatches, slowBatches = 100, 70
)

// busyWorld runs the tail loop, the segment writer and the archive of a broker in steps of
// lookEvery.
type busyWorld struct {
	*world
	logs    []*archivetest.Log
	parts   []archive.HostedPartition
	tails   *archive.Tails
	stalled bool // segments are not uploaded
	limits  archive.Limits
	seals   int
	// ends has the ends of the logs after each look.
	ends [][]record.Offset
}

// newBusyWorld returns a broker with partitions of as many topics. objectBytes is
// TailsConfig.ObjectBytesMax.
func newBusyWorld(t *testing.T, partitions, objectBytes int) *busyWorld {
	w := &busyWorld{world: newWorld(t)}
	limiter := &archive.Limiter{Limits: func() archive.Limits { return w.limits }, Now: w.now}
	for n := range partitions {
		log := archivetest.New(5)
		p := w.partition(log, func(c *archive.Config) { c.Dir.ID.Topic[1], c.ObjectBytesMax, c.Limiter = byte(n), 1<<20, limiter })
		w.run(p)
		w.logs, w.parts = append(w.logs, log), append(w.parts, archive.HostedPartition{Source: log, Archive: p})
	}
	s, err := manifest.ClaimSeries(t.Context(), w.mem, w.dir.Layout, 1, 1, "test")
	w.must(err)
	w.tails = archive.NewTails(archive.TailsConfig{
		Store: w.store, Layout: w.dir.Layout, Series: s, Partitions: func() []archive.HostedPartition { return w.parts },
		PartitionBytesMax: 64 << 10, ObjectBytesMax: objectBytes, TrimEvery: time.Hour, Now: w.now,
	})
	w.must(w.tails.RunAfter(t.Context(), time.Second))
	return w
}

// look runs some looks. Before each, partition n gets batches[n].
func (w *busyWorld) look(looks int, batches ...int) {
	w.t.Helper()
	for range looks {
		w.clock = w.clock.Add(lookEvery)
		for n, count := range batches {
			w.fill(w.logs[n], count)
		}
		w.must(w.tails.RunAfter(w.t.Context(), time.Second))
		var ends []record.Offset
		for n, log := range w.logs {
			if log.SealWanted() {
				log.Roll()
				w.seals++
			}
			if !w.stalled {
				w.run(w.parts[n].Archive)
			}
			ends = append(ends, log.Marks().HighWatermark)
		}
		w.ends = append(w.ends, ends)
	}
}

func (w *busyWorld) id(n int) record.PartitionID { return w.parts[n].Archive.Dir().ID }

// inTails returns how many bytes of a partition all tail objects have.
func (w *busyWorld) inTails(n int) (sum int64) {
	for _, tail := range w.readAll() {
		for _, x := range tail.Extents {
			if x.Partition == w.id(n) {
				sum += x.Length
			}
		}
	}
	return sum
}

// wantFresh checks that the bucket has all that a partition had a second ago. BucketEnd may say so
// half a second later, and never says more than the bucket has.
func (w *busyWorld) wantFresh(n int) {
	w.t.Helper()
	_, stored, _ := w.parts[n].Archive.Manifest()
	for _, tail := range w.readAll() {
		for _, x := range tail.Extents {
			if x.Partition == w.id(n) && x.Base <= stored {
				stored = max(stored, x.Next)
			}
		}
	}
	ago := func(looks int) record.Offset {
		if looks >= len(w.ends) {
			return 0
		}
		return w.ends[len(w.ends)-1-looks][n]
	}
	if told := w.tails.BucketEnd(w.id(n)); stored < ago(4) || told < ago(6) || told > stored {
		w.t.Fatalf("after %d looks, the bucket has partition %d up to %d, and BucketEnd is %d; a second ago the log ended at %d",
			len(w.ends), n, stored, told, ago(4))
	}
}

// The records of a busy partition reach the bucket within a second, in one segment a second, and in
// no tail object. A slow partition next to it stays in the tail objects.
func TestBusyPartitionIsUploadedOnce(t *testing.T) {
	w := newBusyWorld(t, 2, 0)
	w.look(8, busyBatches, slowBatches) // the first manifest is announced a whole second after its seal
	for range 32 {
		w.look(1, busyBatches, slowBatches)
		w.wantFresh(0)
		w.wantFresh(1)
	}
	if n := w.inTails(0); n != 0 {
		t.Errorf("tail objects have %d bytes of the busy partition", n)
	}
	if _, end, _ := w.parts[1].Archive.Manifest(); end != 0 || w.seals != 10 || w.tails.Busy() != 1 {
		t.Errorf("%d seals in 10 s, %d busy partitions, and segments have the slow one up to %d", w.seals, w.tails.Busy(), end)
	}
	if objects := len(w.readAll()); objects != 11 {
		t.Errorf("%d tail objects, want the first and one a second", objects)
	}
	// With these limits, a segment is small below a partition's part of a tail object, as in a broker.
	limits := archive.MergeLimits{Bytes: 2 * 64 << 10, Span: time.Hour, Segments: 2}
	if merged, err := w.parts[0].Archive.PrepareMerge(t.Context(), limits); merged || err != nil {
		t.Errorf("a merge copies the segments: %v, %v", merged, err)
	}
}

// Whenever a partition becomes slow or stops, its records are in the bucket within a second.
func TestPartitionThatSlowsDownReturnsToTheTail(t *testing.T) {
	for phase := range 4 {
		for _, after := range []int{0, 1, slowBatches} {
			w := newBusyWorld(t, 1, 0)
			w.look(12+phase, busyBatches)
			for range 16 {
				w.look(1, after)
				w.wantFresh(0)
			}
			seals := w.seals
			if w.look(8, after); w.seals != seals || w.tails.Busy() != 0 {
				t.Fatalf("with %d batches in each look, the partition is still sealed", after)
			}
		}
	}
}

// A partition that becomes busy has old records in its active segment, whose upload takes long. So
// tail objects carry its new records until the segments have caught up.
func TestTailCarriesOnUntilSegmentsHaveCaughtUp(t *testing.T) {
	w := newBusyWorld(t, 1, 0)
	w.look(12, slowBatches)
	w.stalled = true
	before := w.tails.BucketEnd(w.id(0))
	if w.look(4, busyBatches); w.tails.BucketEnd(w.id(0)) <= before {
		t.Fatal("the tail waits for the upload of the old records")
	}
	w.stalled = false
	w.look(4, busyBatches)
	twice := w.inTails(0)
	if w.look(12, busyBatches); w.inTails(0) != twice {
		t.Fatal("tail objects still get the records")
	}
	w.wantFresh(0)
}

// If its segment does not arrive, a partition's records go into tail objects, without a gap.
func TestTailTakesOverFromALateSegment(t *testing.T) {
	w := newBusyWorld(t, 1, 0)
	w.look(12, busyBatches)
	_, from, _ := w.parts[0].Archive.Manifest()
	w.stalled = true
	w.look(2, busyBatches)
	w.look(14)
	end := w.logs[0].Marks().HighWatermark
	if run, _ := w.tailRun(from); !bytes.Equal(run, w.logs[0].Bytes(from, end)) || w.tails.BucketEnd(w.id(0)) != end {
		t.Fatalf("tail objects have %d bytes after the manifest, and the bucket ends at %d of %d", len(run), w.tails.BucketEnd(w.id(0)), end)
	}
	w.stalled = false
	w.look(8, busyBatches)
	twice := w.inTails(0)
	if w.look(8, busyBatches); w.inTails(0) != twice {
		t.Fatal("tail objects still get the records")
	}
}

// After a late manifest, the next seal does not wait for a tail object. The uploads would pause,
// and the next segment would be large and late again.
func TestLateManifestIsFollowedByASealAtOnce(t *testing.T) {
	w := newBusyWorld(t, 1, 0)
	w.look(12, busyBatches)
	w.stalled = true
	w.look(12, busyBatches)
	w.stalled = false
	w.look(1, busyBatches)
	seals := w.seals
	if w.look(1, busyBatches); w.seals != seals+1 {
		t.Fatal("the partition was not sealed")
	}
}

// A promote, a shutdown and the reader of a table do not wait for a segment. The reader takes only
// its own topic along.
func TestCallerThatWaitsGetsBusyPartitionsIntoTheTail(t *testing.T) {
	for name, c := range map[string]struct {
		run   func(*busyWorld) error
		other bool
	}{
		"once":     {func(w *busyWorld) error { return w.tails.RunOnce(t.Context()) }, true},
		"no pause": {func(w *busyWorld) error { return w.tails.RunAfter(t.Context(), 0) }, true},
		"last":     {func(w *busyWorld) error { return w.tails.RunLast(t.Context()) }, true},
		"topic":    {func(w *busyWorld) error { return w.tails.RunFor(t.Context(), w.id(0).Topic) }, false},
	} {
		w := newBusyWorld(t, 2, 0)
		w.look(12, busyBatches, busyBatches)
		w.must(c.run(w))
		has := func(n int) bool { return w.tails.BucketEnd(w.id(n)) == w.logs[n].Marks().HighWatermark }
		if !has(0) || has(1) != c.other {
			t.Errorf("%s: the bucket has all of the topic: %v, and of another one: %v", name, has(0), has(1))
		}
	}
}

// A busy partition is not sealed while its copy is disabled, or another broker leads it.
func TestBusyPartitionThatIsHeldBackIsNotSealed(t *testing.T) {
	for name, change := range map[string]func(*archivetest.Log){
		"copy disabled": func(l *archivetest.Log) { l.CopyDisabled = true },
		"follower":      func(l *archivetest.Log) { l.Lead(6, false) },
	} {
		w := newBusyWorld(t, 1, 0)
		w.look(13, busyBatches)
		change(w.logs[0])
		seals := w.seals
		if w.look(12, busyBatches); w.seals != seals || w.tails.Busy() != 0 || w.inTails(0) != 0 {
			t.Errorf("%s: %d more seals, %d busy partitions, %d bytes in tail objects", name, w.seals-seals, w.tails.Busy(), w.inTails(0))
		}
	}
}

// Each seal writes a whole manifest. If those of all busy partitions are larger than a tail object,
// the partitions are sealed less often, but together as often as full tail objects would seal them.
func TestLargeManifestsMakeSealsRarer(t *testing.T) {
	const partitions, perObject = 8, 2
	w := newBusyWorld(t, partitions, perObject*64<<10)
	batches := []int{busyBatches, busyBatches, busyBatches, busyBatches, busyBatches, busyBatches, busyBatches, busyBatches}
	sealsIn := func(seconds int) int {
		before := w.seals
		w.look(4*seconds, batches...)
		return w.seals - before
	}
	if n := sealsIn(8); n != 8*partitions {
		t.Fatalf("%d seals in 8 s with small manifests", n)
	}
	for n, log := range w.logs {
		for range 200 {
			w.fill(log, 1)
			log.Roll()
		}
		w.run(w.parts[n].Archive)
	}
	if n := sealsIn(8); n != 8*perObject || w.inTails(0) != 0 {
		t.Fatalf("%d seals in 8 s with large manifests, and %d bytes in tail objects", n, w.inTails(0))
	}
}

// The large manifests of others make seals rare. A partition that has slowed down must not wait for
// its next one: a tail object has room for its records.
func TestSlowedPartitionDoesNotWaitForARareSeal(t *testing.T) {
	const partitions = 12
	w := newBusyWorld(t, partitions, 64<<10)
	for n, log := range w.logs {
		for range 200 {
			w.fill(log, 1)
			log.Roll()
		}
		w.run(w.parts[n].Archive)
	}
	w.look(4, slices.Repeat([]int{busyBatches}, partitions)...)
	if w.look(1, 1); w.tails.Busy() != partitions {
		t.Fatalf("%d partitions are busy", w.tails.Busy())
	}
	want := w.logs[0].Marks().HighWatermark
	if w.look(8, 1); w.tails.BucketEnd(w.id(0)) < want {
		t.Fatalf("the bucket ends at %d, and two seconds ago the log ended at %d", w.tails.BucketEnd(w.id(0)), want)
	}
}

// Under a rate limit, small segments can arrive in time and yet fall further behind. Tail objects
// do not count against the limit, so they must bring a slow partition up to date after a burst.
func TestTailOvertakesSegmentsThatTrickle(t *testing.T) {
	w := newBusyWorld(t, 1, 0)
	const each = slowBatches / 2
	look := func(looks, segments int) {
		for range looks {
			for range segments {
				w.fill(w.logs[0], each)
				w.logs[0].Roll()
			}
			w.look(1)
		}
	}
	look(1, 1)
	w.limits.BytesPerSecond = 2 * w.parts[0].Archive.Bytes() // half of what arrives
	look(1, 24)
	look(60, 1)
	w.wantFresh(0)
}
