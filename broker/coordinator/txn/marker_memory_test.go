package txn

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/limit/fair"
)

// A marker leaves a producer in its partition even if the transaction has no records. Shows that
// the coordinator limits these for each broker, also if the partition's leader adds the partition.
func TestEmptyTransactionsCannotFillPartitionsWithProducers(t *testing.T) {
	const share = 32 // producers, for one of two coordinators
	for _, version := range []int16{3, 5} {
		w := newWorld(t)
		w.producers = ProducersConfig{BytesMax: 2 * share * 600, Expiration: func() time.Duration { return time.Hour },
			Replicas: func(p TopicPartition) []int32 { return []int32{p.Partition} }, Coordinators: func() int { return 2 }}
		w.lead()
		run := func(user, id string, partition int32) int16 {
			return w.emptyTransaction(fair.Client{User: user}, id, partition, version)
		}
		ids := 0
		for ids <= share && run("eve", fmt.Sprint(ids), 0) == 0 {
			ids++
		}
		if ids < share/2 || ids > share {
			t.Fatalf("version %d: one user has left %d producers", version, ids)
		}
		want := func(what string, got, want int16) {
			t.Helper()
			if got != want {
				t.Errorf("version %d: %s: %s, want %s", version, what, code(got), code(want))
			}
		}
		want("a known producer", run("eve", "0", 0), 0)
		want("another broker", run("eve", "new", 1), 0)
		want("another user", run("bob", "bob", 0), 0)
		w.log.Epoch++
		w.c.Lead(0, w.log.Epoch, w.log)
		w.advance(time.Hour - time.Minute)
		want("after an election", run("eve", "new", 0), kerr.PolicyViolation.Code)
		w.advance(3 * time.Minute)
		want("after the expiration", run("eve", "new", 0), 0)
	}
}

// emptyTransaction adds a partition to a transaction and aborts it. It returns the code of the add.
func (w *world) emptyTransaction(from fair.Client, id string, partition int32, version int16) (result int16) {
	ask := func(from fair.Client, req kmsg.Request) (answer kmsg.Response) {
		if err := w.c.Submit(w.t.Context(), from, req, func(r kmsg.Response) { answer = r }); err != nil {
			w.t.Fatal(err)
		}
		w.settle()
		return answer
	}
	p := ask(from, &kmsg.InitProducerIDRequest{Version: 4, TransactionalID: &id, TransactionTimeoutMillis: 1000,
		ProducerID: -1, ProducerEpoch: -1}).(*kmsg.InitProducerIDResponse)
	add := &kmsg.AddPartitionsToTxnRequest{Version: version, TransactionalID: id, ProducerID: p.ProducerID, ProducerEpoch: p.ProducerEpoch}
	if version < addBatchMin {
		add.Topics = []kmsg.AddPartitionsToTxnRequestTopic{{Topic: "t", Partitions: []int32{partition}}}
		result = ask(from, add).(*kmsg.AddPartitionsToTxnResponse).Topics[0].Partitions[0].ErrorCode
	} else {
		add.Transactions = []kmsg.AddPartitionsToTxnRequestTransaction{{TransactionalID: id, ProducerID: p.ProducerID, ProducerEpoch: p.ProducerEpoch,
			Topics: []kmsg.AddPartitionsToTxnRequestTransactionTopic{{Topic: "t", Partitions: []int32{partition}}}}}
		result = ask(fair.Client{}, add).(*kmsg.AddPartitionsToTxnResponse).Transactions[0].Topics[0].Partitions[0].ErrorCode
	}
	ask(from, &kmsg.EndTxnRequest{Version: 4, TransactionalID: id, ProducerID: p.ProducerID, ProducerEpoch: p.ProducerEpoch})
	return result
}
