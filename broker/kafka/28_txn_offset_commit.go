package kafka

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

// TxnOffsetCommit (key 28): v0-v6. The group's coordinator writes the offsets as
// part of the producer's transaction: they count when it commits.
//
// Behaviour decided:
//   - The partition with the group's offsets must be in the transaction, like any
//     other (verify_transaction.go). Unlike Kafka, the broker checks that for each request, so that
//     a user cannot join another's open transaction by guessing its producer id.
//
// Versions:
//   - v2 leader epochs; v3 flexible, member and generation
//   - v4 knows TRANSACTION_ABORTABLE; v5 adds the partition by itself, without
//     AddOffsetsToTxn before
//   - v6 topics by id; GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH (KIP-1319)
func (s *Server) txnOffsetCommit(ctx context.Context, r *request, m *kmsg.TxnOffsetCommitRequest) kmsg.Response {
	err := r.need(auth.Write, auth.TransactionalID, m.TransactionalID)
	if err == nil {
		err = r.need(auth.Read, auth.Group, m.Group)
	}
	var guard logio.Guard
	if err == nil {
		guard, err = s.verifyOffsets(ctx, r, m)
	}
	if err != nil {
		code, _ := s.code(r, err)
		return refusedOffsets(m, code)
	}
	guard.Client = r.from.counted.Load().client
	resp, err := s.cfg.Groups.CommitTransactional(ctx, r.groupClient(), m, guard)
	if err != nil {
		r.failed = true
		return nil
	}
	return resp
}

const (
	offsetsAbortableMin = 4
	offsetsAddsMin      = 5
)

// verifyOffsets checks that the partition with the group's offsets is in the producer's
// transaction.
func (s *Server) verifyOffsets(ctx context.Context, r *request, m *kmsg.TxnOffsetCommitRequest) (guard logio.Guard, err error) {
	t := s.cfg.View().TopicByName(cluster.ConsumerOffsetsTopic)
	switch reason := s.notServed(); {
	case reason != "":
		return guard, refuse(kerr.TransactionalIDAuthorizationFailed, reason)
	case t == nil || len(t.Partitions) == 0:
		return guard, refuse(kerr.CoordinatorNotAvailable, "the group coordinator is not available yet")
	}
	n := record.KeyedPartition(m.Group, int32(len(t.Partitions)))
	log, err := s.cfg.Partitions.Partition(record.PartitionID{Topic: t.ID, Partition: n})
	if err != nil {
		return guard, refuse(kerr.NotCoordinator, err.Error())
	}
	e := &TransactionCheck{TransactionalID: m.TransactionalID, Producer: m.ProducerID, Epoch: m.ProducerEpoch,
		Add: m.Version >= offsetsAddsMin, Abortable: m.Version >= offsetsAbortableMin, client: r.from.counted.Load().client,
		Partitions: []CheckedPartition{{Log: log, Topic: t.Name, Partition: n, Sequence: -1}}}
	s.verifyTransaction(ctx, e)
	err = e.Partitions[0].Err
	var own *refusal
	switch {
	case err != nil && !errors.As(err, &own):
		return guard, refuse(kerr.NotCoordinator, err.Error()) // the log is led elsewhere
	case err != nil && own.kerr == kerr.NotEnoughReplicas:
		return guard, refuse(kerr.CoordinatorNotAvailable, own.reason)
	}
	return e.Partitions[0].Guard, err
}

// refusedOffsets answers every partition with a code.
func refusedOffsets(m *kmsg.TxnOffsetCommitRequest, code int16) *kmsg.TxnOffsetCommitResponse {
	resp := m.ResponseKind().(*kmsg.TxnOffsetCommitResponse)
	for _, t := range m.Topics {
		topic := kmsg.TxnOffsetCommitResponseTopic{Topic: t.Topic, TopicID: t.TopicID}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, kmsg.TxnOffsetCommitResponseTopicPartition{Partition: p.Partition, ErrorCode: code})
		}
		resp.Topics = append(resp.Topics, topic)
	}
	return resp
}
