package client

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/loopback"
)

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
	return c.Loopback.AtCoordinator(ctx, retry, loopback.GroupCoordinator, group, do)
}

// rebalanceTimeout is how long a group waits until a member has given up partitions.
const rebalanceTimeout = time.Minute

// Heartbeat joins a group or stays in it, and updates m.Epoch. It always sends all fields, so the
// response always has the assignment.
func (c *Client) Heartbeat(ctx context.Context, m *loopback.GroupMember, topics []string, pattern string,
	owned []*PartitionPosition,
) (*kmsg.ConsumerGroupHeartbeatResponse, error) {
	req := &kmsg.ConsumerGroupHeartbeatRequest{
		Version: 1, Group: m.Group, MemberID: m.ID, MemberEpoch: m.Epoch, RebalanceTimeoutMillis: int32(rebalanceTimeout.Milliseconds()),
		SubscribedTopicNames: append([]string{}, topics...), SubscribedTopicRegex: &pattern, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{},
	}
	for topic, numbers := range loopback.ByTopic(offsetsOf(owned), func(p loopback.PartitionOffset) int32 { return p.Partition }) {
		req.Topics = append(req.Topics, kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: topic.ID, Partitions: numbers})
	}
	resp, err := c.heartbeat(ctx, req)
	if err == nil {
		m.Epoch = resp.MemberEpoch
	}
	return resp, err
}

// Leave leaves a group. If that fails, the member's session ends by itself.
func (c *Client) Leave(ctx context.Context, m *loopback.GroupMember) {
	m.Epoch = 0
	_, _ = c.heartbeat(ctx, &kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: m.Group, MemberID: m.ID, MemberEpoch: -1, RebalanceTimeoutMillis: -1})
}

func (c *Client) heartbeat(ctx context.Context, req *kmsg.ConsumerGroupHeartbeatRequest) (resp *kmsg.ConsumerGroupHeartbeatResponse, _ error) {
	err := c.atCoordinator(ctx, req.Group, func(node int32) (err error) {
		if resp, err = loopback.Call[*kmsg.ConsumerGroupHeartbeatResponse](ctx, c.Loopback, node, req); err != nil {
			return err
		}
		return loopback.CodeError("group "+req.Group, resp.ErrorCode, resp.ErrorMessage)
	})
	return resp, err
}

// Offset is what a group has committed in a partition.
type Offset struct {
	PartitionPosition
	Metadata string
}

// Commit stores offsets. A consumer that is no member can do so only in a group without members.
func (c *Client) Commit(ctx context.Context, m *loopback.GroupMember, offsets []Offset) error {
	list := make([]loopback.PartitionOffset, len(offsets))
	for i, o := range offsets {
		list[i] = o.partitionOffset()
		list[i].Metadata = o.Metadata
	}
	return c.Loopback.CommitOffsets(ctx, retry, m, list)
}

// offsetsAtOnce limits a response to about 1 MiB, because an offset can have 4 KiB of metadata.
const offsetsAtOnce = 256

// Committed calls fn with the offset of a group in each of the partitions that has one. It stops at
// the first error.
func (c *Client) Committed(ctx context.Context, group string, positions []*PartitionPosition, fn func(Offset) error) error {
	// A call without partitions still checks the right to the group.
	for from := 0; from == 0 || from < len(positions); from += offsetsAtOnce {
		some := positions[from:min(from+offsetsAtOnce, len(positions))]
		var committed []loopback.PartitionOffset
		err := c.atCoordinator(ctx, group, func(node int32) (err error) {
			committed, err = c.Loopback.FetchOffsets(ctx, node, group, false, offsetsOf(some))
			return err
		})
		for i, got := range committed {
			if err == nil && got.Offset >= 0 {
				err = fn(Offset{PartitionPosition{some[i].Topic, got.Partition, got.Position}, got.Metadata})
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}
