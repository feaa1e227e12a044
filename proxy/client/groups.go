package client

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/auditlog"
	"tidewater/broker/kafka"
	"tidewater/internal/record"
	"tidewater/proxy/fault"
)

// Member is a consumer as its group knows it. It has one user at a time.
type Member struct {
	Group, ID string
	// Epoch is that of the consumer protocol (KIP-848), and 0 while the consumer is no member.
	Epoch int32

	// commits does for the audit log what a consumer's connection does on the Kafka port.
	commits auditlog.Commits
}

// Coordinator returns the broker that coordinates a group.
func (c *Client) Coordinator(ctx context.Context, group string) (node int32, _ error) {
	err := c.atCoordinator(ctx, group, func(found int32) error {
		node = found
		return nil
	})
	return node, err
}

// atCoordinator calls do with the coordinator of a group, and again if that changes.
func (c *Client) atCoordinator(ctx context.Context, group string, do func(node int32) error) error {
	return retry(ctx, func() error {
		resp, err := Call[*kmsg.FindCoordinatorResponse](ctx, c, &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: group})
		if err == nil {
			err = fault.Kafka("group "+group, resp.ErrorCode, resp.ErrorMessage)
		}
		if err != nil {
			return err
		}
		return do(resp.NodeID)
	})
}

// rebalanceTimeout is how long a group waits until a member has given up partitions.
const rebalanceTimeout = time.Minute

// Heartbeat joins a group or stays in it, and updates m.Epoch. It always sends all fields, so the
// response always has the assignment.
func (c *Client) Heartbeat(ctx context.Context, m *Member, topics []string, pattern string, owned []*Place) (*kmsg.ConsumerGroupHeartbeatResponse, error) {
	req := &kmsg.ConsumerGroupHeartbeatRequest{
		Version: 1, Group: m.Group, MemberID: m.ID, MemberEpoch: m.Epoch, RebalanceTimeoutMillis: int32(rebalanceTimeout.Milliseconds()),
		SubscribedTopicNames: append([]string{}, topics...), SubscribedTopicRegex: &pattern, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{},
	}
	topicRuns(owned, func(t *Topic, run []*Place) {
		topic := kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: t.ID}
		for _, p := range run {
			topic.Partitions = append(topic.Partitions, p.Partition)
		}
		req.Topics = append(req.Topics, topic)
	})
	resp, err := c.heartbeat(ctx, req)
	if err == nil {
		m.Epoch = resp.MemberEpoch
	}
	return resp, err
}

// Leave leaves a group. If that fails, the member's session ends by itself.
func (c *Client) Leave(ctx context.Context, m *Member) {
	m.Epoch = 0
	_, _ = c.heartbeat(ctx, &kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: m.Group, MemberID: m.ID, MemberEpoch: -1, RebalanceTimeoutMillis: -1})
}

func (c *Client) heartbeat(ctx context.Context, req *kmsg.ConsumerGroupHeartbeatRequest) (resp *kmsg.ConsumerGroupHeartbeatResponse, _ error) {
	err := c.atCoordinator(ctx, req.Group, func(node int32) (err error) {
		if resp, err = call[*kmsg.ConsumerGroupHeartbeatResponse](ctx, c, node, req); err != nil {
			return err
		}
		return fault.Kafka("group "+req.Group, resp.ErrorCode, resp.ErrorMessage)
	})
	return resp, err
}

// Offset is what a group has committed in a partition.
type Offset struct {
	Place
	Metadata string
}

// Commit stores offsets. A consumer that is no member can do so only in a group without members.
// It names topics by id, or a new topic would get the offsets of a deleted one with the same name.
func (c *Client) Commit(ctx context.Context, m *Member, offsets []Offset) error {
	req := &kmsg.OffsetCommitRequest{Version: 10, Group: m.Group, Generation: -1}
	names := map[record.TopicID]string{}
	if m.Epoch > 0 {
		req.Generation, req.MemberID = m.Epoch, m.ID
	}
	for i, o := range offsets {
		if i == 0 || o.Topic.ID != offsets[i-1].Topic.ID {
			req.Topics, names[o.Topic.ID] = append(req.Topics, kmsg.OffsetCommitRequestTopic{TopicID: o.Topic.ID}), o.Topic.Name
		}
		t := &req.Topics[len(req.Topics)-1]
		t.Partitions = append(t.Partitions,
			kmsg.OffsetCommitRequestTopicPartition{Partition: o.Partition, Offset: o.Offset, LeaderEpoch: o.Epoch, Metadata: &o.Metadata})
	}
	routine := m.commits.Routine(req, time.Now())
	if routine {
		req.UnknownTags.Set(kafka.RoutineTag, nil)
	}
	return c.atCoordinator(ctx, m.Group, func(node int32) error {
		resp, err := call[*kmsg.OffsetCommitResponse](ctx, c, node, req)
		if err != nil {
			return err
		}
		if !routine {
			m.commits.Note(req, resp, time.Now())
		}
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				if p.ErrorCode != 0 {
					return fault.Kafka("commit for group "+m.Group+" in topic "+names[t.TopicID], p.ErrorCode, nil)
				}
			}
		}
		return nil
	})
}

// Committed returns the offsets of a group in those of the partitions that have one.
func (c *Client) Committed(ctx context.Context, group string, places []*Place) (found []Offset, _ error) {
	asked := kmsg.OffsetFetchRequestGroup{Group: group, MemberEpoch: -1, Topics: []kmsg.OffsetFetchRequestGroupTopic{}}
	topicRuns(places, func(t *Topic, run []*Place) {
		topic := kmsg.OffsetFetchRequestGroupTopic{Topic: t.Name}
		for _, p := range run {
			topic.Partitions = append(topic.Partitions, p.Partition)
		}
		asked.Topics = append(asked.Topics, topic)
	})
	index := byName(places)
	err := c.atCoordinator(ctx, group, func(node int32) error {
		resp, err := call[*kmsg.OffsetFetchResponse](ctx, c, node, &kmsg.OffsetFetchRequest{Version: 8, Groups: []kmsg.OffsetFetchRequestGroup{asked}})
		if err != nil {
			return err
		}
		if found = nil; len(resp.Groups) != 1 {
			return errIncomplete
		}
		for _, t := range resp.Groups[0].Topics {
			for _, got := range t.Partitions {
				if got.ErrorCode != 0 {
					return fault.Kafka("offsets of group "+group+" in topic "+t.Topic, got.ErrorCode, nil)
				}
				if p := index[namedPartition{t.Topic, got.Partition}]; p != nil && got.Offset >= 0 {
					found = append(found, Offset{Place{p.Topic, p.Partition, Position{got.Offset, got.LeaderEpoch}}, Text(got.Metadata)})
				}
			}
		}
		return fault.Kafka("offsets of group "+group, resp.Groups[0].ErrorCode, nil)
	})
	return found, err
}

// Text returns a nullable string of a response, and "" for null.
func Text(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}
