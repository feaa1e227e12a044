package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/security/auth"
)

// ListPartitionReassignments (key 46): v0.
//
// Behaviour decided:
//   - Only partitions that are being moved are listed; a topic that does not
//     exist is not being moved.
func (s *Server) listReassignments(_ context.Context, r *request, m *kmsg.ListPartitionReassignmentsRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.ListPartitionReassignmentsResponse)
	if err := r.needCluster(auth.Describe); err != nil {
		resp.ErrorCode, resp.ErrorMessage = s.message(r, err)
		return resp
	}
	view := s.cfg.View()
	if m.Topics == nil {
		for _, t := range view.Topics() {
			addReassignments(resp, t, allPartitions(t))
		}
		return resp
	}
	named := namedPartitions{}
	for i := range m.Topics {
		t, partitions := view.TopicByName(m.Topics[i].Topic), m.Topics[i].Partitions
		if t == nil {
			continue
		}
		if partitions == nil {
			partitions = allPartitions(t)
		}
		named.once(namedTopic{topic: t.Name}, &partitions)
		addReassignments(resp, t, partitions)
	}
	return resp
}

func allPartitions(t *cluster.Topic) []int32 {
	all := make([]int32, len(t.Partitions))
	for n := range all {
		all[n] = int32(n)
	}
	return all
}

// addReassignments lists the moves among some partitions of a topic.
func addReassignments(resp *kmsg.ListPartitionReassignmentsResponse, t *cluster.Topic, partitions []int32) {
	rt := kmsg.NewListPartitionReassignmentsResponseTopic()
	rt.Topic = t.Name
	for _, n := range partitions {
		if n < 0 || int(n) >= len(t.Partitions) || t.Partitions[n].Move == nil {
			continue
		}
		p := &t.Partitions[n]
		rp := kmsg.NewListPartitionReassignmentsResponseTopicPartition()
		rp.Partition, rp.Replicas, rp.AddingReplicas, rp.RemovingReplicas = n, p.Nodes(), p.Adding(), p.Removing()
		rt.Partitions = append(rt.Partitions, rp)
	}
	if len(rt.Partitions) > 0 {
		resp.Topics = append(resp.Topics, rt)
	}
}
