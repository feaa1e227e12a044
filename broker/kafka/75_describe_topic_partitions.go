package kafka

import (
	"context"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

// DescribeTopicPartitions (key 75): v0, KIP-966. Kafka's admin client asks it
// instead of Metadata to describe topics.
//
// Behaviour decided:
//   - Topics come by name, all of them when none is named. An answer has at most
//     describedPartitionsMax partitions, or fewer if the client says so; the
//     cursor says where the next one begins.
//   - A cursor outside of the topics named, or before partition 0, is
//     INVALID_REQUEST for each topic.
//   - Who may not describe a topic does not see it among all, and is refused when
//     asking for it.
//   - Replicas are in sync as in Metadata. There are no eligible leaders beside
//     them: who lacks committed records is never elected.
func (s *Server) describeTopicPartitions(ctx context.Context, r *request, m *kmsg.DescribeTopicPartitionsRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.DescribeTopicPartitionsResponse)
	names, start, ok := s.describedTopics(r, m)
	if !ok {
		for _, t := range m.Topics {
			resp.Topics = append(resp.Topics, s.describedError(r, t.Topic, refuse(kerr.InvalidRequest, "the cursor's topic is not in the request")))
		}
		return resp
	}
	left := max(min(m.ResponsePartitionLimit, describedPartitionsMax), 1) // with none a client would ask on for ever
	h := newMetadataHints(ctx, r)
	for _, name := range names {
		if left <= 0 {
			resp.NextCursor = describedCursor(name, 0)
			break
		}
		if err := r.need(auth.Describe, auth.Topic, name); err != nil {
			if len(m.Topics) > 0 {
				resp.Topics = append(resp.Topics, s.describedError(r, name, err))
			}
			start = 0
			continue
		}
		t := s.cfg.View().TopicByName(name)
		if t == nil {
			if len(m.Topics) > 0 {
				resp.Topics = append(resp.Topics, s.describedError(r, name, missingTopic(name)))
			}
			start = 0
			continue
		}
		count := int32(len(t.Partitions))
		start = min(start, count)
		end := min(count, start+left)
		resp.Topics = append(resp.Topics, s.describeTopic(h, r, t, start, end))
		if end < count {
			resp.NextCursor = describedCursor(name, end)
			break
		}
		left -= end - start
		start = 0
	}
	return resp
}

// describedPartitionsMax is Kafka's max.request.partition.size.limit.
const describedPartitionsMax = 2000

// describedTopics lists what is to be described, by name, from the cursor on;
// start is the first topic's first partition. It says false for a cursor that
// cannot be.
func (s *Server) describedTopics(r *request, m *kmsg.DescribeTopicPartitionsRequest) (names []string, start int32, ok bool) {
	for _, t := range m.Topics {
		names = append(names, t.Topic)
	}
	if len(names) == 0 {
		for _, t := range s.cfg.View().Topics() {
			if r.may(auth.Describe, auth.Topic, t.Name) {
				names = append(names, t.Name)
			}
		}
	}
	slices.Sort(names)
	names = slices.Compact(names)
	if m.Cursor == nil {
		return names, 0, true
	}
	at, found := slices.BinarySearch(names, m.Cursor.Topic)
	if m.Cursor.Partition < 0 || !found && len(m.Topics) > 0 {
		return nil, 0, false
	}
	if found {
		start = m.Cursor.Partition
	}
	return names[at:], start, true
}

func describedCursor(topic string, partition int32) *kmsg.DescribeTopicPartitionsResponseNextCursor {
	c := kmsg.NewDescribeTopicPartitionsResponseNextCursor()
	c.Topic, c.Partition = topic, partition
	return &c
}

func missingTopic(name string) error {
	if err := cluster.CheckTopicName(name); err != nil {
		return err
	}
	return refuse(kerr.UnknownTopicOrPartition, "unknown topic")
}

func (s *Server) describedError(r *request, name string, err error) kmsg.DescribeTopicPartitionsResponseTopic {
	rt := kmsg.NewDescribeTopicPartitionsResponseTopic()
	rt.Topic, rt.AuthorizedOperations = &name, math.MinInt32
	rt.ErrorCode, _ = s.code(r, err)
	return rt
}

// describeTopic returns the partitions from start up to end.
func (s *Server) describeTopic(h *leaderHints, r *request, t *cluster.Topic, start, end int32) kmsg.DescribeTopicPartitionsResponseTopic {
	rt := kmsg.NewDescribeTopicPartitionsResponseTopic()
	rt.Topic, rt.TopicID, rt.IsInternal = new(t.Name), t.ID, t.Internal // a pointer into t would keep this version
	rt.AuthorizedOperations = r.operations(auth.Topic, t.Name)
	for i := start; i < end; i++ {
		p := &t.Partitions[i]
		rp := kmsg.NewDescribeTopicPartitionsResponseTopicPartition()
		l := s.leaders.livingLeader(h, record.PartitionID{Topic: t.ID, Partition: i}, p)
		rp.Partition, rp.LeaderID, rp.LeaderEpoch = i, l.node, int32(l.epoch)
		rp.Replicas = replicasOf(t, p, l)
		rp.ISR, rp.OfflineReplicas = s.upAndDown(rp.Replicas, p.Adding())
		rp.EligibleLeaderReplicas, rp.LastKnownELR = []int32{}, []int32{}
		rt.Partitions = append(rt.Partitions, rp)
	}
	return rt
}
