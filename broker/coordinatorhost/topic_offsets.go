package coordinatorhost

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/record"
)

const (
	// topicOffsetsTimeout bounds the wait for one coordinator.
	topicOffsetsTimeout = 30 * time.Second
	// addAtOnce is how many offsets go into one batch. With the largest metadata that is 400 KiB.
	addAtOnce = 100
)

// offsetsRequest and offsetsAnswer are the messages of rpc.TopicOffsets.
type offsetsRequest struct {
	Partition int32              `json:"partition"`
	Topic     string             `json:"topic"`
	Add       group.TopicOffsets `json:"add,omitempty"`
	From      *group.Cursor      `json:"from,omitempty"`
}

type offsetsAnswer struct {
	Offsets group.TopicOffsets `json:"offsets,omitempty"`
	Kept    []string           `json:"kept,omitempty"`
	Next    *group.Cursor      `json:"next,omitempty"`
}

// ReadTopicOffsets returns the offsets of all groups in a topic, without those of share groups. It
// fails with group.ErrTooManyOffsets if they may take more than bytesMax as JSON.
func (c *Coordinators) ReadTopicOffsets(ctx context.Context, topic string, bytesMax int) (group.TopicOffsets, error) {
	found, size := group.TopicOffsets{}, 0
	for n := range c.partitionsOf(cluster.ConsumerOffsetsTopic) {
		err := group.JoinPages(found, func(from *group.Cursor) (map[string][]group.PartitionOffset, *group.Cursor, error) {
			a, err := c.askTopicOffsets(ctx, offsetsRequest{Partition: n, Topic: topic, From: from})
			for id, offsets := range a.Offsets { // a sum, so the order does not matter
				size += group.JSONBytes(id, offsets)
			}
			if size > bytesMax {
				return nil, nil, fmt.Errorf("%w: they may take more than %d MiB", group.ErrTooManyOffsets, bytesMax>>20)
			}
			return a.Offsets, a.Next, err
		})
		if err != nil {
			return nil, err
		}
	}
	return found, nil
}

// AddTopicOffsets commits offsets in a topic where their groups have none. It returns the groups
// that have kept other offsets, sorted. __consumer_offsets must exist.
func (c *Coordinators) AddTopicOffsets(ctx context.Context, topic string, offsets group.TopicOffsets) (kept []string, err error) {
	partitions := c.partitionsOf(cluster.ConsumerOffsetsTopic)
	if partitions == 0 {
		return nil, fmt.Errorf("%s does not exist yet", cluster.ConsumerOffsetsTopic)
	}
	byPartition := map[int32]group.TopicOffsets{}
	for id, list := range offsets {
		n := record.KeyedPartition(id, partitions)
		if byPartition[n] == nil {
			byPartition[n] = group.TopicOffsets{}
		}
		// Pages need distinct partitions, in order.
		list = slices.SortedStableFunc(slices.Values(list), func(a, b group.PartitionOffset) int { return cmp.Compare(a.Partition, b.Partition) })
		byPartition[n][id] = slices.CompactFunc(list, func(a, b group.PartitionOffset) bool { return a.Partition == b.Partition })
	}
	for n, add := range byPartition {
		r := offsetsRequest{Partition: n, Topic: topic}
		for from := new(group.Cursor); from != nil; {
			if r.Add, from = group.Page(add, from); len(r.Add) == 0 {
				break
			}
			a, err := c.askTopicOffsets(ctx, r)
			if err != nil {
				return nil, err
			}
			kept = append(kept, a.Kept...)
		}
	}
	slices.Sort(kept)
	return slices.Compact(kept), nil
}

// askTopicOffsets sends a request to the leader of its partition.
func (c *Coordinators) askTopicOffsets(ctx context.Context, r offsetsRequest) (a offsetsAnswer, err error) {
	ctx, stop := context.WithTimeout(ctx, topicOffsetsTimeout)
	defer stop()
	switch leader := c.LeaderOf(c.cfg.View().TopicByName(cluster.ConsumerOffsetsTopic), r.Partition); {
	case leader == c.cfg.Node:
		a, err = c.localTopicOffsets(ctx, r)
	case leader == cluster.NoLeader || c.cfg.Network == nil:
		err = errors.New("it has no leader")
	default:
		a, err = rpc.AskJSON[offsetsAnswer](ctx, &rpc.TopicOffsets, c.cfg.Network, leader, r)
	}
	if err != nil {
		return a, fmt.Errorf("ask the coordinator of %s-%d: %w", cluster.ConsumerOffsetsTopic, r.Partition, err)
	}
	return a, nil
}

// AnswerTopicOffsets answers rpc.TopicOffsets.
func (c *Coordinators) AnswerTopicOffsets(ctx context.Context, from int32, request []byte) ([]byte, error) {
	return rpc.JSON(c.localTopicOffsets)(ctx, from, request)
}

func (c *Coordinators) localTopicOffsets(ctx context.Context, r offsetsRequest) (a offsetsAnswer, err error) {
	if r.Add == nil {
		a.Offsets, err = c.Groups.OffsetsIn(r.Partition, r.Topic)
		a.Offsets, a.Next = group.Page(a.Offsets, r.From)
		return a, err
	}
	// The topic is new. Adopt skips a topic that this broker's view lacks.
	if _, err := c.cfg.Fresh(ctx); err != nil {
		return a, err
	}
	for id, offsets := range r.Add {
		for some := range slices.Chunk(offsets, addAtOnce) {
			commits := make([]group.Commit, len(some))
			for i, o := range some {
				commits[i] = group.Commit{Topic: r.Topic, Partition: o.Partition, Offset: o.Offset, Metadata: o.Metadata}
			}
			all, err := c.Groups.Adopt(ctx, id, commits)
			if err != nil && !errors.Is(err, kerr.GroupIDNotFound) { // that is a share group of the same name
				return a, fmt.Errorf("commit for group %s: %w", id, err)
			}
			if !all {
				a.Kept = append(a.Kept, id)
			}
		}
	}
	return a, nil
}
