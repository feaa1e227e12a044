package partition

import (
	"slices"
	"sync/atomic"
	"testing"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Shows that the leader gives the archive when transactions began: of those that are open where
// the bucket ends, also if they have ended behind that.
func TestLeaderKnowsWhenTransactionsBegan(t *testing.T) {
	w := newWorld(t)
	w.settings.Tiered = true
	w.open()
	begin := func(sequence int32, began int64) {
		t.Helper()
		g, _ := w.guard(0)
		if err := w.guardedBy(w.txn(0, sequence), logio.Guard{ID: g, Began: began}); err != nil {
			t.Fatal(err)
		}
	}
	begin(0, 100) // offset 0
	begin(1, 100) // offset 1, of the same transaction
	if err := w.end(logio.Marker{ProducerID: 7, Commit: true, CoordinatorEpoch: 1, Began: 100}); err != nil {
		t.Fatal(err)
	}
	begin(2, 200) // offset 3
	first, second := logio.OpenTransaction{ProducerID: 7, Began: 100}, logio.OpenTransaction{ProducerID: 7, FirstOffset: 3, Began: 200}
	for _, c := range []struct {
		next record.Offset
		want []logio.OpenTransaction
	}{{0, nil}, {1, []logio.OpenTransaction{first}}, {2, []logio.OpenTransaction{first}}, {3, nil}, {4, []logio.OpenTransaction{second}}} {
		if got := w.p.OpenedBefore(c.next); !slices.Equal(got, c.want) {
			t.Errorf("up to offset %d: %+v, want %+v", c.next, got, c.want)
		}
	}
}

// Many partitions have transactions that ended and that the bucket lacks, because it is away. The
// broker remembers a limited number of them, and frees the memory when the bucket has them or the
// partition closes.
func TestEndedTransactionsHaveALimitForTheBroker(t *testing.T) {
	var all atomic.Int64
	partitions := make([]transactionStarts, 30)
	sum := func() (n int) {
		for i := range partitions {
			n += len(partitions[i].ended)
		}
		return n
	}
	for i := range partitions {
		for at := range record.Offset(endedTransactionsMax) {
			partitions[i].begin(logio.OpenTransaction{ProducerID: 7, FirstOffset: 2 * at})
			partitions[i].end(7, 2*at+1, &all)
		}
	}
	if n := sum(); n > endedTransactionsAllMax || int64(n) != all.Load() {
		t.Errorf("the partitions remember %d ended transactions, the broker counts %d, at most %d are allowed", n, all.Load(), endedTransactionsAllMax)
	}
	for i := range partitions {
		if i%2 == 0 {
			partitions[i].at(4*endedTransactionsMax, &all)
		} else {
			partitions[i].clear(&all)
		}
	}
	if n := sum(); n != 0 || all.Load() != 0 {
		t.Errorf("%d ended transactions are left, the broker counts %d", n, all.Load())
	}
}
