package partition

import (
	"slices"
	"testing"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/record"
)

// A start with many producers begins at a recent snapshot, although the segment was not sealed.
// These snapshots do not pile up, and no producer is forgotten.
func TestStartDoesNotScanALongActiveSegment(t *testing.T) {
	w, sent := manyProducers(t)
	for range 3 {
		for range 22 {
			w.append(w.batch(1, 100<<10, nil))
			w.write(false)
		}
		w.now = w.now.Add(interimEvery)
		w.retain()
	}
	w.close()
	w.open()
	if at, err := listSnapshots(w.fs, w.p.cfg.Dir); err != nil || !slices.Equal(at, []record.Offset{40, 80, 120, 169, 191}) {
		t.Errorf("the snapshots are at %v, %v", at, err)
	}
	for id, b := range sent {
		if base := w.append(b); base != record.Offset(id) {
			t.Fatalf("the batch at %d was appended again at %d", id, base)
		}
	}
}

// A tiny segment.ms does not fill the disk with large snapshots.
func TestLargeSnapshotsDelaySealsByAge(t *testing.T) {
	var p Partition
	p.cfg.Budget, p.settings.SegmentAge = NewBudget(1<<20, 0), time.Millisecond
	for producers, want := range map[int64]time.Duration{500: time.Millisecond, 4096: 27 * time.Second} {
		p.stable.producers.byID = nil
		for id := range producers {
			p.stable.producers.producer(id, 0)
		}
		if got := p.limitedSealAge(); got != want {
			t.Errorf("with %d producers a segment is sealed after %v, want %v", producers, got, want)
		}
	}
}

// A tiny retention.ms has the same limits as a tiny segment.ms.
func TestExpiredSegmentsWaitForTheLeastSealAge(t *testing.T) {
	for exhausted, least := range map[bool]time.Duration{false: 27 * time.Second, true: crowdedSealAge} {
		var p Partition
		p.cfg.Budget, p.cfg.Wake, p.settings.Tiered = NewBudget(1<<20, 0), func() {}, true
		p.cfg.Budget.producers.Exhausted = func() bool { return exhausted }
		for id := range int64(4096) {
			p.stable.producers.producer(id, 0)
		}
		for _, age := range []time.Duration{least - time.Second, least} {
			p.cfg.Now = func() time.Time { return time.UnixMilli(age.Milliseconds()) }
			if p.sealExpired(); p.sealWanted != (age == least) {
				t.Errorf("exhausted %v, after %v: sealWanted is %v", exhausted, age, p.sealWanted)
			}
		}
	}
}

func TestStartLoadsNoExpiredProducersIntoACrowdedPool(t *testing.T) {
	w, sent := manyProducers(t)
	w.close()
	w.now = w.now.Add(2 * w.p.cfg.ProducerExpiration)
	w.budget = NewBudget(1<<30, 1<<20)
	w.budget.producers.Add(fair.Client{}, w.budget.producers.Max()/2+1)
	w.open()
	// The batches after the snapshot at 120 count as new.
	if n := len(w.p.live.producers.byID); n > len(sent)-120 {
		t.Errorf("%d of %d producers are back", n, len(sent))
	}
}

func TestStartWithACrowdedPoolStoresNoRetryTwice(t *testing.T) {
	w, sent := manyProducers(t)
	w.close()
	w.now = w.now.Add(w.p.cfg.ProducerExpiration / 2)
	w.budget = NewBudget(1<<30, 1<<20)
	w.budget.producers.Add(fair.Client{}, w.budget.producers.Max()/2+1)
	w.open()
	for id, b := range sent {
		if base := w.append(b); base != record.Offset(id) {
			t.Fatalf("the batch at %d was appended again at %d", id, base)
		}
	}
}
