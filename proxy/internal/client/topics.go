package client

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/broker/loopback"
	"tidewater/internal/record"
	"tidewater/proxy/internal/fault"
)

// Topic is the metadata of a topic. It has one user at a time.
type Topic struct {
	cluster.TopicRef
	Internal bool
	// Partitions are by number, as of the first lookup. They are nil after KeepOnlyLeaders.
	Partitions []kmsg.MetadataResponseTopicPartition
	Leaders    []int32 // by partition; -1 for none
}

// KeepOnlyLeaders frees what only a description of the topic needs. A request calls it before it
// waits, because thousands of partitions take far more than limits.FreeBytes.
func (t *Topic) KeepOnlyLeaders() { t.Partitions = nil }

// Check returns an error unless the topic has a partition.
func (t *Topic) Check(partition int32) error {
	if partition < 0 || int(partition) >= len(t.Leaders) {
		return fault.New(fault.NoPartition, "topic %s has no partition %d; it has %d partitions", t.Name, partition, len(t.Leaders))
	}
	return nil
}

// leader returns -1 if a partition has none.
func (t *Topic) leader(partition int32) int32 {
	if t.Check(partition) != nil {
		return -1
	}
	return t.Leaders[partition]
}

// Metadata returns the cluster's id and its brokers.
func (c *Client) Metadata(ctx context.Context) (*kmsg.MetadataResponse, error) {
	return c.metadata(ctx, []kmsg.MetadataRequestTopic{}, false)
}

func (c *Client) metadata(ctx context.Context, topics []kmsg.MetadataRequestTopic, create bool) (*kmsg.MetadataResponse, error) {
	return Call[*kmsg.MetadataResponse](ctx, c, &kmsg.MetadataRequest{Version: 12, Topics: topics, AllowAutoTopicCreation: create})
}

func topicOf(t *kmsg.MetadataResponseTopic) *Topic {
	leaders := make([]int32, len(t.Partitions))
	for i := range leaders {
		leaders[i] = t.Partitions[i].Leader
	}
	return &Topic{TopicRef: cluster.TopicRef{ID: t.TopicID, Name: *t.Topic}, Internal: t.IsInternal, Partitions: t.Partitions, Leaders: leaders}
}

// Topics returns all topics that the user may describe.
func (c *Client) Topics(ctx context.Context) (all []*Topic, _ error) {
	resp, err := c.metadata(ctx, nil, false)
	if err != nil {
		return nil, err
	}
	for i := range resp.Topics {
		if resp.Topics[i].ErrorCode == 0 {
			all = append(all, topicOf(&resp.Topics[i]))
		}
	}
	return all, nil
}

// Topic looks up a topic by its name. With create, a broker with auto-create-topics creates it.
func (c *Client) Topic(ctx context.Context, name string, create bool) (*Topic, error) {
	const nameBytesMax = 249
	if len(name) > nameBytesMax {
		return nil, fault.New(fault.NoTopic, "the name of a topic has at most %d characters", nameBytesMax)
	}
	return c.lookUp(ctx, name, kmsg.MetadataRequestTopic{Topic: &name}, create)
}

// TopicByID looks up a topic by its id.
func (c *Client) TopicByID(ctx context.Context, id record.TopicID) (*Topic, error) {
	return c.lookUp(ctx, id.String(), kmsg.MetadataRequestTopic{TopicID: id}, false)
}

// Refresh updates the leaders of a topic. A new topic of the same name does not count.
func (c *Client) Refresh(ctx context.Context, t *Topic) error {
	fresh, err := c.lookUp(ctx, t.Name, kmsg.MetadataRequestTopic{TopicID: t.ID}, false)
	if err == nil {
		t.Leaders = fresh.Leaders
	}
	return err
}

func (c *Client) lookUp(ctx context.Context, about string, asked kmsg.MetadataRequestTopic, create bool) (t *Topic, _ error) {
	err := retry.Do(ctx, func() error {
		resp, err := c.metadata(ctx, []kmsg.MetadataRequestTopic{asked}, create)
		if err != nil {
			return err
		}
		if len(resp.Topics) != 1 {
			return loopback.ErrIncomplete
		}
		if err = loopback.CodeError("topic "+about, resp.Topics[0].ErrorCode, nil); err == nil {
			t = topicOf(&resp.Topics[0])
		}
		return err
	})
	return t, err
}

// PartitionPosition is a position in a partition.
type PartitionPosition struct {
	Topic     *Topic
	Partition int32
	loopback.Position
}

// ID names the partition.
func (p *PartitionPosition) ID() record.PartitionID {
	return record.PartitionID{Topic: p.Topic.ID, Partition: p.Partition}
}

func (p *PartitionPosition) String() string {
	return fmt.Sprintf("topic %s, partition %d", p.Topic.Name, p.Partition)
}

func (p *PartitionPosition) leader() int32 { return p.Topic.leader(p.Partition) }

func (p *PartitionPosition) partitionOffset() loopback.PartitionOffset {
	return loopback.PartitionOffset{Topic: p.Topic.TopicRef, Partition: p.Partition, Position: p.Position}
}

func offsetsOf(positions []*PartitionPosition) []loopback.PartitionOffset {
	offsets := make([]loopback.PartitionOffset, len(positions))
	for i, p := range positions {
		offsets[i] = p.partitionOffset()
	}
	return offsets
}

// RefreshAll is Refresh for the topics of positions. It returns the first error.
func (c *Client) RefreshAll(ctx context.Context, positions []*PartitionPosition) (first error) {
	done := map[*Topic]bool{}
	for _, p := range positions {
		if !done[p.Topic] {
			done[p.Topic] = true
			if err := c.Refresh(ctx, p.Topic); first == nil {
				first = err
			}
		}
	}
	return first
}

// OffsetSpec is one end of a log, as the timestamp of ListOffsets.
type OffsetSpec int64

// The edges.
const (
	End       OffsetSpec = -1
	Beginning OffsetSpec = -2
)

// Seek moves positions to an edge of their logs. With committed, the end is the last stable offset.
// After an error, some positions may have moved. No partition may be there twice.
func (c *Client) Seek(ctx context.Context, positions []*PartitionPosition, edge OffsetSpec, committed bool) error {
	return retry.Do(ctx, func() error {
		failures := make(chan error, len(positions))
		eachLeader(positions, (*PartitionPosition).leader, func(node int32, own []*PartitionPosition, _ int) {
			for i, found := range c.Loopback.ListOffsets(ctx, node, int64(edge), committed, offsetsOf(own)) {
				if found.Err != nil {
					failures <- leaderError(found.Err)
				} else {
					own[i].Position = loopback.Position{Offset: found.Offset, Epoch: -1}
				}
			}
		})
		close(failures)
		err := <-failures
		if transient(err) {
			if stale := c.RefreshAll(ctx, positions); stale != nil {
				return stale
			}
		}
		return err
	})
}
