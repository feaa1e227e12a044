package txn

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator"
	"tidewater/internal/limit/fair"
)

func initOf(id string) *kmsg.InitProducerIDRequest {
	return &kmsg.InitProducerIDRequest{TransactionalID: &id, TransactionTimeoutMillis: 900_000}
}

// openWorld has an open transaction of the id a and the producer 1001.
func openWorld(t *testing.T) *world {
	w := newWorld(t)
	w.submit(initOf("a"))
	w.submit(&kmsg.AddOffsetsToTxnRequest{TransactionalID: "a", ProducerID: 1001, Group: "g"})
	return w
}

func TestClientAboveItsQuotaCanOnlyEndTransactions(t *testing.T) {
	w := openWorld(t)
	w.c.cfg.Quota = coordinator.NewWriteQuota(func() int64 { return 0 })
	for range 500 {
		w.submit(initOf(strings.Repeat("x", 32_000)))
	}
	expect := func(req kmsg.Request, want string) {
		t.Helper()
		w.told()
		w.submit(req)
		if got := w.told(); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	const refused = "COORDINATOR_LOAD_IN_PROGRESS"
	expect(initOf("b"), refused)
	expect(&kmsg.AddOffsetsToTxnRequest{TransactionalID: "a", ProducerID: 1001, Group: "other"}, refused)
	expect(&kmsg.EndTxnRequest{TransactionalID: "a", ProducerID: 1001, Commit: true}, "end: ok")
	expect(&kmsg.EndTxnRequest{Version: 5, TransactionalID: "a", ProducerID: 1001}, refused)
	w.advance(time.Second)
	expect(initOf("b"), "init: ok")
}

// The open transaction delays the renewal that the first 16 MiB start.
func TestLogGrowsSlowlyDuringARenewal(t *testing.T) {
	w := openWorld(t)
	w.c.cfg.Quota = coordinator.NewWriteQuota(func() int64 { return 1 << 40 })
	refusedWithin := func(mebibytes int) bool {
		for range mebibytes * 32 {
			w.submit(initOf(strings.Repeat("x", 32_000)))
		}
		return strings.Contains(w.told(), "COORDINATOR_LOAD_IN_PROGRESS")
	}
	if refusedWithin(40) || !refusedWithin(20) {
		t.Error("the refusals do not begin between 40 and 60 MiB")
	}
}

func TestUserWithoutDiskSpaceAddsNoPartitions(t *testing.T) {
	w := openWorld(t)
	w.c.With("a", func(k *core) { k.attribute(k.txns["a"], fair.Client{User: "eve"}) })
	w.c.cfg.AdmitMarker = func(user string, p TopicPartition) bool { return user != "eve" || p.Topic == "small" }
	for _, topic := range []string{"large", "small"} {
		w.told()
		w.submit(&kmsg.AddPartitionsToTxnRequest{TransactionalID: "a", ProducerID: 1001,
			Topics: []kmsg.AddPartitionsToTxnRequestTopic{{Topic: topic, Partitions: []int32{0}}}})
		w.c.With("a", func(k *core) {
			if added := k.txns["a"].has(TopicPartition{topic, 0}); added != (topic == "small") {
				t.Errorf("topic %s: added is %t", topic, added)
			}
		})
	}
}

func TestOpenTransactionDoesNotBlockRenewal(t *testing.T) {
	w := openWorld(t)
	w.records = 4
	w.lead()
	for range 20 {
		w.submit(initOf("b"))
	}
	if w.advance(2 * time.Minute); w.log.Start == 0 {
		t.Fatal("the log is not shortened")
	}
	before := w.state()
	if w.lead(); w.state() != before {
		t.Errorf("the shortened log has\n%swant\n%s", w.state(), before)
	}
}

// With version 2, a producer can use a loaded id without any request to its coordinator.
func TestLoadedIDCountsForTheUserThatALeaderNames(t *testing.T) {
	w := openWorld(t)
	w.lead()
	w.c.cfg.AdmitMarker = func(user string, _ TopicPartition) bool { return user != "eve" }
	for _, user := range []string{"", "eve"} {
		add := &kmsg.AddPartitionsToTxnRequest{Version: 5, Transactions: []kmsg.AddPartitionsToTxnRequestTransaction{{TransactionalID: "a", ProducerID: 1001,
			Topics: []kmsg.AddPartitionsToTxnRequestTransactionTopic{{Topic: "of-" + user, Partitions: []int32{0}}}}}}
		if err := w.c.Submit(t.Context(), fair.Client{User: user}, add, func(kmsg.Response) {}); err != nil {
			t.Fatal(err)
		}
		w.settle()
		w.c.With("a", func(k *core) {
			if added := k.txns["a"].has(TopicPartition{"of-" + user, 0}); added != (user == "") {
				t.Errorf("user %q: added is %t", user, added)
			}
		})
	}
}
