package kafka

import (
	"context"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/logio"
	"tidewater/security/auth"
)

// WriteTxnMarkers (key 27): v1-v2. Brokers have a call of their own for this; it is
// served for tools that end a transaction by hand (kafka-transactions abort).
//
// Behaviour decided:
//   - A marker from a coordinator epoch below the newest that the partition has
//     seen is TRANSACTION_COORDINATOR_FENCED.
//
// Versions:
//   - v1 flexible; v2 the transaction's version
func (s *Server) writeTxnMarkers(ctx context.Context, r *request, m *kmsg.WriteTxnMarkersRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.WriteTxnMarkersResponse)
	var denied error
	if !r.may(auth.Alter, auth.Cluster, auth.ClusterName) { // KIP-1037
		denied = r.needCluster(auth.ClusterAction)
	}
	if reason := s.notServed(); denied == nil && reason != "" {
		denied = refuse(kerr.ClusterAuthorizationFailed, reason)
	}
	type ending struct {
		answer *kmsg.WriteTxnMarkersResponseMarkerTopicPartition
		err    error
	}
	var endings []*ending
	var writing sync.WaitGroup
	for _, marker := range m.Markers {
		out := kmsg.WriteTxnMarkersResponseMarker{ProducerID: marker.ProducerID}
		end := logio.Marker{ProducerID: marker.ProducerID, ProducerEpoch: marker.ProducerEpoch,
			Commit: marker.Committed, CoordinatorEpoch: marker.CoordinatorEpoch}
		for _, t := range marker.Topics {
			partitions := make([]kmsg.WriteTxnMarkersResponseMarkerTopicPartition, len(t.Partitions))
			for i, p := range t.Partitions {
				partitions[i].Partition = p
				e := &ending{answer: &partitions[i], err: denied}
				endings = append(endings, e)
				if denied == nil {
					writing.Add(1)
					s.cfg.Transactions.EndHere(t.Topic, p, end, func(err error) { e.err = err; writing.Done() })
				}
			}
			out.Topics = append(out.Topics, kmsg.WriteTxnMarkersResponseMarkerTopic{Topic: t.Topic, Partitions: partitions})
		}
		resp.Markers = append(resp.Markers, out)
	}
	if !waitFor(ctx, &writing) {
		return nil
	}
	for _, e := range endings {
		e.answer.ErrorCode, _ = s.code(r, e.err)
	}
	return resp
}

// waitFor waits for a group, false when ctx ended first.
func waitFor(ctx context.Context, group *sync.WaitGroup) bool {
	done := make(chan struct{})
	go func() { group.Wait(); close(done) }()
	select {
	case <-done:
		return true
	case <-ctx.Done():
		return false
	}
}
