package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/security/auth"
)

// DescribeProducers (key 61): v0. It lists what the leader of a partition knows of
// idempotent and transactional producers, and is how an open transaction's producer
// is found.
func (s *Server) describeProducers(_ context.Context, r *request, m *kmsg.DescribeProducersRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.DescribeProducersResponse)
	named := namedPartitions{}
	for _, t := range m.Topics {
		named.once(namedTopic{topic: t.Topic}, &t.Partitions)
		topic := kmsg.DescribeProducersResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, s.producersOf(r, t.Topic, p))
		}
		resp.Topics = append(resp.Topics, topic)
	}
	return resp
}

func (s *Server) producersOf(r *request, topic string, partition int32) kmsg.DescribeProducersResponseTopicPartition {
	out := kmsg.DescribeProducersResponseTopicPartition{Partition: partition}
	log, err := s.findFor(r, auth.Read, topic, partition)
	if err != nil {
		out.ErrorCode, out.ErrorMessage = s.message(r, err)
		return out
	}
	known, err := log.Producers()
	out.ErrorCode, out.ErrorMessage = s.message(r, err)
	for _, p := range known {
		out.ActiveProducers = append(out.ActiveProducers, kmsg.DescribeProducersResponseTopicPartitionActiveProducer{
			ProducerID: p.ID, ProducerEpoch: int32(p.Epoch), LastSequence: p.LastSequence, LastTimestamp: p.LastTimestamp,
			CoordinatorEpoch: p.CoordinatorEpoch, CurrentTxnStartOffset: int64(p.TxnStart)})
	}
	return out
}
