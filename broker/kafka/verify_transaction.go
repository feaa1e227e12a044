package kafka

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

// Before a partition accepts the first batch of a transaction, its leader asks the coordinator
// whether the partition is in the transaction (KIP-890). The coordinator writes markers only to the
// partitions that it knows. A batch elsewhere would never get a marker, and the last stable offset
// would stay below it for ever.
//
//	leader                                         coordinator
//	  │ Guard: is the transaction open here already?    │
//	  ├─ AddPartitionsToTxn: verify, or add ───────────►│
//	  │◄──────── in the transaction, began at T ────────┤
//	  │ append under the guard. The partition rejects the batch if a marker came since Guard.
//
// TransactionCheck starts no goroutine and reads no clock, so the simulation runs it, too.

// TransactionCheck verifies that partitions are in the transaction of one producer.
type TransactionCheck struct {
	TransactionalID string
	Producer        int64
	Epoch           int16
	// Add also adds the partitions to the transaction. Clients with version 2 of transactions leave
	// that to the leader.
	Add bool
	// Abortable: the client knows TRANSACTION_ABORTABLE.
	Abortable  bool
	Partitions []CheckedPartition

	client fair.Client
	asked  []*CheckedPartition // those of the last Request
}

// CheckedPartition is a partition and the result of its check.
type CheckedPartition struct {
	Log interface {
		Guard(producer int64, epoch int16, sequence int32) (id uint64, open bool, err error)
	}
	Topic     string
	Partition int32
	Sequence  int32       // of the batch, -1 for offsets
	Guard     logio.Guard // for the append
	Err       error       // why the partition must not accept the batch
	Decided   bool        // Guard or Err is final
}

const (
	// verifyWait bounds the wait for a coordinator that moves to another broker, or that still ends
	// the producer's previous transaction. Clients wait longer than that for their answer.
	verifyWait  = 5 * time.Second
	verifyEvery = 5 * time.Millisecond
	// verifyVersion is the version of the AddPartitionsToTxn requests between brokers.
	verifyVersion = 5
	// verifiedPerClientMax limits the partitions in a client's questions that name more than
	// verifiedFew. Each takes over 1 kB on the coordinator's broker, where it is in no pool.
	verifiedFew, verifiedPerClientMax = 32, 16 << 10
)

// verifyTransaction sets the guard or the error of each partition.
func (s *Server) verifyTransaction(ctx context.Context, c *TransactionCheck) {
	ctx, cancel := context.WithTimeout(ctx, verifyWait)
	defer cancel()
	for {
		req := c.Request()
		if req == nil {
			return
		}
		resp, last := s.askCoordinator(ctx, c.client, req)
		if last == nil {
			var decided bool
			if decided, last = c.Answer(resp); decided {
				return
			}
		}
		select {
		case <-time.After(verifyEvery):
		case <-ctx.Done():
			c.GiveUp(last)
			return
		}
	}
}

// askCoordinator sends a question of TransactionCheck.Request within the client's limit.
func (s *Server) askCoordinator(ctx context.Context, client fair.Client, req *kmsg.AddPartitionsToTxnRequest) (*kmsg.AddPartitionsToTxnResponse, error) {
	const idBytesPerPartition = 128 // the question waits with an encoded copy of the id
	if n := len(req.Transactions[0].Topics) + len(req.Transactions[0].TransactionalID)/idBytesPerPartition; n > verifiedFew {
		turn := s.limits.verifying.Reserve(ctx, client, int64(n))
		if turn == nil {
			return nil, fmt.Errorf("this user adds too many partitions to transactions at once: %w", ctx.Err())
		}
		defer turn.Release()
	}
	if !client.Admin {
		req.UnknownTags.Set(ProducerUserTag, []byte(client.User))
	}
	return s.cfg.Transactions.VerifyPartitions(fair.WithClient(ctx, client), req)
}

// Request sets the guards, and returns the question for the coordinator. It is nil if every
// partition is decided.
func (c *TransactionCheck) Request() *kmsg.AddPartitionsToTxnRequest {
	c.asked = nil
	one := kmsg.AddPartitionsToTxnRequestTransaction{TransactionalID: c.TransactionalID, ProducerID: c.Producer, ProducerEpoch: c.Epoch, VerifyOnly: !c.Add}
	for i := range c.Partitions {
		p := &c.Partitions[i]
		if p.Decided {
			continue
		}
		// The guard comes before the question: a marker that arrives in between makes it invalid. If the
		// transaction is open in this partition already, it was verified with its first batch.
		var open bool
		p.Guard = logio.Guard{}
		p.Guard.ID, open, p.Err = p.Log.Guard(c.Producer, c.Epoch, p.Sequence)
		// Offsets are verified each time. All users share their partitions, and only the
		// coordinator can check that the producer id belongs to the sender's transactional id.
		offsets := p.Sequence < 0
		if p.Decided = open && !offsets || p.Err != nil; !p.Decided {
			c.asked = append(c.asked, p)
			one.Topics = append(one.Topics, kmsg.AddPartitionsToTxnRequestTransactionTopic{Topic: p.Topic, Partitions: []int32{p.Partition}})
		}
	}
	if len(c.asked) == 0 {
		return nil
	}
	req := kmsg.NewPtrAddPartitionsToTxnRequest()
	req.Version, req.Transactions = verifyVersion, append(req.Transactions, one)
	return req
}

// Answer applies the coordinator's answer to the last Request. If decided is false, it is worth
// asking again; last says why.
func (c *TransactionCheck) Answer(resp *kmsg.AddPartitionsToTxnResponse) (decided bool, last error) {
	type key struct {
		topic     string
		partition int32
	}
	asked := make(map[key][]*CheckedPartition, len(c.asked)) // a request can repeat a partition
	for _, a := range c.asked {
		k := key{a.Topic, a.Partition}
		asked[k] = append(asked[k], a)
	}
	for _, t := range resp.Transactions {
		began := Tag(&t.UnknownTags, logio.BeganTag)
		for _, topic := range t.Topics {
			for _, p := range topic.Partitions {
				k := key{topic.Topic, p.Partition}
				final, err := c.decision(p.ErrorCode)
				if !final {
					last = kerr.ErrorForCode(p.ErrorCode)
				}
				for _, a := range asked[k] {
					a.Guard.Began, a.Decided, a.Err = began, final, err
				}
				delete(asked, k)
			}
		}
	}
	return !slices.ContainsFunc(c.asked, func(p *CheckedPartition) bool { return !p.Decided }), last
}

// GiveUp sets the error of all partitions that are still undecided. With its code the client tries
// again, and does not look for another leader. Kafka returns it in the same case.
func (c *TransactionCheck) GiveUp(last error) {
	for i := range c.Partitions {
		if p := &c.Partitions[i]; !p.Decided {
			p.Decided, p.Err = true, refuse(kerr.NotEnoughReplicas,
				fmt.Sprintf("the coordinator of transactional ID %.250q did not confirm the partition: %v", c.TransactionalID, last))
		}
	}
}

// Tag returns the number in a tagged field that our brokers add to Kafka's messages; 0 if it is
// missing.
func Tag(tags *kmsg.Tags, tag uint32) (n int64) {
	tags.Each(func(key uint32, value []byte) {
		if key == tag && len(value) == 8 {
			n = int64(binary.BigEndian.Uint64(value))
		}
	})
	return n
}

// TagText returns the text in such a field; "" if it is missing.
func TagText(tags *kmsg.Tags, tag uint32) (text string) {
	tags.Each(func(key uint32, value []byte) {
		if key == tag {
			text = string(value)
		}
	})
	return text
}

// decision turns the coordinator's error code into the producer's error. decided is false if it is
// worth asking again.
func (c *TransactionCheck) decision(code int16) (decided bool, err error) {
	switch code {
	case 0:
		return true, nil
	case kerr.ConcurrentTransactions.Code, kerr.NotCoordinator.Code, kerr.CoordinatorNotAvailable.Code, kerr.CoordinatorLoadInProgress.Code:
		return false, nil
	case kerr.ProducerFenced.Code: // Produce and TxnOffsetCommit do not have this code
		return true, refuse(kerr.InvalidProducerEpoch, fmt.Sprintf("producer %d epoch %d of transactional id %.250q is fenced",
			c.Producer, c.Epoch, c.TransactionalID))
	case kerr.InvalidTxnState.Code:
		known := kerr.InvalidTxnState
		if c.Abortable {
			known = kerr.TransactionAbortable
		}
		return true, refuse(known, fmt.Sprintf("the partition is not in an open transaction of %.250q", c.TransactionalID))
	}
	known, _ := kerr.ErrorForCode(code).(*kerr.Error)
	if known == nil {
		known = kerr.UnknownServerError
	}
	return true, refuse(known, fmt.Sprintf("the coordinator of transactional ID %.250q answered: %s", c.TransactionalID, known.Message))
}

const (
	produceAbortableMin = 11 // from this version on, clients know TRANSACTION_ABORTABLE
	produceAddsMin      = 12 // from this version on, the leader adds the partition to the transaction
)

// verifyProduced checks the transactional batches of a Produce request. They must come from one
// producer.
func (s *Server) verifyProduced(r *request, call *produceCall) {
	e := &TransactionCheck{TransactionalID: call.transactionalID, Add: r.version >= produceAddsMin, Abortable: r.version >= produceAbortableMin}
	e.client = r.from.counted.Load().client
	denied := r.need(auth.Write, auth.TransactionalID, e.TransactionalID)
	var at []int // of e.Partitions in call.parts
	for i := range call.parts {
		p := &call.parts[i]
		if p.log == nil || !record.Batch(p.records).Transactional() {
			continue
		}
		b := record.Batch(p.records)
		if len(at) == 0 {
			e.Producer, e.Epoch = b.ProducerID(), b.ProducerEpoch()
		}
		one := CheckedPartition{Log: p.log, Topic: p.topic, Partition: p.partition, Sequence: b.BaseSequence()}
		switch reason := s.notServed(); {
		case denied != nil:
			one.Err = denied
		case reason != "":
			one.Err = refuse(kerr.InvalidTxnState, reason)
		case e.TransactionalID == "":
			one.Err = refuse(kerr.InvalidRequest, "transactional batch in a request without a transactional ID")
		case b.ProducerID() != e.Producer || b.ProducerEpoch() != e.Epoch:
			one.Err = refuse(kerr.InvalidProducerIDMapping, "one request cannot contain transactional batches of several producers")
		}
		one.Decided = one.Err != nil
		at, e.Partitions = append(at, i), append(e.Partitions, one)
	}
	s.verifyTransaction(s.cutting, e)
	for n, i := range at {
		call.parts[i].guard = e.Partitions[n].Guard
		if err := e.Partitions[n].Err; err != nil {
			call.parts[i].log = nil
			call.parts[i].flow.Errors.Add(1)
			call.finish(i, logio.AppendResult{Err: err})
		}
	}
}

// ProducerUserTag is the tagged field of Transactions.VerifyPartitions that has the producer's
// user. A coordinator that has loaded the transactional id from its log does not know that user.
const ProducerUserTag = 10000
