package transform

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/broker/loopback"
	"tidewater/transform/guest"
)

const (
	// transactionTimeout is when the coordinator aborts a transaction that no successor has fenced.
	// The code runs before the transaction begins, so a transaction is short.
	transactionTimeout = 30 * time.Second
	// openPatience is how long a session waits for the former one's transaction to end. The other
	// partitions of the round wait, too.
	openPatience = time.Second
	// abortTimeout limits an abort, which a broker that closes waits for.
	abortTimeout = time.Second
)

// session is the transactional producer of one input partition. It uses version 2 of transactions
// (KIP-890): a write adds its partition to the transaction, and each end raises the epoch.
type session struct {
	client    *client
	t         *cluster.Transform
	partition int32

	txnNode, groupNode int32 // the coordinators
	producer           int64
	epoch              int16
	at                 position // what is committed
}

func transactionalID(t *cluster.Transform, partition int32) string {
	return fmt.Sprintf("%s.%d", t.Group(), partition)
}

// fence returns a session without a position. No earlier session of the partition can commit
// afterwards, and its open transaction is aborted.
func fence(ctx context.Context, c *client, t *cluster.Transform, partition int32, patience time.Duration) (*session, error) {
	s, id := &session{client: c, t: t, partition: partition}, transactionalID(t, partition)
	err := c.kafka.AtCoordinator(ctx, retryFor(patience), loopback.TransactionCoordinator, id, func(node int32) error {
		resp, err := loopback.Call[*kmsg.InitProducerIDResponse](ctx, c.kafka, node, &kmsg.InitProducerIDRequest{Version: 5,
			TransactionalID: &id, TransactionTimeoutMillis: int32(transactionTimeout.Milliseconds()), ProducerID: -1, ProducerEpoch: -1})
		if err != nil {
			return err
		}
		s.txnNode, s.producer, s.epoch = node, resp.ProducerID, resp.ProducerEpoch
		return loopback.CodeError("begin a session", resp.ErrorCode, nil)
	})
	return s, err
}

// openSession makes this broker the only one that works on a partition, and reads the position.
func openSession(ctx context.Context, c *client, t *cluster.Transform, partition int32) (*session, error) {
	s, err := fence(ctx, c, t, partition, openPatience)
	if err != nil {
		return nil, err
	}
	// A change of the transform is committed first, and then fences all partitions. Either that
	// fence comes after this one, and ends this session, or a fresh view shows the change.
	fresh, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	v, err := c.s.cfg.Controller.Fresh(fresh)
	if err != nil {
		return nil, fmt.Errorf("read the transform from the controller: %w", err)
	}
	if now := v.Transform(t.Name); now == nil || now.Revision != t.Revision {
		return nil, cluster.ErrTransformChanged
	}
	err = c.kafka.AtCoordinator(ctx, retryFor(openPatience), loopback.GroupCoordinator, t.Group(), func(node int32) error {
		at, err := c.positions(ctx, node, t, []loopback.PartitionOffset{{Topic: t.Input, Partition: partition}}, true)
		if err == nil {
			s.groupNode, s.at = node, at[0]
		}
		return err
	})
	if err == nil && s.at.next < 0 {
		err = stopf("its position in %s-%d is missing: choose one with 'tidewater transform resume %s --from'", t.Input.Name, partition, t.Name)
	}
	return s, err
}

// commit writes outputs and the new position in one transaction. After a *refusal nothing is
// committed, and the session can go on. After any other error the outcome is open, and the session
// is over.
func (s *session) commit(ctx context.Context, outputs []guest.Output, at position) error {
	batches, err := s.batches(outputs)
	if err != nil {
		return err
	}
	for i := 0; i < len(batches) && err == nil; i++ {
		err = s.produce(ctx, batches[i])
	}
	if err == nil {
		err = s.commitPosition(ctx, at)
	}
	if err != nil {
		// Readers of the outputs wait behind an open transaction, and this partition may get no
		// next session soon.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
		defer cancel()
		if failed := s.end(ctx, false); failed != nil && errors.As(err, new(*refusal)) {
			return failed
		}
		return err
	}
	if err := s.end(ctx, true); err != nil {
		return err
	}
	s.at = at
	return nil
}

func (s *session) produce(ctx context.Context, b outBatch) error {
	_, err := s.client.produce(ctx, new(transactionalID(s.t, s.partition)), b)
	if refused, ok := errors.AsType[*refusal](err); ok && refused.timestamp && s.allowsInputTimestamps(b.topic) {
		// Output has the timestamp of its input, which the input's leader has accepted. So a clock is
		// wrong, and not the record. This error is no refusal: the task aborts, and tries again.
		return fmt.Errorf("topic %s does not accept the input's timestamp yet: check the clocks of the brokers, "+
			"or raise its message.timestamp.after.max.ms", b.topic.Name)
	}
	return err
}

// allowsInputTimestamps reports whether an output allows every timestamp that the input allows. An
// output that limits the age of records does not, because a record ages while it waits.
func (s *session) allowsInputTimestamps(output *cluster.Topic) bool {
	controller := s.client.s.cfg.Controller
	input, limits := controller.View().Topic(s.t.Input.ID), controller.Settings(output)
	anyAge := limits.TimestampBeforeMax == math.MaxInt64
	return input != nil && anyAge && limits.TimestampAfterMax >= controller.Settings(input).TimestampAfterMax
}

func (s *session) commitPosition(ctx context.Context, at position) error {
	resp, err := loopback.Call[*kmsg.TxnOffsetCommitResponse](ctx, s.client.kafka, s.groupNode, &kmsg.TxnOffsetCommitRequest{Version: 5,
		TransactionalID: transactionalID(s.t, s.partition), Group: s.t.Group(), ProducerID: s.producer, ProducerEpoch: s.epoch, Generation: -1,
		Topics: []kmsg.TxnOffsetCommitRequestTopic{{Topic: s.t.Input.Name,
			Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Partition: s.partition, Offset: int64(at.next), LeaderEpoch: int32(at.epoch)}}}}})
	if err != nil {
		return err
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return loopback.ErrIncomplete
	}
	return loopback.CodeError("commit the position", resp.Topics[0].Partitions[0].ErrorCode, nil)
}

func (s *session) end(ctx context.Context, commit bool) error {
	// The previous transaction may still be ending. Any other error ends the session.
	retry := retryFor(openPatience)
	retry.Retriable = func(err error) bool { return errors.Is(err, kerr.ConcurrentTransactions) }
	return retry.Do(ctx, func() error {
		resp, err := loopback.Call[*kmsg.EndTxnResponse](ctx, s.client.kafka, s.txnNode, &kmsg.EndTxnRequest{Version: 5,
			TransactionalID: transactionalID(s.t, s.partition), ProducerID: s.producer, ProducerEpoch: s.epoch, Commit: commit})
		if err == nil {
			err = loopback.CodeError("end the transaction", resp.ErrorCode, nil)
		}
		if err == nil {
			s.producer, s.epoch = resp.ProducerID, resp.ProducerEpoch
		}
		return err
	})
}

// positions returns the positions of a transform in some partitions; next is -1 for one that is
// missing. With stable, it fails while a transaction may still change one.
func (c *client) positions(ctx context.Context, node int32, t *cluster.Transform, partitions []loopback.PartitionOffset, stable bool) ([]position, error) {
	committed, err := c.kafka.FetchOffsets(ctx, node, t.Group(), stable, partitions)
	if err != nil {
		return nil, fmt.Errorf("read the position: %w", err)
	}
	all := make([]position, len(committed))
	for i, p := range committed {
		if all[i] = positionOf(p.Position); p.Offset < 0 && p.Partition >= t.Partitions {
			all[i].next = 0 // the partition is newer than the position
		}
	}
	return all, nil
}
