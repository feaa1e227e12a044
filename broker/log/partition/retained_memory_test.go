package partition

import (
	"errors"
	"slices"
	"testing"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
)

func TestAbortsAtTheLimitStopOnlyTheirUser(t *testing.T) {
	w := newWorld(t)
	w.budget.LimitRetained(abortMemoryBytes, 0)
	w.open()
	begin := func(user string, sequence int32) (err error) {
		guard, _ := w.guard(0)
		w.p.Append(logio.AppendRequest{Batch: w.txn(0, sequence), Guard: logio.Guard{ID: guard}, Acks: logio.AcksAll,
			Client: fair.Client{User: user}, Done: func(r logio.AppendResult) { err = r.Err }})
		w.step()
		return err
	}
	if err := errors.Join(begin("mallory", 0), w.end(logio.Marker{ProducerID: 7, CoordinatorEpoch: 1})); err != nil {
		t.Fatal(err)
	}
	next := w.txn(0, 0).RecordCount()
	if err := begin("mallory", next); !errors.Is(err, logio.ErrTooManyAborts) {
		t.Fatalf("at the limit: %v", err)
	}
	if err := begin("alice", next); err != nil || len(w.p.live.producers.txns.aborted) != 1 {
		t.Errorf("another user: %v; aborted are %v", err, w.p.live.producers.txns.aborted)
	}
	if err := w.p.Close(); err != nil || w.budget.AbortBytes() != 0 || len(w.budget.retained.abortsBy) != 0 {
		t.Errorf("after Close: %v, and %d bytes are in use", err, w.budget.AbortBytes())
	}
}

func TestAbortedOffsetCommitsCountForTheirUser(t *testing.T) {
	w := newWorld(t)
	w.budget.LimitRetained(abortMemoryBytes, 0)
	w.open()
	commit := func(user string) (err error) {
		w.p.Append(logio.AppendRequest{Batch: w.txn(0, -1), Internal: true, Acks: logio.AcksAll,
			Client: fair.Client{User: user}, Done: func(r logio.AppendResult) { err = r.Err }})
		w.step()
		return err
	}
	abort := logio.Marker{ProducerID: 7, CoordinatorEpoch: 1}
	if err := errors.Join(commit("mallory"), w.end(abort)); err != nil {
		t.Fatal(err)
	}
	if err := commit("mallory"); !errors.Is(err, logio.ErrTooManyAborts) {
		t.Fatalf("at the limit: %v", err)
	}
	if err := errors.Join(w.end(abort), commit("alice"), w.end(abort)); err != nil {
		t.Errorf("markers, and another user: %v", err)
	}
}

func TestSegmentsAtTheLimitAreSealedLessOften(t *testing.T) {
	w := newWorld(t)
	w.budget.LimitRetained(0, segmentMemoryBytes)
	w.settings.SegmentAge = time.Second
	w.open()
	for range segmentsFew + 5 {
		w.append(w.batch(1, 5, nil))
		w.write(false)
		w.now = w.now.Add(time.Second)
		w.write(false)
		w.retain()
	}
	before := w.p.segments.SealedCount()
	w.now = w.now.Add(crowdedSealAge)
	w.write(false)
	if after := w.p.segments.SealedCount(); before != segmentsFew+1 || after != before+1 {
		t.Errorf("%d sealed segments, and %d an hour later", before, after)
	}
}

func TestLastSpaceLimitsTinySegmentsAndTrims(t *testing.T) {
	w := newWorld(t)
	w.settings.SegmentAge = time.Second
	w.open()
	w.p.cfg.LastSpace, w.p.cfg.CheckTrim = func() bool { return true }, func() error { return logio.ErrStorage }
	for want, bytes := range []int{5, tinySegmentBytes} {
		w.append(w.batch(1, bytes, nil))
		w.write(false)
		w.now = w.now.Add(time.Second)
		w.write(false)
		if got := w.p.segments.SealedCount(); got != want {
			t.Errorf("%d sealed segments after %d bytes, want %d", got, bytes, want)
		}
	}
	if _, err := w.p.Trim(t.Context(), 1); !errors.Is(err, logio.ErrStorage) {
		t.Errorf("a refused trim: %v", err)
	}
}

func TestAbortsOfOnePartitionAreLimited(t *testing.T) {
	w := newWorld(t)
	w.open()
	txns := &w.p.live.producers.txns
	txns.aborted = slices.Grow(txns.aborted, abortsMax)[:abortsMax]
	for internal, want := range map[bool]error{false: errAbortsMax, true: nil} {
		if err := w.p.admitTransaction(&logio.AppendRequest{Batch: w.txn(0, 0), Internal: internal}); !errors.Is(err, want) {
			t.Errorf("internal %t: got %v, want %v", internal, err, want)
		}
	}
}

func TestCongestionDelaysSealsByAge(t *testing.T) {
	w, congested := newWorld(t), true
	w.open()
	w.p.cfg.Congested = func() bool { return congested }
	w.p.settings.SegmentAge = time.Millisecond
	sealedAfter := func(wait time.Duration) int {
		w.append(w.batch(1, 5, nil))
		w.write(false)
		w.now = w.now.Add(wait)
		w.write(false)
		return w.p.segments.SealedCount()
	}
	early, late := sealedAfter(time.Second), sealedAfter(congestedSealAge)
	congested = false
	if calm := sealedAfter(time.Second); early != 0 || late != 1 || calm != 2 {
		t.Errorf("sealed segments: %d after a second, %d after a minute, %d after the congestion; want 0, 1 and 2", early, late, calm)
	}
}
