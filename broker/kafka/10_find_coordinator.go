package kafka

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

// FindCoordinator (key 10): v0-v6.
//
// Behaviour decided:
//   - A group's coordinator leads its partition of __consumer_offsets, by
//     Kafka's own hash. The topic is created when it is first asked for.
//   - A transactional id's coordinator leads its partition of
//     __transaction_state, likewise.
//   - There are no share coordinators: what Kafka's keep for its own brokers is with
//     the groups' coordinators (docs/decisions/0013-share-groups.md). INVALID_REQUEST.
//
// Versions:
//   - v1 key type, error message, throttle time; v3 flexible
//   - v4 several keys; v5 for transactions v2; v6 share groups
func (s *Server) findCoordinator(ctx context.Context, r *request, m *kmsg.FindCoordinatorRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.FindCoordinatorResponse)
	h := newMetadataHints(ctx, r)
	if m.Version < 4 {
		c := s.coordinator(h, r, m.CoordinatorType, m.CoordinatorKey)
		resp.ErrorCode, resp.ErrorMessage = c.ErrorCode, c.ErrorMessage
		resp.NodeID, resp.Host, resp.Port = c.NodeID, c.Host, c.Port
		return resp
	}
	for _, key := range m.CoordinatorKeys {
		resp.Coordinators = append(resp.Coordinators, s.coordinator(h, r, m.CoordinatorType, key))
	}
	return resp
}

// The kinds of coordinators.
const (
	coordinatorGroup       = 0
	coordinatorTransaction = 1
)

// needCoordinator lets those find a coordinator who may see what it coordinates.
func (r *request) needCoordinator(kind int8, key string) error {
	switch kind {
	case coordinatorGroup:
		return r.need(auth.Describe, auth.Group, key)
	case coordinatorTransaction:
		return r.need(auth.Describe, auth.TransactionalID, key)
	}
	return r.needCluster(auth.ClusterAction)
}

func (s *Server) coordinator(h *leaderHints, r *request, kind int8, key string) kmsg.FindCoordinatorResponseCoordinator {
	c := kmsg.NewFindCoordinatorResponseCoordinator()
	c.Key, c.NodeID, c.Port = key, -1, -1
	b, err := s.coordinatorBroker(h, r, kind, key)
	if err != nil {
		c.ErrorCode, c.ErrorMessage = s.message(r, err)
		return c
	}
	l := s.clientListener(r, b)
	c.NodeID, c.Host, c.Port = b.ID, l.Host, l.Port
	return c
}

// coordinatorBroker waits for an election as Metadata does: some clients give up a group
// when its coordinator's broker cannot be reached for a second.
func (s *Server) coordinatorBroker(h *leaderHints, r *request, kind int8, key string) (*cluster.Broker, error) {
	if err := r.needCoordinator(kind, key); err != nil {
		return nil, err
	}
	name, spec := cluster.ConsumerOffsetsTopic, s.cfg.OffsetsTopic
	switch reason := s.notServed(); {
	case kind == coordinatorTransaction && reason != "":
		return nil, refuse(kerr.TransactionalIDAuthorizationFailed, fmt.Sprintf("transactional id %q: %s", key, reason))
	case kind == coordinatorTransaction:
		name, spec = cluster.TransactionStateTopic, s.cfg.TransactionsTopic
	case kind != coordinatorGroup:
		return nil, refuse(kerr.InvalidRequest, fmt.Sprintf("unknown coordinator type %d: the group coordinators also store the state of share groups", kind))
	}
	t, err := s.coordinatorTopic(h.ctx, name, spec)
	if err != nil {
		return nil, err
	}
	n := record.KeyedPartition(key, int32(len(t.Partitions)))
	leader := s.leaders.livingLeader(h, record.PartitionID{Topic: t.ID, Partition: n}, &t.Partitions[n]).node
	for _, b := range s.cfg.View().Brokers() {
		if b.ID == leader {
			return b, nil
		}
	}
	return nil, refuse(kerr.CoordinatorNotAvailable, "the coordinator's partition has no leader yet")
}

// coordinatorTopic finds the internal topic with a coordinator's state, or creates
// it.
func (s *Server) coordinatorTopic(ctx context.Context, name string, spec cluster.TopicSpec) (*cluster.Topic, error) {
	t := s.cfg.View().TopicByName(name)
	if t == nil {
		spec.Name = name
		ctx, cancel := context.WithTimeout(ctx, autoCreateTimeout)
		defer cancel()
		made, err := s.cfg.Cluster.CreateTopic(ctx, spec, false)
		switch {
		case err == nil:
			t = made
		case !errors.Is(err, cluster.ErrTopicExists):
			return nil, refuse(kerr.CoordinatorNotAvailable, fmt.Sprintf("create %s: %v", spec.Name, err))
		default:
			t = s.cfg.View().TopicByName(spec.Name)
		}
	}
	if t == nil || len(t.Partitions) == 0 {
		return nil, refuse(kerr.CoordinatorNotAvailable, name+" is being created")
	}
	return t, nil
}
