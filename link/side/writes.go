package side

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator/group"
	"tidewater/internal/record"
	"tidewater/link/move"
)

// SetBlockProperties implements move.Source. It ignores topics that the source has deleted.
func (c *Client) SetBlockProperties(values map[string]map[string]string, validateOnly bool) error {
	req := &kmsg.IncrementalAlterConfigsRequest{ValidateOnly: validateOnly}
	for topic, own := range values {
		t := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic}
		for _, name := range blockNames {
			change := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Op: kmsg.IncrementalAlterConfigOpDelete}
			if value, ok := own[name]; ok {
				change.Op, change.Value = kmsg.IncrementalAlterConfigOpSet, &value
			}
			t.Configs = append(t.Configs, change)
		}
		req.Resources = append(req.Resources, t)
	}
	began := time.Now()
	_, running, err := c.metadata(slices.Collect(maps.Keys(values)), false) // also checks the cluster's id
	if len(running) == 0 {
		return cmp.Or(err, c.lacks("its brokers"))
	}
	broker := slices.Collect(maps.Keys(running))[0] // a random one
	resp, err := call[*kmsg.IncrementalAlterConfigsResponse](c, broker, move.WriteTimeout-time.Since(began), req)
	if err != nil {
		return err
	}
	if len(resp.Resources) != len(values) {
		return c.lacks("some topics")
	}
	var refused error
	for _, t := range resp.Resources {
		switch err := c.failure("change the properties of", t.ResourceName, t.ErrorCode); {
		case move.Refused(err):
			refused = err
		case err != nil && !c.deleted(t.ResourceName, err):
			return err // an unknown outcome matters more than a refusal
		}
	}
	return refused
}

// denies reports whether a broker has listed a client's rights, and this one is missing (KIP-430).
func denies(rights int32, op kmsg.ACLOperation) bool {
	return rights != math.MinInt32 && rights&(1<<op) == 0
}

// CheckWrites implements move.Source.
func (c *Client) CheckWrites(names []string) error {
	topics, _, err := c.metadata(names, true)
	if err != nil {
		return err
	}
	for _, name := range names {
		if t := topics[name]; t.ErrorCode != 0 {
			return c.failure("describe", name, t.ErrorCode)
		} else if denies(t.AuthorizedOperations, kmsg.ACLOperationWrite) {
			return move.Refuse("the link's user lacks Write on topic %s at the source: grant it", name)
		}
	}
	// Kafka checks the right before it finds that this partition does not exist.
	err = c.markers(c.route(move.Partition{Topic: names[0]}).leader, move.Partition{Topic: names[0], Index: math.MaxInt32}, 1, 0, 0)
	if err != nil && !kerr.IsRetriable(err) {
		return fmt.Errorf("%w: a rollback needs Alter on the source's cluster, or ClusterAction before Kafka 3.8", err)
	}
	return nil
}

// NewProducerID implements move.Source.
func (c *Client) NewProducerID() (int64, error) {
	resp, err := call[*kmsg.InitProducerIDResponse](c, anyBroker, readTimeout, kmsg.NewPtrInitProducerIDRequest())
	if err != nil {
		return 0, err
	}
	return resp.ProducerID, c.failure("assign", "a producer id", resp.ErrorCode)
}

// Produce implements move.Source.
func (c *Client) Produce(p move.Partition, b record.Batch) (int64, error) {
	req := &kmsg.ProduceRequest{Acks: -1, TimeoutMillis: int32(move.WriteTimeout.Milliseconds()),
		Topics: []kmsg.ProduceRequestTopic{{Topic: p.Topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: p.Index, Records: b}}}}}
	resp, err := call[*kmsg.ProduceResponse](c, c.route(p).leader, move.WriteTimeout, req)
	if err != nil {
		return 0, err
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return 0, c.lacks(p)
	}
	got := resp.Topics[0].Partitions[0]
	if got.ErrorCode == kerr.MessageTooLarge.Code {
		// The size was checked. A broker reports a property shortly before its logs use it.
		return 0, fmt.Errorf("the source still blocks %s: pause the tools that manage its topics", p)
	}
	return got.BaseOffset, c.failure("append to", p, got.ErrorCode)
}

// Fill implements move.Source.
func (c *Client) Fill(p move.Partition, n, producerID int64, coordinatorEpoch int32) (int64, error) {
	leader := c.route(p).leader
	if err := c.markers(leader, p, n, producerID, coordinatorEpoch); err != nil {
		return 0, err
	}
	end := c.offsets(leader, []move.Partition{p}, debuggerID, latest)[p]
	return end.offset, end.err
}

func (c *Client) markers(leader int32, p move.Partition, n, producerID int64, coordinatorEpoch int32) error {
	one := []kmsg.WriteTxnMarkersRequestMarker{{ProducerID: producerID, CoordinatorEpoch: coordinatorEpoch,
		Topics: []kmsg.WriteTxnMarkersRequestMarkerTopic{{Topic: p.Topic, Partitions: []int32{p.Index}}}}}
	resp, err := call[*kmsg.WriteTxnMarkersResponse](c, leader, move.WriteTimeout, &kmsg.WriteTxnMarkersRequest{Markers: slices.Repeat(one, int(n))})
	if err != nil {
		return err
	}
	// Kafka merges the answers for one producer, so only the log's end proves the number.
	for _, marker := range resp.Markers {
		for _, t := range marker.Topics {
			for _, answer := range t.Partitions {
				err = cmp.Or(err, c.failure("write markers to", p.Topic, answer.ErrorCode))
			}
		}
	}
	return err
}

// GroupsWithMembers returns those of some groups that have members of the classic protocol. It
// fails if the client may not commit for one of the groups.
func (c *Client) GroupsWithMembers(ids []string) (active []string, _ error) {
	resp, err := call[*kmsg.DescribeGroupsResponse](c, anyBroker, readTimeout, &kmsg.DescribeGroupsRequest{Groups: ids, IncludeAuthorizedOperations: true})
	if err != nil {
		return nil, err
	}
	for _, g := range resp.Groups {
		switch {
		case g.ErrorCode != 0 && g.ErrorCode != kerr.GroupIDNotFound.Code:
			return nil, c.failure("describe group", g.Group, g.ErrorCode)
		case denies(g.AuthorizedOperations, kmsg.ACLOperationRead):
			return nil, move.Refuse("the link's user lacks Read on group %s at the source: grant it, or delete the group here", g.Group)
		case len(g.Members) > 0:
			active = append(active, g.Group)
		}
	}
	return active, nil
}

// Commit stores offsets, which are sorted by topic, for a group without members. It is the only
// write that the client may repeat, within move.WriteTimeout: a repetition changes nothing.
func (c *Client) Commit(id string, offsets []group.Commit) error {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group = id
	for i, o := range offsets {
		if i == 0 || offsets[i-1].Topic != o.Topic {
			req.Topics = append(req.Topics, kmsg.OffsetCommitRequestTopic{Topic: o.Topic})
		}
		// The leader epochs of this cluster mean nothing there.
		t := &req.Topics[len(req.Topics)-1]
		t.Partitions = append(t.Partitions,
			kmsg.OffsetCommitRequestTopicPartition{Partition: o.Partition, Offset: o.Offset, LeaderEpoch: -1, Metadata: &o.Metadata})
	}
	resp, err := call[*kmsg.OffsetCommitResponse](c, anyBroker, move.WriteTimeout, req)
	if err != nil {
		return err
	}
	answers := 0
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			answers, err = answers+1, cmp.Or(err, c.failure("commit the offsets of group", id, p.ErrorCode))
		}
	}
	if answers != len(offsets) {
		return c.lacks("group " + id)
	}
	return err
}
