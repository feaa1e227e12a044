package kafka

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

// Metadata (key 3): v0-v13.
//
// Behaviour decided:
//   - An unknown topic is created with the broker's defaults if auto.create.topics.enable is on and
//     the request allows it (versions below v4 always do). The answer already has its partitions.
//     Internal topics and invalid names are not created, nor more than createdPerRequestMax topics
//     for one request.
//   - The in-sync replicas are those on brokers that are up, because Raft has no list of replicas
//     that are in sync. Brokers that are down are left out, and their replicas are offline. If this
//     broker sees no majority of the brokers, it lists all, so that its clients can try the others.
//   - The leader is the newest one that this broker knows, from the controller or its own replica.
//     If it is down, or there is none, but enough replicas are up to elect one, the answer waits
//     for up to metadataWait. After that it is LEADER_NOT_AVAILABLE.
//   - A topic that is named twice is described once.
//   - A client without the right to describe a topic does not find it in the list of all topics. If
//     it names the topic, it gets the same error whether or not the topic exists. To create a topic
//     at its first use, the client needs the right to create it.
//
// Versions:
//   - v0 an empty list is all topics; v1 null is all, empty is none; controller
//   - v2 cluster id; v3 throttle time; v4 allow auto creation
//   - v5 offline replicas; v7 leader epoch; v8 authorized operations
//   - v9 flexible; v10 topic ids; v12 look-up by id; v13 error code on top
func (s *Server) metadata(ctx context.Context, r *request, m *kmsg.MetadataRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.MetadataResponse)
	id := s.clusterID()
	resp.ClusterID = &id
	resp.ControllerID = s.controllerID()
	resp.Brokers = s.metadataBrokers(r)
	if m.Version >= 8 && m.Version <= 10 {
		resp.AuthorizedOperations = r.clusterOperations(m.IncludeClusterAuthorizedOperations)
	}
	s.metadataTopics(newMetadataHints(ctx, r), r, m, resp)
	if m.IncludeTopicAuthorizedOperations {
		for i := range resp.Topics {
			if t := &resp.Topics[i]; t.ErrorCode == 0 && t.Topic != nil {
				t.AuthorizedOperations = r.operations(auth.Topic, *t.Topic)
			}
		}
	}
	return resp
}

// metadataTopics describes the requested topics, as far as the client may see them.
func (s *Server) metadataTopics(h *leaderHints, r *request, m *kmsg.MetadataRequest, resp *kmsg.MetadataResponse) {
	if all := m.Topics == nil || m.Version == 0 && len(m.Topics) == 0; all {
		for _, t := range s.cfg.View().Topics() {
			if r.may(auth.Describe, auth.Topic, t.Name) {
				resp.Topics = append(resp.Topics, s.metadataTopic(h, r, t))
			}
		}
		return
	}
	create := createdPerRequestMax
	if m.Version >= 4 && !m.AllowAutoTopicCreation || !s.cfg.AutoCreateTopics() {
		create = 0
	}
	for _, asked := range distinct(m.Topics) {
		resp.Topics = append(resp.Topics, s.metadataFor(h, r, asked, &create))
	}
}

// distinct removes repeated topics: a name of a few bytes is answered with all partitions of the
// topic.
func distinct(asked []kmsg.MetadataRequestTopic) []kmsg.MetadataRequestTopic {
	if len(asked) < 2 {
		return asked
	}
	type key struct {
		id   record.TopicID
		name string
	}
	seen := make(map[key]bool, len(asked))
	var out []kmsg.MetadataRequestTopic
	for _, t := range asked {
		k := key{id: t.TopicID}
		if t.Topic != nil {
			k.name = *t.Topic
		}
		if !seen[k] {
			seen[k] = true
			out = append(out, t)
		}
	}
	return out
}

const (
	// createdPerRequestMax limits how many topics one request can create.
	createdPerRequestMax = 100
	autoCreateTimeout    = 15 * time.Second
)

func (s *Server) metadataFor(h *leaderHints, r *request, asked kmsg.MetadataRequestTopic, create *int) kmsg.MetadataResponseTopic {
	var t *cluster.Topic
	err := error(nil)
	switch id := record.TopicID(asked.TopicID); {
	case asked.Topic != nil && !id.IsZero():
		err = refuse(kerr.InvalidRequest, "specify each topic by name or by ID")
	case asked.Topic == nil:
		if t = s.cfg.View().Topic(id); t == nil {
			err = refuse(kerr.UnknownTopicID, "unknown topic id")
		} else {
			err = r.need(auth.Describe, auth.Topic, t.Name)
		}
	default:
		if err = r.need(auth.Describe, auth.Topic, *asked.Topic); err == nil {
			t, err = s.topicOrCreate(h.ctx, r, *asked.Topic, create)
		}
	}
	if err == nil {
		return s.metadataTopic(h, r, t)
	}
	rt := kmsg.NewMetadataResponseTopic()
	rt.Topic, rt.TopicID = asked.Topic, asked.TopicID
	rt.ErrorCode, _ = s.code(r, err)
	return rt
}

// topicOrCreate finds a topic by its name. If it is missing and create is above 0, it creates the
// topic.
func (s *Server) topicOrCreate(ctx context.Context, r *request, name string, create *int) (*cluster.Topic, error) {
	if t := s.cfg.View().TopicByName(name); t != nil {
		return t, nil
	}
	if err := cluster.CheckTopicName(name); err != nil {
		return nil, err
	}
	if *create <= 0 || cluster.InternalTopic(name) {
		return nil, refuse(kerr.UnknownTopicOrPartition, "unknown topic")
	}
	if err := r.needCreate(name); err != nil {
		return nil, err
	}
	*create--
	ctx, cancel := context.WithTimeout(ctx, autoCreateTimeout)
	defer cancel()
	r.quotaUsage.stop()
	t, err := s.autoCreate(ctx, r, cluster.TopicSpec{Name: name, Partitions: -1, ReplicationFactor: -1})
	r.quotaUsage.start()
	if errors.Is(err, cluster.ErrTopicExists) {
		if t := s.cfg.View().TopicByName(name); t != nil {
			return t, nil
		}
		return nil, refuse(kerr.LeaderNotAvailable, "topic is being created")
	}
	return t, err
}

// metadataBrokers returns the brokers that are up. If this broker sees no majority of them, it
// returns all: then this broker is the one that is cut off.
func (s *Server) metadataBrokers(r *request) []kmsg.MetadataResponseBroker {
	all := s.cfg.View().Brokers()
	var out, up []kmsg.MetadataResponseBroker
	for _, b := range all {
		out = append(out, s.metadataBroker(r, b))
		if s.leaders.alive(b.ID) {
			up = append(up, out[len(out)-1])
		}
	}
	if len(up) > len(all)/2 {
		return up
	}
	return out
}

func (s *Server) metadataBroker(r *request, b *cluster.Broker) kmsg.MetadataResponseBroker {
	rb := kmsg.NewMetadataResponseBroker()
	l := s.clientListener(r, b)
	rb.NodeID, rb.Host, rb.Port = b.ID, l.Host, l.Port
	if b.Rack != "" {
		rb.Rack = &b.Rack
	}
	return rb
}

func (s *Server) metadataTopic(h *leaderHints, r *request, t *cluster.Topic) kmsg.MetadataResponseTopic {
	rt := kmsg.NewMetadataResponseTopic()
	rt.Topic, rt.TopicID, rt.IsInternal = new(t.Name), t.ID, t.Internal // a pointer into t would keep this version
	rt.Partitions = make([]kmsg.MetadataResponseTopicPartition, 0, len(t.Partitions))
	for i := range t.Partitions {
		p := &t.Partitions[i]
		rp := kmsg.NewMetadataResponseTopicPartition()
		l := s.leaders.livingLeader(h, record.PartitionID{Topic: t.ID, Partition: int32(i)}, p)
		rp.Partition, rp.LeaderEpoch = int32(i), int32(l.epoch)
		rp.Replicas = replicasOf(t, p, l)
		rp.ISR, rp.OfflineReplicas = s.upAndDown(rp.Replicas, p.Adding())
		rp.Leader = l.node
		if l.node == cluster.NoLeader {
			rp.ErrorCode, _ = s.code(r, refuse(kerr.LeaderNotAvailable, "no leader yet"))
		}
		rt.Partitions = append(rt.Partitions, rp)
	}
	return rt
}

// upAndDown separates the brokers that are up from the others. Those to which a move is adding a
// replica do not count as up: they may lack most of the log.
func (s *Server) upAndDown(nodes, adding []int32) (up, down []int32) {
	for _, n := range nodes {
		if !s.leaders.alive(n) {
			down = append(down, n)
		} else if !slices.Contains(adding, n) {
			up = append(up, n)
		}
	}
	return up, down
}
