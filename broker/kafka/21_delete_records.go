package kafka

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

// DeleteRecords (key 21): v0-v2.
//
// Behaviour decided:
//   - The log start moves by an entry in the partition's own log; the answer
//     waits for its commit. Offset -1 is the high watermark.
//   - The topic's table commits the records first. If it cannot: REQUEST_TIMED_OUT.
//   - Internal topics are refused with POLICY_VIOLATION, as are read replicas and the
//     schema registry's topic.
//
// Versions: v2 flexible.
func (s *Server) deleteRecords(ctx context.Context, r *request, m *kmsg.DeleteRecordsRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.DeleteRecordsResponse)
	ctx, cancel := context.WithTimeout(r.reading(r.from.withClient(ctx)), boundedTimeout(m.TimeoutMillis))
	defer cancel()
	begun := false
	for _, t := range m.Topics {
		rt := kmsg.NewDeleteRecordsResponseTopic()
		rt.Topic = t.Topic
		// Fix all offsets first, so that one commit of the topic's table covers them.
		trims, refusals := make([]trimFunc, len(t.Partitions)), make([]error, len(t.Partitions))
		topic, err := s.resolveFor(r, auth.Delete, []byte(t.Topic), record.TopicID{}, false)
		for i, p := range t.Partitions {
			if refusals[i] = err; err == nil {
				trims[i], refusals[i] = s.planTrim(ctx, topic, p)
			}
		}
		for i, p := range t.Partitions {
			rp := kmsg.NewDeleteRecordsResponseTopicPartition()
			start, err := record.Offset(-1), refusals[i]
			if err == nil && begun {
				err = ctx.Err() // each item could otherwise wait for its table again
			}
			if err == nil {
				begun = true
				start, err = trims[i](ctx)
			}
			if rp.ErrorCode, _ = s.produceCode(r, err); err != nil {
				start = -1
			}
			rp.Partition, rp.LowWatermark = p.Partition, int64(start)
			rt.Partitions = append(rt.Partitions, rp)
		}
		resp.Topics = append(resp.Topics, rt)
	}
	return resp
}

// trimFunc deletes records of one partition, and returns its log start.
type trimFunc func(context.Context) (record.Offset, error)

func (s *Server) planTrim(ctx context.Context, t topicRef, p kmsg.DeleteRecordsRequestTopicPartition) (trimFunc, error) {
	if t.internal {
		return nil, refuse(kerr.PolicyViolation, "clients cannot delete records of internal topics")
	}
	if t.name == s.cfg.KeptTopic {
		return nil, refuse(kerr.PolicyViolation, fmt.Sprintf("clients cannot delete records of %s: delete schemas through the schema registry", t.name))
	}
	if p.Offset < -1 {
		return nil, refuse(kerr.OffsetOutOfRange, "offset is negative")
	}
	log, err := s.partition(t, p.Partition)
	if err != nil {
		return nil, err
	}
	before := record.Offset(p.Offset)
	if s.cfg.GuardTrim == nil {
		return func(ctx context.Context) (record.Offset, error) { return log.Trim(ctx, before) }, nil
	}
	o, err := logio.AwaitOffsets(ctx, log)
	if before == -1 {
		before = o.HighWatermark
	}
	id := record.PartitionID{Topic: t.id, Partition: p.Partition} // the wait must not keep the topic in memory
	return func(ctx context.Context) (start record.Offset, err error) {
		err = s.cfg.GuardTrim(ctx, id, before, func() (err error) {
			start, err = log.Trim(ctx, before)
			return err
		})
		return start, err
	}, err
}
