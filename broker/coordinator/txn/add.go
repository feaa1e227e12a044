package txn

import (
	"encoding/binary"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
)

// This file decodes and answers the requests that add partitions to a transaction. What they do to
// the transaction is in core.add and core.verify (begin.go).

// AddPartitionsToTxn has two kinds of senders. Clients send versions below addBatchMin, for one
// transaction. Brokers send addBatchMin and above, for several transactions, and either add
// partitions or only verify them (KIP-890).
const (
	addBatchMin = 4
	// transactionsV2 is the version of a transaction whose partitions are added by their leaders, with
	// the first batch.
	transactionsV2 = 2
	// transactionsV0 is stored for clients that add their partitions themselves. Their producers keep
	// their epoch when a transaction ends.
	transactionsV0 = 0
)

func (c *Coordinator) addPartitions(now, arrived time.Time, from fair.Client, req *kmsg.AddPartitionsToTxnRequest, done func(kmsg.Response)) {
	r := req.ResponseKind().(*kmsg.AddPartitionsToTxnResponse)
	if req.Version < addBatchMin {
		// All partitions are added, or none: the answer has the same code for each.
		var places []TopicPartition
		for _, t := range req.Topics {
			for _, p := range t.Partitions {
				places = append(places, TopicPartition{t.Topic, p})
			}
		}
		c.With(req.TransactionalID, func(k *core) {
			k.attribute(k.txns[req.TransactionalID], from)
			k.add(now, req.TransactionalID, req.ProducerID, req.ProducerEpoch, transactionsV0, places, func(code int16, _ int64) {
				r.Topics = addAnswer(places, func(int) int16 { return olderCode(code, req.Version < addFencedMin) })
				done(r)
			})
		})
		return
	}
	r.Transactions = make([]kmsg.AddPartitionsToTxnResponseTransaction, len(req.Transactions))
	if len(req.Transactions) == 0 {
		done(r)
		return
	}
	// The ids belong to different partitions of __transaction_state, whose logs answer on their own
	// goroutines. The last answer completes the response.
	var left atomic.Int32
	left.Store(int32(len(req.Transactions)))
	for i := range req.Transactions {
		r.Transactions[i].TransactionalID = req.Transactions[i].TransactionalID
		c.addOne(now, arrived, from, &req.Transactions[i], func(topics []kmsg.AddPartitionsToTxnResponseTransactionTopic, began int64) {
			r.Transactions[i].Topics = topics
			r.Transactions[i].UnknownTags.Set(logio.BeganTag, binary.BigEndian.AppendUint64(nil, uint64(began)))
			if left.Add(-1) == 0 {
				done(r)
			}
		})
	}
}

// addOne verifies or adds the partitions of one transaction. done also gets the start time of the
// transaction.
func (c *Coordinator) addOne(now, arrived time.Time, from fair.Client, a *kmsg.AddPartitionsToTxnRequestTransaction,
	done func([]kmsg.AddPartitionsToTxnResponseTransactionTopic, int64),
) {
	var places []TopicPartition
	for _, t := range a.Topics {
		for _, p := range t.Partitions {
			places = append(places, TopicPartition{t.Topic, p})
		}
	}
	if !a.VerifyOnly {
		// Version 2: the client never sends AddPartitionsToTxn. The leader adds the partition when it gets
		// the first batch.
		c.With(a.TransactionalID, func(k *core) {
			k.attribute(k.txns[a.TransactionalID], from)
			k.add(now, a.TransactionalID, a.ProducerID, a.ProducerEpoch, transactionsV2, places, func(code int16, began int64) {
				done(addBatchAnswer(places, func(int) int16 { return code }), began)
			})
		})
		return
	}
	var codes []int16
	var began int64
	s := c.With(a.TransactionalID, func(k *core) {
		codes, began = k.verify(a.TransactionalID, a.ProducerID, a.ProducerEpoch, places)
	})
	// verify only reads the core. If another broker has become the coordinator, a write would fail, but
	// a read does not notice it. The new coordinator may have ended the transaction already. A batch
	// that is appended after the marker would open a transaction that nothing ends. So check after
	// verify that this broker still leads.
	replaced := s.Replaced(arrived)
	done(addBatchAnswer(places, func(i int) int16 {
		if replaced {
			return kerr.NotCoordinator.Code
		}
		return codes[i]
	}), began)
}

// addAnswer groups codes by topic. The places of one topic must follow each other.
func addAnswer(places []TopicPartition, code func(i int) int16) []kmsg.AddPartitionsToTxnResponseTopic {
	var out []kmsg.AddPartitionsToTxnResponseTopic
	for i, p := range places {
		if n := len(out); n == 0 || out[n-1].Topic != p.Topic {
			out = append(out, kmsg.AddPartitionsToTxnResponseTopic{Topic: p.Topic})
		}
		last := &out[len(out)-1]
		last.Partitions = append(last.Partitions, kmsg.AddPartitionsToTxnResponseTopicPartition{Partition: p.Partition, ErrorCode: code(i)})
	}
	return out
}

// addBatchAnswer is addAnswer for the versions that brokers send.
func addBatchAnswer(places []TopicPartition, code func(i int) int16) []kmsg.AddPartitionsToTxnResponseTransactionTopic {
	var out []kmsg.AddPartitionsToTxnResponseTransactionTopic
	for _, t := range addAnswer(places, code) {
		topic := kmsg.AddPartitionsToTxnResponseTransactionTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, kmsg.AddPartitionsToTxnResponseTransactionTopicPartition(p))
		}
		out = append(out, topic)
	}
	return out
}

// addOffsets handles AddOffsetsToTxn: it adds the partition of __consumer_offsets that has the
// group's offsets.
func (c *Coordinator) addOffsets(now time.Time, from fair.Client, req *kmsg.AddOffsetsToTxnRequest, done func(kmsg.Response)) {
	r := req.ResponseKind().(*kmsg.AddOffsetsToTxnResponse)
	place, ok := c.cfg.OffsetsPlace(req.Group)
	if !ok {
		r.ErrorCode = kerr.CoordinatorNotAvailable.Code // the client looks for the group's coordinator, which makes the topic
		done(r)
		return
	}
	// The producer writes its consumer group's offsets as records of this partition (TxnOffsetCommit).
	// So the partition gets a marker like any other, and the offsets count only if that is a commit.
	c.With(req.TransactionalID, func(k *core) {
		k.attribute(k.txns[req.TransactionalID], from)
		k.add(now, req.TransactionalID, req.ProducerID, req.ProducerEpoch, transactionsV0, []TopicPartition{place}, func(code int16, _ int64) {
			r.ErrorCode = olderCode(code, req.Version < addFencedMin)
			done(r)
		})
	})
}
