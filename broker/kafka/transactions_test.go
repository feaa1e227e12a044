package kafka

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
)

// Shows that a client cannot have markers written into the coordinators' own logs.
func TestInternalTopicsAreNotAddedToTransactions(t *testing.T) {
	fake := newFakeCluster()
	w := openOver(t, fake, func(c *Config) { c.Transactions = fakeTransactions{} })
	w.topic(t, cluster.TransactionStateTopic, 1)
	w.topic(t, "t", 1)
	req := kmsg.NewPtrAddPartitionsToTxnRequest()
	req.Version, req.TransactionalID = 3, "id"
	for _, topic := range []string{cluster.TransactionStateTopic, "t"} {
		req.Topics = append(req.Topics, kmsg.AddPartitionsToTxnRequestTopic{Topic: topic, Partitions: []int32{0}})
	}
	c := w.dial(t)
	c.send(frameOf(1, req))
	resp := c.answer(1, req).(*kmsg.AddPartitionsToTxnResponse)
	for i, want := range []int16{kerr.InvalidTopicException.Code, kerr.OperationNotAttempted.Code} {
		if got := resp.Topics[i].Partitions[0].ErrorCode; got != want {
			t.Errorf("%s is answered %d, want %d", resp.Topics[i].Topic, got, want)
		}
	}
}
