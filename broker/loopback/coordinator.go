package loopback

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/auditlog"
	"tidewater/broker/kafka"
	"tidewater/internal/record"
)

// CoordinatorType is the key type of FindCoordinator.
type CoordinatorType int8

// The key of a group's coordinator is the group id, and that of a transaction's the transactional
// id.
const (
	GroupCoordinator CoordinatorType = iota
	TransactionCoordinator
)

// FindCoordinator returns the broker that coordinates a key. It makes one attempt.
func (c Client) FindCoordinator(ctx context.Context, kind CoordinatorType, key string) (node int32, _ error) {
	resp, err := Call[*kmsg.FindCoordinatorResponse](ctx, c, c.Node,
		&kmsg.FindCoordinatorRequest{Version: 3, CoordinatorType: int8(kind), CoordinatorKey: key})
	if err != nil {
		return 0, err
	}
	subject := [...]string{GroupCoordinator: "group ", TransactionCoordinator: "transactional id "}[kind] + key
	return resp.NodeID, CodeError(subject, resp.ErrorCode, resp.ErrorMessage)
}

// AtCoordinator calls attempt with the coordinator of a key. Each retry looks the coordinator up
// again, because it may have moved.
func (c Client) AtCoordinator(ctx context.Context, retry RetryPolicy, kind CoordinatorType, key string, attempt func(node int32) error) error {
	return retry.Do(ctx, func() error {
		node, err := c.FindCoordinator(ctx, kind, key)
		if err != nil {
			return err
		}
		return attempt(node)
	})
}

// GroupMember is a consumer as its group knows it. It has one user at a time.
type GroupMember struct {
	Group, ID string
	// Epoch is that of the consumer protocol (KIP-848), and 0 while the consumer is no member.
	Epoch int32

	// commits does for the audit log what a consumer's connection does on the Kafka port.
	commits auditlog.Commits
}

// CommitOffsets stores offsets. A consumer that is no member can do so only in a group without
// members. It names topics by id, or a new topic would get the offsets of a deleted one with the
// same name.
func (c Client) CommitOffsets(ctx context.Context, retry RetryPolicy, m *GroupMember, offsets []PartitionOffset) error {
	req := &kmsg.OffsetCommitRequest{Version: 10, Group: m.Group, Generation: -1}
	if m.Epoch > 0 {
		req.Generation, req.MemberID = m.Epoch, m.ID
	}
	entry := func(p PartitionOffset) kmsg.OffsetCommitRequestTopicPartition {
		return kmsg.OffsetCommitRequestTopicPartition{Partition: p.Partition, Offset: p.Offset, LeaderEpoch: p.Epoch, Metadata: &p.Metadata}
	}
	names := map[record.TopicID]string{}
	for topic, entries := range ByTopic(offsets, entry) {
		req.Topics, names[topic.ID] = append(req.Topics, kmsg.OffsetCommitRequestTopic{TopicID: topic.ID, Partitions: entries}), topic.Name
	}
	// The audit log leaves out the commits that only record a consumer's progress.
	routine := m.commits.Routine(req, time.Now())
	if routine {
		req.UnknownTags.Set(kafka.RoutineTag, nil)
	}
	return c.AtCoordinator(ctx, retry, GroupCoordinator, m.Group, func(node int32) error {
		resp, err := Call[*kmsg.OffsetCommitResponse](ctx, c, node, req)
		if err != nil {
			return err
		}
		if !routine {
			m.commits.Note(req, resp, time.Now())
		}
		if len(resp.Topics) < len(names) {
			return ErrIncomplete
		}
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				if p.ErrorCode != 0 {
					return CodeError("commit for group "+m.Group+" in topic "+names[t.TopicID], p.ErrorCode, nil)
				}
			}
		}
		return nil
	})
}

// FetchOffsets returns partitions with the offsets that a group has committed, and with the offset
// -1 where it has none. It makes one attempt. With stable, it fails while a transaction may still
// change an offset (KIP-447).
func (c Client) FetchOffsets(ctx context.Context, coordinator int32, group string, stable bool, partitions []PartitionOffset) ([]PartitionOffset, error) {
	// Nil topics would ask for all offsets of the group.
	asked := kmsg.OffsetFetchRequestGroup{Group: group, MemberEpoch: -1, Topics: []kmsg.OffsetFetchRequestGroupTopic{}}
	for topic, numbers := range ByTopic(partitions, func(p PartitionOffset) int32 { return p.Partition }) {
		asked.Topics = append(asked.Topics, kmsg.OffsetFetchRequestGroupTopic{Topic: topic.Name, Partitions: numbers})
	}
	resp, err := Call[*kmsg.OffsetFetchResponse](ctx, c, coordinator,
		&kmsg.OffsetFetchRequest{Version: 8, RequireStable: stable, Groups: []kmsg.OffsetFetchRequestGroup{asked}})
	if err != nil {
		return nil, err
	}
	if len(resp.Groups) != 1 {
		return nil, ErrIncomplete
	}
	if err := CodeError("offsets of group "+group, resp.Groups[0].ErrorCode, nil); err != nil {
		return nil, err
	}

	found, missing := slices.Clone(partitions), indexOf(partitions)
	for _, t := range resp.Groups[0].Topics {
		for _, got := range t.Partitions {
			if got.ErrorCode != 0 {
				return nil, CodeError("offsets of group "+group+" in topic "+t.Topic, got.ErrorCode, nil)
			}
			key := partitionKey{t.Topic, got.Partition}
			if i, asked := missing[key]; asked {
				found[i].Position, found[i].Metadata = Position{got.Offset, got.LeaderEpoch}, Text(got.Metadata)
				delete(missing, key)
			}
		}
	}
	// A partition without an answer must not look like one without an offset: its reader would
	// start again at an end of the log.
	if len(missing) > 0 {
		return nil, ErrIncomplete
	}
	return found, nil
}
