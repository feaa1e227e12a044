package archive_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
)

// objectBatches is how many batches fill a tail object of a roundWorld.
const objectBatches = 10

// roundWorld is a broker with small tail objects, whose uploads end when the test says so.
type roundWorld struct {
	*archivetest.Cluster
	t      *testing.T
	store  *objstore.Fault
	series manifest.Series
}

func newRoundWorld(t *testing.T, partitions int) *roundWorld {
	w := &roundWorld{Cluster: archivetest.NewCluster(t, partitions), t: t, series: manifest.Series{Node: 1, Boot: 1}}
	w.store = &objstore.Fault{Store: w.Mem}
	sample := archivetest.New(5)
	sample.Append(3, w.Clock.UnixMilli())
	w.Tails = archive.NewTails(archive.TailsConfig{Store: w.store, Layout: w.Layout, Series: w.series, Partitions: w.Set.List, Now: w.Now,
		ObjectBytesMax: objectBatches * len(sample.Bytes(0, 3))})
	w.Step()
	return w
}

// round runs a round, and returns its uploads without sending them.
func (w *roundWorld) round(want archive.Holdup) (uploads []*archive.TailUpload) {
	w.t.Helper()
	res, err := w.Tails.Round(w.t.Context(), false, func(u *archive.TailUpload) { uploads = append(uploads, u) })
	if err != nil || res.Holdup != want || res.Started != len(uploads) {
		w.t.Fatalf("round with %d uploads: %+v, %v; want holdup %d", len(uploads), res, err, want)
	}
	return uploads
}

func (w *roundWorld) send(uploads ...*archive.TailUpload) {
	w.t.Helper()
	for _, u := range uploads {
		if err := w.Tails.Send(w.t.Context(), u); err != nil {
			w.t.Fatal(err)
		}
	}
}

func (w *roundWorld) end(n int) record.Offset { return w.Tails.BucketEnd(w.Dir(n).ID) }

func (w *roundWorld) wantComplete(n int) {
	w.t.Helper()
	if want := w.Logs[n].Marks().HighWatermark; w.end(n) != want {
		w.t.Fatalf("the bucket has partition %d up to %d of %d", n, w.end(n), want)
	}
}

func (w *roundWorld) numbers() []uint64 {
	w.t.Helper()
	numbers, err := manifest.Numbers(w.t.Context(), w.Mem, w.Layout.TailPrefix(w.series), 0)
	if err != nil {
		w.t.Fatal(err)
	}
	return numbers
}

// coverAndWait seals all logs, and lets more than the grace period of tail objects pass.
func (w *roundWorld) coverAndWait() {
	for _, l := range w.Logs {
		l.Roll()
	}
	for range 150 {
		w.Step()
	}
}

// One round takes all waiting records. None counts as stored while an earlier object is missing,
// but that object does not keep the next round from starting.
func TestRoundTakesEverythingAndIsConfirmedInOrder(t *testing.T) {
	w := newRoundWorld(t, 3)
	for n := range w.Logs {
		w.Fill(n, objectBatches+2)
	}
	first := w.round(archive.NoHoldup)
	w.send(first[1:]...)
	w.Fill(1, 1)
	second := w.round(archive.NoHoldup)
	w.send(second...)
	if len(first) < 4 || len(second) != 1 || w.end(0)+w.end(1)+w.end(2) != 0 {
		t.Fatalf("%d and %d objects; without the first, the ends are %d, %d and %d", len(first), len(second), w.end(0), w.end(1), w.end(2))
	}
	if list, err := manifest.ListTails(t.Context(), w.Mem, w.Layout, w.series, 0); err != nil || list.End != 2 || len(list.Lost) > 0 {
		t.Fatalf("readers see %+v, %v", list, err)
	}
	w.send(first[0])
	for n, l := range w.Logs {
		if w.wantComplete(n); l.SealWanted() {
			t.Errorf("partition %d was sealed", n)
		}
	}
}

func TestUploadsInFlightAreBounded(t *testing.T) {
	t.Run("bytes", func(t *testing.T) {
		w := newRoundWorld(t, 1)
		w.Fill(0, 12*objectBatches)
		uploads := w.round(archive.WindowFull)
		if more := w.round(archive.WindowFull); len(uploads) > 8 || len(more) > 0 {
			t.Fatalf("%d and %d objects are in flight", len(uploads), len(more))
		}
		w.send(uploads...)
		w.send(w.round(archive.NoHoldup)...)
		if w.wantComplete(0); !w.Logs[0].SealWanted() {
			t.Error("a partition with twelve objects was not sealed")
		}
	})
	t.Run("numbers", func(t *testing.T) {
		w := newRoundWorld(t, 1)
		for i := range manifest.TailWindow {
			w.Fill(0, 1)
			if uploads := w.round(archive.NoHoldup); i > 0 {
				w.send(uploads...)
			}
		}
		if w.Fill(0, 1); len(w.round(archive.WindowFull)) > 0 {
			t.Error("an object was built beyond the window")
		}
	})
}

// After a failure, a round sends the same object again, and builds no new one.
func TestFailedUploadIsSentAgainFirst(t *testing.T) {
	w := newRoundWorld(t, 1)
	w.Fill(0, 1)
	failed := w.round(archive.NoHoldup)
	w.store.Rule = func(objstore.Call) objstore.Effect { return objstore.Effect{LostReply: true} }
	sendErr := w.Tails.Send(t.Context(), failed[0])
	if confirmed, retrying, err := w.Tails.Progress(2); confirmed || retrying || sendErr == nil || !errors.Is(err, sendErr) {
		t.Fatalf("progress: %v, %v, %v", confirmed, retrying, err)
	}
	w.store.Rule = nil
	w.Fill(0, 1)
	if again := w.round(archive.Retrying); !slices.Equal(again, failed) || len(w.round(archive.Retrying)) > 0 {
		t.Fatal("the object was not started exactly once more")
	}
	w.send(failed...)
	w.send(w.round(archive.NoHoldup)...)
	w.wantComplete(0)
}

// A large backlog goes as a segment. It does not delay a quiet partition, and still advances if its
// segment is stuck.
func TestBacklogGoesAsSegments(t *testing.T) {
	w := newRoundWorld(t, 2)
	w.Fill(0, 50*objectBatches)
	for range 3 {
		before := w.end(0)
		w.Fill(1, 1)
		w.send(w.round(archive.Backlog)...)
		if w.wantComplete(1); w.end(0) <= before || w.end(0) > before+3*objectBatches {
			t.Fatalf("a round took the backlog from %d to %d", before, w.end(0))
		}
	}
	if !w.Logs[0].SealWanted() || w.Logs[1].SealWanted() {
		t.Fatal("the partition with the backlog is not the one that seals")
	}
	w.Logs[0].Roll()
	objects := len(w.numbers())
	if w.Step(); len(w.numbers()) != objects+1 {
		t.Errorf("%d objects follow the segment", len(w.numbers())-objects)
	}
	w.wantComplete(0)
}

// Uploads go on in the middle of a trim's deletes.
func TestDeletesDoNotDelayUploads(t *testing.T) {
	w := newRoundWorld(t, 1)
	deletes := 0
	w.store.Before = func(c objstore.Call) {
		if c.Op == objstore.OpDelete {
			deletes++
			w.Fill(0, 1)
			w.send(w.round(archive.NoHoldup)...)
			w.wantComplete(0)
		}
	}
	if w.coverAndWait(); deletes == 0 {
		t.Fatal("nothing was deleted")
	}
}

// The twin of a hedged upload arrives after its object was deleted. No reader uses the object, and
// the trim deletes it again.
func TestLateTwinRevivesNoObject(t *testing.T) {
	w := newRoundWorld(t, 1)
	w.Fill(0, 1)
	w.Step()
	key := w.Layout.Tail(w.series, 2)
	body, err := w.Mem.Get(t.Context(), key, 0, -1)
	w.coverAndWait()
	if err := errors.Join(err, w.Mem.PutIfAbsent(t.Context(), key, body)); err != nil {
		t.Fatal(err)
	}
	if list, err := manifest.ListTails(t.Context(), w.Mem, w.Layout, w.series, 0); err != nil || list.Objects[0].Number <= 2 || len(list.Lost) > 0 {
		t.Errorf("readers see %+v, %v", list, err)
	}
	if w.coverAndWait(); slices.Contains(w.numbers(), 2) {
		t.Error("the object stays")
	}
}

// The controller deletes a dead series with a gap, and the objects beyond that never count.
func TestSeriesWithAGapIsDeleted(t *testing.T) {
	w := newRoundWorld(t, 1)
	w.Fill(0, 4*objectBatches)
	w.send(slices.Delete(w.round(archive.NoHoldup), 1, 2)...)
	w.Boot(w.Mem)
	w.Logs[0].Roll()
	for range 150 {
		w.Step()
		if list, err := manifest.ListTails(t.Context(), w.Mem, w.Layout, w.series, 0); err != nil || list.End > 3 {
			t.Fatalf("readers see %+v, %v", list, err)
		}
	}
	if left := w.numbers(); len(left) > 0 {
		t.Errorf("objects %v stay", left)
	}
}

// The controller saves the newest records of a deleted topic from the tail objects. These stay the
// longer, the more it has to read.
func TestTailsOfADeletedTopicStayUntilTheyCanBeSaved(t *testing.T) {
	w := newRoundWorld(t, 1)
	w.series.Boot++
	w.Tails = archive.NewTails(archive.TailsConfig{Store: w.Mem, Layout: w.Layout, Series: w.series, Partitions: w.Set.List, Now: w.Now,
		TrimEvery: time.Second, HeartbeatEvery: time.Second, Grace: time.Second, Untiered: func(record.PartitionID) bool { return true }})
	for w.Logs[0].BytesFrom(0) < 32<<20 {
		w.Logs[0].Append(10_000, 0)
	}
	w.Step()
	w.Set.Remove(w.Dir(0).ID)
	seconds := 0
	for ; slices.Contains(w.numbers(), 1) && seconds < 20; seconds++ {
		w.Step()
	}
	if seconds < 6 || seconds > 7 {
		t.Errorf("32 MiB stayed for %d s", seconds)
	}
}

// A partition with a few new records does not wait for its turn among many that are far behind.
func TestSmallPartitionPassesThoseThatAreBehind(t *testing.T) {
	const quiet = 29
	w := newRoundWorld(t, quiet+1)
	for n := range quiet {
		w.Fill(n, objectBatches-1)
	}
	w.send(w.round(archive.WindowFull)...)
	w.Fill(quiet, 1)
	w.send(w.round(archive.WindowFull)[0])
	w.wantComplete(quiet)
}

func TestTailsForgetADeletedPartitionWithoutRecords(t *testing.T) {
	w := newRoundWorld(t, 2)
	w.series.Boot++
	w.Tails = archive.NewTails(archive.TailsConfig{Store: w.Mem, Layout: w.Layout, Series: w.series, Partitions: w.Set.List, Now: w.Now,
		TrimEvery: time.Second, Untiered: func(record.PartitionID) bool { return true }})
	w.Step()
	w.Set.Remove(w.Dir(0).ID)
	w.Step()
	for n, want := range []bool{false, true} {
		if _, known := w.Tails.Confirmed(w.Dir(n).ID); known != want {
			t.Errorf("partition %d: known is %v", n, known)
		}
	}
}

// The size of a backlog is estimated from offsets, which a producer can inflate. A backlog that
// only looks small does not pass the others.
func TestHiddenBacklogDoesNotStayInFront(t *testing.T) {
	const quiet = 29
	w := newRoundWorld(t, quiet+1)
	for n := range quiet {
		w.Logs[n].LooksEmpty = true
		w.Fill(n, 20*objectBatches)
	}
	w.send(w.round(archive.WindowFull)...)
	w.Fill(quiet, 1)
	w.send(w.round(archive.WindowFull)[0])
	w.wantComplete(quiet)
}

// slowLog is a log of tiny segments: a read returns one batch, and takes 100 ms.
type slowLog struct {
	archive.Source
	clock *time.Time
}

func (l slowLog) Borrow(ctx context.Context, from, limit record.Offset, _ int, _ *logio.ReadAhead) ([][]byte, func(), error) {
	*l.clock = l.clock.Add(100 * time.Millisecond)
	return l.Source.Borrow(ctx, from, limit, 1, nil)
}

// A table load waits for the first object with its records, whatever backlog other topics have.
func TestNewRecordsDoNotWaitForManyTinySegments(t *testing.T) {
	w := newRoundWorld(t, 4)
	list := slices.Clone(w.Set.List())
	for n := range 3 {
		list[n].Source = slowLog{list[n].Source, &w.Clock}
		for range 40 {
			w.Fill(n, 1)
			w.Logs[n].Roll()
		}
	}
	w.Fill(3, 1)
	w.Tails = archive.NewTails(archive.TailsConfig{Store: w.store, Layout: w.Layout, Series: manifest.Series{Node: 1, Boot: 2}, Now: w.Now,
		Partitions: func() []archive.HostedPartition { return list }})
	began, objects := w.Clock, 0
	res, err := w.Tails.Round(t.Context(), false, func(u *archive.TailUpload) {
		w.send(u)
		if objects++; objects == 1 && w.Clock.Sub(began) > time.Second {
			t.Errorf("the first object took %s", w.Clock.Sub(began))
		}
		w.wantComplete(3)
	})
	if err != nil || res.Holdup != archive.NoHoldup {
		t.Fatalf("%+v, %v", res, err)
	}
	for n := range w.Logs {
		w.wantComplete(n)
	}
}

// After a start, each partition of a large topic needs a slow read of its active segment.
func TestSmallTopicDoesNotWaitForManyResumingPartitions(t *testing.T) {
	const many = 40
	w := newRoundWorld(t, many+1)
	list, large := slices.Clone(w.Set.List()), w.ID
	w.ID = record.TopicID{8}
	w.Boot(w.Mem)
	w.Step()
	list[many] = w.Set.List()[many]
	for n := range list {
		list[n].Source = slowLog{list[n].Source, &w.Clock}
		w.Fill(n, 1)
	}
	w.Tails = archive.NewTails(archive.TailsConfig{Store: w.store, Layout: w.Layout, Series: manifest.Series{Node: 1, Boot: 3}, Now: w.Now,
		Partitions: func() []archive.HostedPartition { return list }})
	began, objects := w.Clock, 0
	res, err := w.Tails.Round(t.Context(), false, func(u *archive.TailUpload) {
		w.send(u)
		if objects++; objects == 1 && w.Clock.Sub(began) > time.Second {
			t.Errorf("the first object took %s", w.Clock.Sub(began))
		}
		w.wantComplete(many)
	})
	if err != nil || res.Holdup != archive.NoHoldup {
		t.Fatalf("%+v, %v", res, err)
	}
	w.ID = large
	for n := range many {
		w.wantComplete(n)
	}
}
