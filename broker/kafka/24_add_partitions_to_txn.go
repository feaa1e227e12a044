package kafka

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
	"tidewater/security/auth"
)

// The requests of transactional producers are answered by the coordinator
// (broker/coordinator/txn), in kmsg's types with their codes.

// notServed says why this broker serves no transactions, "" if it does.
func (s *Server) notServed() string {
	if s.cfg.Transactions == nil {
		return "transactions are not served here"
	}
	return ""
}

// transaction has the coordinator answer. An error of the coordinator itself ends
// the connection: the client asks for the coordinator again.
func (s *Server) transaction(ctx context.Context, r *request) kmsg.Response {
	if s.notServed() != "" {
		r.failed = true
		return nil
	}
	resp, err := s.cfg.Transactions.Do(ctx, r.from.counted.Load().client, r.msg)
	if err != nil {
		r.failed = true
		return nil
	}
	return resp
}

// AddPartitionsToTxn (key 24): v0-v5.
//
// Behaviour decided:
//   - A partition that does not exist is UNKNOWN_TOPIC_OR_PARTITION, and the
//     others of the request are OPERATION_NOT_ATTEMPTED: all are added or none.
//
// Versions:
//   - v2 fenced producers have their own code; v3 flexible
//   - v4 several transactions, and verifying without adding: asked by brokers
//   - v5 for transactions v2
func (s *Server) addPartitionsToTxn(ctx context.Context, r *request, m *kmsg.AddPartitionsToTxnRequest) kmsg.Response {
	if m.Version >= addBatchMin {
		if err := r.needCluster(auth.ClusterAction); err != nil {
			resp := m.ResponseKind().(*kmsg.AddPartitionsToTxnResponse)
			resp.ErrorCode, _ = s.code(r, err)
			return resp
		}
		return s.transaction(ctx, r)
	}
	denied := r.need(auth.Write, auth.TransactionalID, m.TransactionalID)
	resp := m.ResponseKind().(*kmsg.AddPartitionsToTxnResponse)
	refused := false
	for _, t := range m.Topics {
		topic := kmsg.AddPartitionsToTxnResponseTopic{Topic: t.Topic}
		partitions, topicErr := 0, denied
		if denied == nil {
			partitions, topicErr = s.addable(r, t.Topic)
		}
		for _, p := range t.Partitions {
			r.nextPartition()
			one := kmsg.AddPartitionsToTxnResponseTopicPartition{Partition: p, ErrorCode: kerr.OperationNotAttempted.Code}
			err := topicErr
			if err == nil && (p < 0 || int(p) >= partitions) {
				err = refuse(kerr.UnknownTopicOrPartition, fmt.Sprintf("topic %s has %d partitions", t.Topic, partitions))
			}
			if err != nil {
				one.ErrorCode, _ = s.code(r, err)
				refused = true
			}
			topic.Partitions = append(topic.Partitions, one)
		}
		resp.Topics = append(resp.Topics, topic)
	}
	if refused {
		return resp
	}
	return s.transaction(ctx, r)
}

// addBatchMin is the version from which brokers ask, for several transactions.
const addBatchMin = 4

// addable returns how many partitions a topic has, or why a transaction may add none of them.
func (s *Server) addable(r *request, topic string) (partitions int, err error) {
	t, err := s.resolveFor(r, auth.Write, cutName(topic), record.TopicID{}, false)
	if err == nil {
		// The transaction will append its marker there. AddOffsetsToTxn adds a group's offsets.
		err = r.mayAppendTo(t)
	}
	return len(t.partitions), err
}
