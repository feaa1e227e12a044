package txn

import (
	"math"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
)

// Shows that a marker in a partition of __transaction_state, which WriteTxnMarkers
// can bring there, does not keep its ids from being loaded.
func TestLoadPassesOverMarkers(t *testing.T) {
	w := newWorld(t)
	id := "t"
	req := kmsg.NewPtrInitProducerIDRequest()
	req.Version, req.TransactionalID, req.TransactionTimeoutMillis = 5, &id, 60000
	w.submit(req)
	for kind := range byte(2) { // abort, commit
		b := record.Builder{Control: true, Transactional: true, Producer: &record.Producer{ID: 7, Sequence: -1}}
		b.Add(start.UnixMilli(), []byte{0, 0, 0, kind}, []byte{0, 0, 0, 0, 0, 1})
		batch, err := b.Build(w.log.End)
		if err != nil {
			t.Fatal(err)
		}
		w.log.Batches, w.log.End = append(w.log.Batches, batch), batch.NextOffset()
	}
	w.told()
	w.lead()
	w.submit(req)
	if got, want := w.told(), "init: ok producer=1001 epoch=1\n"; got != want {
		t.Errorf("after a failover: %s, want %s", got, want)
	}
}

// Shows that nobody gets the last epoch there is, also who was late in the one before it
// and gives its transaction up: the next end could not raise it, and its markers would be
// taken for some that come again.
func TestLastEpochIsNobodys(t *testing.T) {
	w := newWorld(t)
	id := "t"
	begin := kmsg.NewPtrInitProducerIDRequest()
	begin.Version, begin.TransactionalID, begin.TransactionTimeoutMillis = 5, &id, 10_000
	w.submit(begin)
	w.c.With(id, func(k *core) { k.txns[id].epoch = math.MaxInt16 - 1 })
	add := kmsg.NewPtrAddPartitionsToTxnRequest()
	add.Version, add.Transactions = 5, []kmsg.AddPartitionsToTxnRequestTransaction{{TransactionalID: id, ProducerID: 1001, ProducerEpoch: math.MaxInt16 - 1,
		Topics: []kmsg.AddPartitionsToTxnRequestTransactionTopic{{Topic: "a", Partitions: []int32{0}}}}}
	w.submit(add)
	w.advance(11 * time.Second)
	w.told()
	abort := kmsg.NewPtrEndTxnRequest()
	abort.Version, abort.TransactionalID, abort.ProducerID, abort.ProducerEpoch = 5, id, 1001, math.MaxInt16-1
	w.submit(abort)
	w.submit(begin)
	if got, want := w.told(), "end: PRODUCER_FENCED producer=-1 epoch=-1\ninit: ok producer=1003 epoch=0\n"; got != want {
		t.Errorf("after a transaction that was late:\n%swant\n%s", got, want)
	}
}
