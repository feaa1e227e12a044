package transform

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/broker/loopback"
	"tidewater/internal/limit/fair"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

const (
	// requestTimeout limits a Kafka request.
	requestTimeout = 10 * time.Second
	retryPause     = 20 * time.Millisecond
)

// client sends Kafka requests for a transform, as a user. It is safe for concurrent use.
type client struct {
	s     *Service
	who   auth.Client
	id    string // the client id, for quotas
	kafka loopback.Client
	// throttled is until when a broker has asked the client to wait, in ns since the Unix epoch.
	throttled atomic.Int64
	// firstInput is locked from admitInput until the input that needed no free memory is released.
	firstInput sync.Mutex
}

func (s *Service) newClient(who auth.Client, transform string) *client {
	c := &client{s: s, who: who, id: "transform-" + transform}
	// The runner waits for the quota between two rounds, when no transaction is open.
	c.kafka = s.kafka.Client(who, c.id, requestTimeout, func(wait time.Duration) {
		c.throttled.Store(max(c.throttled.Load(), time.Now().Add(wait).UnixNano()))
	})
	return c
}

// fairClient returns the user whose turns the client takes.
func (c *client) fairClient() fair.Client { return fair.Client{User: string(c.who.Principal)} }

func (c *client) throttledUntil() time.Time { return time.Unix(0, c.throttled.Load()) }

// retryFor repeats a request for up to timeout, unless its error will stay.
func retryFor(timeout time.Duration) loopback.RetryPolicy {
	return loopback.RetryPolicy{Pause: retryPause, Timeout: timeout, Retriable: func(err error) bool {
		if code, ok := errors.AsType[*kerr.Error](err); ok {
			return code.Retriable || code == kerr.ConcurrentTransactions
		}
		return !errors.Is(err, cluster.ErrUnknownTopic) && !errors.As(err, new(*refusal))
	}}
}

// fetch reads committed records at an offset that the log has. loopback.FetchOptions describes the
// two limits.
func (c *client) fetch(ctx context.Context, leader int32, topic cluster.TopicRef, partition int32, from record.Offset,
	bytes, batchBytes int,
) (*kmsg.FetchResponseTopicPartition, error) {
	// The wait applies only to records that have to come from the bucket.
	opts := loopback.FetchOptions{Committed: true, Bytes: bytes, BatchBytes: batchBytes, Wait: requestTimeout / 2}
	switch got := c.kafka.Fetch(ctx, leader, opts, position{from, -1}.in(topic, partition))[0]; {
	case got.Err != nil:
		return nil, fmt.Errorf("fetch offset %d: %w", from, got.Err)
	case got.FetchResponseTopicPartition == nil:
		return nil, errNothingFetched
	default:
		return got.FetchResponseTopicPartition, nil
	}
}

// produce appends a batch, and returns its offset. transactionalID is nil outside transactions.
func (c *client) produce(ctx context.Context, transactionalID *string, b outBatch) (record.Offset, error) {
	got := c.kafka.Produce(ctx, c.s.cfg.Leader(b.topic, b.partition), b.topic.Ref(),
		loopback.ProduceOptions{TransactionalID: transactionalID, Timeout: requestTimeout},
		kmsg.ProduceRequestTopicPartition{Partition: b.partition, Records: b.batch})[0]
	if loopback.BatchRefused(got.Err) {
		// The broker's message may quote a record, so it stays out of the error's text.
		reason := got.ErrorMessage
		if len(got.ErrorRecords) > 0 {
			reason = cmp.Or(got.ErrorRecords[0].ErrorMessage, reason)
		}
		return 0, &refusal{b.topic.Name, cmp.Or(loopback.Text(reason), kerr.ErrorForCode(got.ErrorCode).Error()), errors.Is(got.Err, kerr.InvalidTimestamp)}
	}
	if got.Err != nil {
		return 0, fmt.Errorf("write: %w", got.Err)
	}
	return record.Offset(got.BaseOffset), nil
}
