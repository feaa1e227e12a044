package kafka

import (
	"context"
	"errors"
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
	ctx, cancel := context.WithTimeout(ctx, boundedTimeout(m.TimeoutMillis))
	defer cancel()
	for _, t := range m.Topics {
		rt := kmsg.NewDeleteRecordsResponseTopic()
		rt.Topic = t.Topic
		for _, p := range t.Partitions {
			rp := kmsg.NewDeleteRecordsResponseTopicPartition()
			rp.Partition = p.Partition
			start, err := s.trim(ctx, r, t.Topic, p)
			if rp.ErrorCode, _ = s.code(r, err); err != nil {
				start = -1
			}
			rp.LowWatermark = int64(start)
			rt.Partitions = append(rt.Partitions, rp)
		}
		resp.Topics = append(resp.Topics, rt)
	}
	return resp
}

func (s *Server) trim(ctx context.Context, r *request, topic string, p kmsg.DeleteRecordsRequestTopicPartition) (record.Offset, error) {
	t, err := s.resolveFor(r, auth.Delete, []byte(topic), record.TopicID{}, false)
	if err != nil {
		return -1, err
	}
	if t.internal {
		return -1, refuse(kerr.PolicyViolation, "clients cannot delete records of internal topics")
	}
	if t.name == s.cfg.KeptTopic {
		return -1, refuse(kerr.PolicyViolation, fmt.Sprintf("clients cannot delete records of %s: delete schemas through the schema registry", t.name))
	}
	if p.Offset < -1 {
		return -1, refuse(kerr.OffsetOutOfRange, "offset is negative")
	}
	log, err := s.partition(t, p.Partition)
	if err != nil {
		return -1, err
	}
	before := record.Offset(p.Offset)
	if s.cfg.GuardTrim == nil {
		return log.Trim(ctx, before)
	}
	o, err := log.Offsets()
	if errors.Is(err, logio.ErrNotAvailable) {
		return -1, refuse(kerr.NotLeaderForPartition, err.Error())
	} else if err != nil {
		return -1, err
	}
	// Fix the offset now. The table's commit does not have the records that arrive during it.
	if before == -1 {
		before = o.HighWatermark
	} else if before > o.HighWatermark {
		return -1, refuse(kerr.OffsetOutOfRange, "offset is above the high watermark")
	}
	var start record.Offset
	err = s.cfg.GuardTrim(ctx, record.PartitionID{Topic: t.id, Partition: p.Partition}, before, func() (err error) {
		start, err = log.Trim(ctx, before)
		return err
	})
	return start, err
}
