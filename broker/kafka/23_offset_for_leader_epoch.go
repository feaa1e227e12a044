package kafka

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

// OffsetForLeaderEpoch (key 23): v2-v4.
//
// Behaviour decided:
//   - Answers the largest epoch not above the asked one and where it ends; -1
//     for both when nothing is known. A leader answers only when it knows its
//     high watermark.
//
// Versions:
//   - v2 the client's current leader epoch; v3 replica id; v4 flexible
func (s *Server) offsetForLeaderEpoch(ctx context.Context, r *request, m *kmsg.OffsetForLeaderEpochRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.OffsetForLeaderEpochResponse)
	ctx = r.reading(r.from.withClient(ctx))
	for _, t := range m.Topics {
		rt := kmsg.NewOffsetForLeaderEpochResponseTopic()
		rt.Topic = t.Topic
		for _, p := range t.Partitions {
			rp := kmsg.NewOffsetForLeaderEpochResponseTopicPartition()
			rp.Partition, rp.LeaderEpoch, rp.EndOffset = p.Partition, -1, -1
			rp.ErrorCode, _ = s.code(r, s.epochEnd(ctx, r, t.Topic, p, &rp))
			rt.Partitions = append(rt.Partitions, rp)
		}
		resp.Topics = append(resp.Topics, rt)
	}
	return resp
}

func (s *Server) epochEnd(ctx context.Context, r *request, topic string, p kmsg.OffsetForLeaderEpochRequestTopicPartition,
	rp *kmsg.OffsetForLeaderEpochResponseTopicPartition,
) error {
	log, err := s.findFor(r, auth.Describe, topic, p.Partition)
	if err != nil {
		return err
	}
	end, _, err := findEpochEnd(ctx, log, record.LeaderEpoch(p.LeaderEpoch), record.LeaderEpoch(p.CurrentLeaderEpoch))
	if err != nil {
		return err
	}
	rp.LeaderEpoch, rp.EndOffset = int32(end.Epoch), int64(end.End)
	return nil
}

// findEpochEnd returns where an epoch ends, and the log's current epoch. believed is the current
// epoch by the client's knowledge, or -1.
func findEpochEnd(ctx context.Context, log Reader, epoch, believed record.LeaderEpoch) (end logio.EpochEnd, current record.LeaderEpoch, err error) {
	offsets, err := logio.AwaitOffsets(ctx, log)
	if err == nil {
		err = checkEpoch(offsets.Epoch, int32(believed))
	}
	if err != nil {
		return end, 0, err
	}
	// The leader is confirmed for this request, so it needs no lease.
	if end, err = log.EpochEnd(epoch); errors.Is(err, logio.ErrLeaseEnded) {
		err = nil
	}
	return end, offsets.Epoch, err
}
