package integration

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/test/testclient"
)

// Shows that a producer id and an epoch, which anybody can guess, are not enough to join an open
// transaction. ACLs protect only its transactional id.
func TestOffsetsJoinOnlyTheTransactionOfTheirID(t *testing.T) {
	t.Parallel()
	n := start(t)
	n.topic("t", 1, nil)
	init := kmsg.NewPtrInitProducerIDRequest()
	init.TransactionalID, init.TransactionTimeoutMillis = kmsg.StringPtr("alice"), 600_000
	alice, err := init.RequestWith(t.Context(), n.Client)
	if err != nil || alice.ErrorCode != 0 {
		t.Fatalf("%+v, %v", alice, err)
	}
	add := &kmsg.AddOffsetsToTxnRequest{TransactionalID: "alice", ProducerID: alice.ProducerID, Group: "Aa"}
	if added, err := add.RequestWith(t.Context(), n.Client); err != nil || added.ErrorCode != 0 {
		t.Fatalf("%+v, %v", added, err)
	}
	commit := func(id, group string) int16 {
		req := &kmsg.TxnOffsetCommitRequest{TransactionalID: id, Group: group, ProducerID: alice.ProducerID, Generation: -1,
			Topics: []kmsg.TxnOffsetCommitRequestTopic{{Topic: "t", TopicID: n.topicIDs["t"],
				Partitions: make([]kmsg.TxnOffsetCommitRequestTopicPartition, 1)}}}
		resp, err := req.RequestWith(t.Context(), n.Client)
		if err != nil {
			t.Fatal(err)
		}
		return resp.Topics[0].Partitions[0].ErrorCode
	}
	testclient.Until(t, "the transaction has offsets", func() error { return kerr.ErrorForCode(commit("alice", "Aa")) })
	// Both groups have the same hash, so they share a partition of __consumer_offsets.
	testclient.WantCode(t, "offsets under another id", commit("mallory", "BB"), kerr.InvalidProducerIDMapping)
	if err := kerr.ErrorForCode(commit("alice", "Aa")); err != nil {
		t.Errorf("further offsets of the transaction: %v", err)
	}
}
