package bucket

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/loop"
	"tidewater/internal/objstore"
	"tidewater/tiering/archive"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
)

// uploaderWorld runs a tailUploader on the clock of a synctest bubble. A request takes 100 ms.
type uploaderWorld struct {
	*archivetest.Cluster
	*tailUploader

	putsMu sync.Mutex
	putsMs []int64 // when each request began
}

// withUploader runs a test. The fault applies to the request with that number, from 1.
func withUploader(t *testing.T, faults map[int64]objstore.Effect, test func(*testing.T, *uploaderWorld)) {
	synctest.Test(t, func(t *testing.T) {
		w, began := &uploaderWorld{Cluster: archivetest.NewCluster(t, 1), tailUploader: newTailUploader(time.Second, nil)}, time.Now()
		if err := w.Set.RunOnce(t.Context()); err != nil {
			t.Fatal(err)
		}
		store := &objstore.Fault{Store: w.Mem, Rule: func(c objstore.Call) objstore.Effect {
			w.putsMu.Lock()
			w.putsMs = append(w.putsMs, time.Since(began).Milliseconds())
			w.putsMu.Unlock()
			time.Sleep(100 * time.Millisecond)
			return faults[c.Seq]
		}}
		w.Tails = archive.NewTails(archive.TailsConfig{Store: store, Layout: w.Layout, Series: manifest.Series{Node: 1, Boot: 1},
			Partitions: w.Set.List, Now: time.Now})
		go w.run(t.Context(), func() *archive.Tails { return w.Tails })
		t.Cleanup(func() { <-w.ended })
		synctest.Wait()
		test(t, w)
	})
}

func (w *uploaderWorld) wantPuts(ms ...int64) {
	w.T.Helper()
	w.putsMu.Lock()
	defer w.putsMu.Unlock()
	if !slices.Equal(w.putsMs, ms) {
		w.T.Errorf("uploads began at %v ms, want %v", w.putsMs, ms)
	}
}

// The first record after a quiet time is uploaded at the next look. Then rounds begin each second,
// also while one request hangs.
func TestRoundsBeginEachSecondDespiteASlowRequest(t *testing.T) {
	hang := objstore.Effect{Delay: func(ctx context.Context) { _ = loop.Sleep(ctx, time.Minute) }}
	withUploader(t, map[int64]objstore.Effect{3: hang}, func(_ *testing.T, w *uploaderWorld) {
		time.Sleep(2100 * time.Millisecond)
		for range 35 {
			w.Fill(0, 1)
			time.Sleep(100 * time.Millisecond)
		}
		w.wantPuts(0, 2250, 3250, 4250, 5250)
	})
}

// A reader waits for one request. Readers that come soon after it share one more.
func TestReadersShareRounds(t *testing.T) {
	withUploader(t, nil, func(t *testing.T, w *uploaderWorld) {
		var readers sync.WaitGroup
		for range 10 {
			time.Sleep(10 * time.Millisecond)
			w.Fill(0, 1)
			want := w.Logs[0].Marks().HighWatermark
			readers.Go(func() {
				if err := w.flush(t.Context(), w.Tails, forReader, never); err != nil || w.Tails.BucketEnd(w.Dir(0).ID) < want {
					t.Errorf("a flush returned without offset %d: %v", want, err)
				}
			})
		}
		readers.Wait()
		w.wantPuts(0, 10, 210)
	})
}

// A flush reports a failed upload. The next one repeats it, and also takes the newer records.
func TestFlushAfterAFailureUploadsEverything(t *testing.T) {
	withUploader(t, map[int64]objstore.Effect{2: {Err: objstore.ErrUnavailable}}, func(t *testing.T, w *uploaderWorld) {
		w.Fill(0, 1)
		if err := w.flush(t.Context(), w.Tails, forCluster, never); !errors.Is(err, objstore.ErrUnavailable) || w.failure(w.Tails) == nil {
			t.Fatalf("the failure is not reported: %v", err)
		}
		w.Fill(0, 1)
		if err := w.flush(t.Context(), w.Tails, forCluster, never); err != nil || w.failure(w.Tails) != nil || w.Tails.BucketEnd(w.Dir(0).ID) != 6 {
			t.Errorf("the bucket ends at %d: %v", w.Tails.BucketEnd(w.Dir(0).ID), err)
		}
	})
}
