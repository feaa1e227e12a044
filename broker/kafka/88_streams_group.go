package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
)

// StreamsGroupHeartbeat (key 88): v0-v1. StreamsGroupDescribe (key 89): v0-v1 (KIP-1071).
// StreamsGroupTopologyDescriptionUpdate (key 93): v0 (KIP-1331).
//
// Behaviour decided:
//   - The coordinator of groups answers them, and decides what the client may do. The
//     internal topics that an application lacks are created here, with the client's rights and
//     quota. They exist when the heartbeat is answered, and the next heartbeat finds them. If
//     one cannot be created, the status of this answer says why.
//   - These are refused: static members, regular expressions for source topics, warm-up tasks, and
//     a topology that differs from the group's. The offsets of tasks are ignored.
//   - A topology cannot name internal topics of the broker, or topics that the client may not
//     describe.
func (s *Server) streamsHeartbeat(ctx context.Context, r *request, m *kmsg.StreamsGroupHeartbeatRequest) kmsg.Response {
	if err := checkTopologyNames(m); err != nil {
		resp := m.ResponseKind().(*kmsg.StreamsGroupHeartbeatResponse)
		resp.ErrorCode, resp.ErrorMessage = s.message(r, err)
		return resp
	}
	resp, err := s.cfg.Groups.Do(ctx, r.groupClient(), m)
	if err != nil {
		r.failed = true
		return nil
	}
	a, ok := resp.(*group.StreamsAnswer)
	if !ok {
		return resp
	}
	if len(a.Missing) > 0 {
		if why := s.makeInternal(ctx, r, a.Missing); why != "" {
			for i := range a.Status {
				if st := &a.Status[i]; st.StatusCode == group.StatusMissingTopics {
					st.StatusDetail += "; " + why + "."
				}
			}
		}
	}
	return a.StreamsGroupHeartbeatResponse
}

func (s *Server) streamsAPIs() []api {
	return []api{
		{key: int16(kmsg.StreamsGroupHeartbeat), min: 0, max: 1, handle: on(s.streamsHeartbeat), grows: true},
		{key: int16(kmsg.StreamsGroupDescribe), min: 0, max: 1, handle: s.group, grows: true},
		{key: int16(kmsg.StreamsGroupTopologyDescriptionUpdate), min: 0, max: 0, handle: s.group},
	}
}

// checkTopologyNames rejects names that no topic of an application can have.
func checkTopologyNames(m *kmsg.StreamsGroupHeartbeatRequest) error {
	for _, name := range group.TopologyTopics(m.Topology) {
		if cluster.InternalTopic(name) {
			return refuse(kerr.StreamsInvalidTopology, fmt.Sprintf("Use of Kafka internal topics %s in a Kafka Streams topology is prohibited.", name))
		}
		if err := cluster.CheckTopicName(name); err != nil {
			return refuse(kerr.StreamsInvalidTopology, fmt.Sprintf("Topic names %s are not valid topic names.", name))
		}
	}
	return nil
}

// makeInternal creates the changelog and repartition topics that an application lacks. It returns
// why some could not be created, else "".
func (s *Server) makeInternal(ctx context.Context, r *request, missing []group.InternalTopic) (why string) {
	var denied []string
	for _, t := range missing {
		if r.needCreate(t.Name) != nil {
			denied = append(denied, t.Name)
		}
	}
	if len(denied) > 0 {
		return "Unauthorized to CREATE on topics " + strings.Join(denied, ", ")
	}
	ctx, cancel := context.WithTimeout(ctx, autoCreateTimeout)
	defer cancel()
	r.quotaUsage.stop()
	defer r.quotaUsage.start()
	if slices.ContainsFunc(missing, hasPolicy) {
		turn := s.limits.policies.Reserve(ctx, r.from.counted.Load().client, 1) // see changesPolicy
		if turn == nil {
			return "Creation waits for other changes of policies"
		}
		defer turn.Release()
	}
	var failed []string
	for _, t := range missing {
		_, err := s.autoCreate(ctx, r, cluster.TopicSpec{Name: t.Name, Partitions: t.Partitions, ReplicationFactor: t.ReplicationFactor, Configs: t.Configs})
		if err != nil && !errors.Is(err, cluster.ErrTopicExists) {
			failed = append(failed, fmt.Sprintf("%s (%v)", t.Name, err))
		}
	}
	if len(failed) == 0 {
		return ""
	}
	const told = 3
	return "Creation failed: " + strings.Join(failed[:min(told, len(failed))], ", ")
}

// streamsSchemas are the lines of schemaText about streams groups.
func streamsSchemas() map[kmsg.Key]string {
	const node = "s b [ s ] s [ s ] [ s ]" // of a topology's description
	return map[kmsg.Key]string{
		kmsg.StreamsGroupHeartbeat: "s s i i s s i ( i { s [ s ] [ s ] { s i h { s s } } [ s ] { s i h { s s } } { [ h ] [ h ] [ h ] } } ) " +
			"{ s [ p ] } { s [ p ] } { s [ p ] } s ( s h ) { s s } { s i q } { s i q } b",
		kmsg.StreamsGroupDescribe:                  "[ g ] b 1+:b",
		kmsg.StreamsGroupTopologyDescriptionUpdate: "s s i { s { " + node + " } } { " + node + " t " + node + " t } t",
	}
}
