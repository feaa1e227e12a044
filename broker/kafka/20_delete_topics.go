package kafka

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

// DeleteTopics (key 20): v1-v6.
//
// Behaviour decided:
//   - The answer waits for the commit; files and objects go later.
//   - Internal topics stay: INVALID_REQUEST.
//   - A topic with a policy also needs Alter on the cluster (policies.go).
//
// Versions:
//   - v4 flexible; v5 error message and THROTTLING_QUOTA_EXCEEDED; v6 topic ids
func (s *Server) deleteTopics(ctx context.Context, r *request, m *kmsg.DeleteTopicsRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.DeleteTopicsResponse)
	ctx, cancel := context.WithTimeout(ctx, boundedTimeout(m.TimeoutMillis))
	defer cancel()
	topics := m.Topics
	for _, name := range m.TopicNames {
		topics = append(topics, kmsg.DeleteTopicsRequestTopic{Topic: &name})
	}
	policies := map[topicVersion]error{} // parsing is slow, and a request can repeat a topic
	for _, t := range topics {
		r.nextPartition()
		rt := kmsg.NewDeleteTopicsResponseTopic()
		rt.Topic, rt.TopicID = t.Topic, t.TopicID
		found, err := s.deletable(r, t.Topic, t.TopicID, policies)
		if err == nil {
			rt.Topic, rt.TopicID = new(found.Name), found.ID
			n := len(found.Partitions)
			err = r.mutate(n, func() (int, error) { return n, s.cfg.Cluster.DeleteTopic(ctx, found.ID) })
		}
		rt.ErrorCode, rt.ErrorMessage = s.message(r, err)
		resp.Topics = append(resp.Topics, rt)
	}
	return resp
}

// topicVersion names the properties of a topic without keeping them in memory.
type topicVersion struct {
	id         record.TopicID
	properties uint64
}

// deleteStrictMin is the first version that knows THROTTLING_QUOTA_EXCEEDED.
const deleteStrictMin = 5

func (s *Server) deletable(r *request, name *string, id record.TopicID, policies map[topicVersion]error) (*cluster.Topic, error) {
	var t *cluster.Topic
	switch {
	case name != nil && !id.IsZero():
		return nil, refuse(kerr.InvalidRequest, "specify a topic by name or by ID, not both")
	case name == nil:
		if t = s.cfg.View().Topic(id); t == nil {
			return nil, refuse(kerr.UnknownTopicID, fmt.Sprintf("no topic has the ID %s", id))
		}
		if err := r.needByID(auth.Delete, id, t.Name); err != nil {
			return nil, err
		}
	default:
		if err := r.need(auth.Delete, auth.Topic, *name); err != nil {
			return nil, err
		}
		if t = s.cfg.View().TopicByName(*name); t == nil {
			return nil, refuse(kerr.UnknownTopicOrPartition, fmt.Sprintf("unknown topic %q", *name))
		}
	}
	if t.Internal {
		return nil, refuse(kerr.InvalidRequest, fmt.Sprintf("topic %s is internal and cannot be deleted", t.Name))
	}
	version := topicVersion{t.ID, t.ConfigVersion}
	if _, checked := policies[version]; !checked {
		policies[version] = r.needToDeletePolicy(t)
	}
	return t, policies[version]
}
