package partition

import (
	"errors"
	"strings"
	"testing"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// end ends a producer's transaction and returns the answer.
func (w *world) end(m logio.Marker) error {
	w.t.Helper()
	answered, result := false, error(nil)
	w.p.EndTransaction(m, func(err error) { answered, result = true, err })
	w.step()
	if !answered {
		w.t.Fatal("a marker has no answer")
	}
	return result
}

// txn makes a transactional batch of producer 7.
func (w *world) txn(epoch int16, seq int32) record.Batch {
	return makeBatch(w.t, record.Builder{Producer: &record.Producer{ID: 7, Epoch: epoch, Sequence: seq}, Transactional: true}, w.now.UnixMilli(), 1, 10)
}

// guarded appends a batch under a guard.
func (w *world) guarded(b record.Batch, guard uint64) error {
	w.t.Helper()
	return w.guardedBy(b, logio.Guard{ID: guard})
}

func (w *world) guardedBy(b record.Batch, guard logio.Guard) error {
	w.t.Helper()
	var res *logio.AppendResult
	w.p.Append(logio.AppendRequest{Batch: b, Acks: logio.AcksAll, Guard: guard, Done: func(r logio.AppendResult) { res = &r }})
	w.step()
	if res == nil {
		w.t.Fatal("a batch has no answer")
	}
	return res.Err
}

func (w *world) guard(epoch int16) (id uint64, open bool) {
	w.t.Helper()
	id, open, err := w.p.Guard(7, epoch, 0)
	if err != nil {
		w.t.Fatal(err)
	}
	return id, open
}

// Shows that no transaction is left open by a batch that was checked before its
// marker came and arrives after it: neither one that was to begin the transaction
// here, nor one that was to go on with it.
func TestBatchOfAnEndedTransactionIsRefused(t *testing.T) {
	w := newWorld(t).open()
	late, open := w.guard(0)
	if open {
		t.Fatal("a transaction is open that nobody began")
	}
	commit := logio.Marker{ProducerID: 7, Commit: true, CoordinatorEpoch: 1}
	if err := w.end(commit); err != nil {
		t.Fatal(err)
	}
	if err := w.guarded(w.txn(0, 0), late); !errors.Is(err, logio.ErrNotVerified) {
		t.Fatalf("a batch that the marker overtook: %v", err)
	}
	first, _ := w.guard(0)
	if err := w.guarded(w.txn(0, 0), first); err != nil {
		t.Fatal(err)
	}
	next, open := w.guard(0)
	if !open {
		t.Fatal("the transaction is not open")
	}
	if err := w.end(commit); err != nil {
		t.Fatal(err)
	}
	if err := w.guarded(w.txn(0, 1), next); !errors.Is(err, logio.ErrNotVerified) {
		t.Fatalf("a batch of a transaction that has ended: %v", err)
	}
	if err := w.guarded(w.txn(0, 0), next); err != nil {
		t.Fatalf("a repeated batch of a transaction that has ended: %v", err)
	}
	if o := w.offsets(); o.LastStable != o.HighWatermark {
		t.Errorf("a transaction is open: %+v", o)
	}
}

// A restore brings the coordinator back to a later moment than a partition: that lacks the
// abort of one transaction and all of the producer's next, which was committed. Shows that
// the marker of that does not commit what the older one wrote.
func TestMarkerOfALaterTransactionCommitsNothing(t *testing.T) {
	for epoch, aborted := range map[int16]int{1: 0, 2: 1} {
		w := newWorld(t).open()
		g, _ := w.guard(0)
		if err := errors.Join(w.guarded(w.txn(0, 0), g),
			w.end(logio.Marker{ProducerID: 7, ProducerEpoch: epoch, Commit: true, CoordinatorEpoch: 1, Raised: true})); err != nil {
			t.Fatal(err)
		}
		res, err := w.p.Read(t.Context(), logio.ReadRequest{BytesMax: 1 << 20, Isolation: logio.ReadCommitted, CurrentEpoch: -1})
		if err != nil || len(res.Aborted) != aborted || res.Offsets.LastStable != 2 {
			t.Errorf("a marker of epoch %d: aborted %v, %+v, %v", epoch, res.Aborted, res.Offsets, err)
		}
	}
}

// Shows that the second of several batches that are under way does not pass for the
// producer's first one when that is refused for the moment: neither where the log does
// not know the producer, nor after a marker that raised its epoch.
func TestSecondBatchDoesNotPassForTheFirst(t *testing.T) {
	w := newWorld(t).open()
	want := func(what string, err, is error) {
		t.Helper()
		if !errors.Is(err, is) {
			t.Fatalf("%s: %v, want %v", what, err, is)
		}
	}
	late, _ := w.guard(0)
	want("the second batch of an unknown producer", w.guarded(w.txn(0, 1), late), logio.ErrOutOfOrderSequence)
	want("the first", w.guarded(w.txn(0, 0), late), nil)
	want("the second after it", w.guarded(w.txn(0, 1), late), nil)
	if err := w.end(logio.Marker{ProducerID: 7, ProducerEpoch: 1, Commit: true, CoordinatorEpoch: 1, Raised: true}); err != nil {
		t.Fatal(err)
	}
	next, _ := w.guard(1)
	want("the second batch of the next epoch", w.guarded(w.txn(1, 1), next), logio.ErrOutOfOrderSequence)
	want("the first", w.guarded(w.txn(1, 0), next), nil)
	want("the second after it", w.guarded(w.txn(1, 1), next), nil)
}

// Shows the same of an idempotent producer whose first batch found too few brokers.
func TestSecondBatchWaitsForARefusedFirst(t *testing.T) {
	w := newWorld(t).open()
	up := 1
	w.p.cfg.InSync = func() (int, int) { return up, 3 }
	w.p.settings.MinInsyncReplicas = 2
	send := func(seq int32) error {
		b := makeBatch(t, record.Builder{Producer: &record.Producer{ID: 7, Sequence: seq}}, w.now.UnixMilli(), 1, 10)
		return w.guarded(b, 0)
	}
	for _, step := range []struct {
		up  int
		seq int32
		err error
	}{{1, 5, logio.ErrNotEnoughReplicas}, {2, 6, logio.ErrOutOfOrderSequence}, {2, 5, nil}, {2, 6, nil}} {
		up = step.up
		if err := send(step.seq); !errors.Is(err, step.err) {
			t.Fatalf("with %d brokers up sequence %d is answered %v, want %v", step.up, step.seq, err, step.err)
		}
	}
}

// Shows that a producer who was forgotten for being idle goes on where it was, though
// its first batch was refused here once.
func TestForgottenProducerGoesOn(t *testing.T) {
	w := newWorld(t).open()
	up := 1
	w.p.cfg.InSync = func() (int, int) { return up, 3 }
	w.p.settings.MinInsyncReplicas = 2
	send := func(seq int32) error {
		return w.guarded(makeBatch(t, record.Builder{Producer: &record.Producer{ID: 7, Sequence: seq}}, w.now.UnixMilli(), 1, 10), 0)
	}
	if err := send(0); !errors.Is(err, logio.ErrNotEnoughReplicas) {
		t.Fatal(err)
	}
	up = 2
	if err := send(0); err != nil {
		t.Fatal(err)
	}
	w.now = w.now.Add(2 * ProducerExpirationDefault)
	if err := w.p.Retain(t.Context()); err != nil {
		t.Fatal(err)
	}
	if states, err := w.p.Producers(); err != nil || len(states) > 0 {
		t.Fatalf("producers are %+v, %v", states, err)
	}
	if err := send(1); err != nil {
		t.Errorf("the next batch: %v", err)
	}
}

// Shows that a marker of a replaced coordinator is refused, and that one that
// comes again does not end the producer's next transaction.
func TestLateMarkersEndNothing(t *testing.T) {
	w := newWorld(t).open()
	w.append(w.txn(0, 0))
	abort := logio.Marker{ProducerID: 7, ProducerEpoch: 1, CoordinatorEpoch: 5, Raised: true}
	if err := w.end(abort); err != nil {
		t.Fatal(err)
	}
	if err := w.end(abort); err != nil {
		t.Errorf("a marker that comes again: %v", err)
	}
	first := w.append(w.txn(1, 0))
	if err := w.end(abort); !errors.Is(err, logio.ErrInvalidProducerEpoch) {
		t.Errorf("a marker of the transaction before: %v", err)
	}
	if err := w.end(logio.Marker{ProducerID: 7, ProducerEpoch: 2, Commit: true, CoordinatorEpoch: 4, Raised: true}); !errors.Is(err,
		logio.ErrCoordinatorFenced) {
		t.Errorf("a marker of an older coordinator: %v", err)
	}
	if o := w.offsets(); o.LastStable != first {
		t.Errorf("readers of committed data see up to %d, the transaction begins at %d", o.LastStable, first)
	}
	states, err := w.p.Producers()
	if err != nil || len(states) != 1 ||
		states[0] != (logio.ProducerState{ID: 7, Epoch: 1, LastSequence: 0, LastTimestamp: w.now.UnixMilli(), CoordinatorEpoch: 5, TxnStart: first}) {
		t.Errorf("producers are %+v, %v", states, err)
	}
}

// Shows the same of producers that keep their epoch from one transaction to the next:
// theirs are told apart by when they began, and by the leader epoch that a marker was
// sent to.
func TestLateMarkersOfOldClientsEndNothing(t *testing.T) {
	w := newWorld(t).open()
	begin := func(seq int32, began int64) {
		t.Helper()
		id, open := w.guard(0)
		if open {
			t.Fatal("a transaction is open that has ended")
		}
		if err := w.guardedBy(w.txn(0, seq), logio.Guard{ID: id, Began: began}); err != nil {
			t.Fatal(err)
		}
	}
	marker := logio.Marker{ProducerID: 7, Commit: true, CoordinatorEpoch: 1, Began: 1000}
	begin(0, 1000)
	if err := w.end(marker); err != nil {
		t.Fatal(err)
	}
	begin(1, 1001)
	if err := w.end(marker); !errors.Is(err, logio.ErrInvalidProducerEpoch) {
		t.Errorf("a marker of the transaction before: %v", err)
	}
	marker.Began, marker.LeaderEpoch = 1001, record.LeaderEpoch(w.p.Leadership().Term+1)
	if err := w.end(marker); !errors.Is(err, logio.ErrNotLeader) {
		t.Errorf("a marker for another leader epoch: %v", err)
	}
	marker.Began, marker.LeaderEpoch = 1000, 0
	for id := range int64(guardsMax) {
		if _, _, err := w.p.Guard(100+id, 0, 0); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.end(marker); !errors.Is(err, logio.ErrInvalidProducerEpoch) {
		t.Errorf("a marker of the transaction before, while many others begin: %v", err)
	}
	w.close()
	if err := w.open().end(marker); !errors.Is(err, logio.ErrInvalidProducerEpoch) {
		t.Errorf("a marker of the transaction before, after a restart: %v", err)
	}
	if o := w.offsets(); o.LastStable == o.HighWatermark {
		t.Errorf("the open transaction was ended: %+v", o)
	}
	marker.Began = 1001
	if err := w.end(marker); err != nil {
		t.Error(err)
	}
	if o := w.offsets(); o.LastStable != o.HighWatermark {
		t.Errorf("a transaction is open: %+v", o)
	}
}

// Shows that what a coordinator writes after it was replaced and leads again is
// refused, and that its batches for a producer need no sequence.
func TestCoordinatorsAppends(t *testing.T) {
	w := newWorld(t).open()
	b := makeBatch(t, record.Builder{Producer: &record.Producer{ID: 7, Epoch: 1, Sequence: -1}, Transactional: true}, 0, 1, 10)
	send := func(epoch record.LeaderEpoch) (err error) {
		w.p.Append(logio.AppendRequest{Batch: append(record.Batch(nil), b...), Acks: logio.AcksAll, Internal: true, Epoch: epoch,
			Done: func(r logio.AppendResult) { err = r.Err }})
		w.step()
		return err
	}
	term := record.LeaderEpoch(w.p.Leadership().Term)
	if err := send(term + 1); !errors.Is(err, logio.ErrNotLeader) || !strings.Contains(err.Error(), "term") {
		t.Errorf("a write of another term: %v", err)
	}
	for range 2 {
		if err := send(term); err != nil {
			t.Error(err)
		}
	}
	if o := w.offsets(); o.HighWatermark != 2 || o.LastStable != 0 {
		t.Errorf("two batches were written, marks are %+v", o)
	}
	w.refused(w.txn(0, 0), logio.ErrInvalidProducerEpoch)
}
