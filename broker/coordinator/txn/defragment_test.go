package txn

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/testalloc"
)

func TestDefragmentFreesTheNamesOfRequests(t *testing.T) {
	w, texts := newWorld(t), new(testalloc.Texts)
	w.submit(&kmsg.InitProducerIDRequest{Version: 4, TransactionalID: new("id"), TransactionTimeoutMillis: 1000, ProducerID: -1, ProducerEpoch: -1})
	add := func(name string) {
		w.submit(&kmsg.AddPartitionsToTxnRequest{Version: 3, TransactionalID: "id", ProducerID: w.ids,
			Topics: []kmsg.AddPartitionsToTxnRequestTopic{{Topic: texts.New(name), Partitions: []int32{0, 1}}}})
	}
	add("committed")
	w.submit(&kmsg.EndTxnRequest{Version: 3, TransactionalID: "id", ProducerID: w.ids, Commit: true})
	add("open")
	if kept := texts.Kept(); len(kept) != 2 {
		t.Fatalf("the id keeps %q after\n%s", kept, w.told())
	}
	if w.c.Defragment(); len(texts.Kept()) > 0 {
		t.Errorf("these were not moved: %q", texts.Kept())
	}

	// The commit still reaches each partition.
	w.told()
	w.submit(&kmsg.EndTxnRequest{Version: 3, TransactionalID: "id", ProducerID: w.ids, Commit: true})
	topic := texts.New("open")
	if got, want := w.told(), names([]TopicPartition{{topic, 0}, {topic, 1}}); !strings.Contains(got, want) {
		t.Errorf("no marker goes to %s:\n%s", want, got)
	}
}
