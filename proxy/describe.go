package proxy

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/loopback"
	"tidewater/proxy/internal/client"
)

func (x *exchange) listBrokers() (any, error) {
	resp, err := x.kafka.Metadata(x.ctx)
	if err != nil {
		return nil, err
	}
	ids := []int32{}
	for _, b := range resp.Brokers {
		ids = append(ids, b.NodeID)
	}
	slices.Sort(ids)
	return map[string]any{"brokers": ids}, nil
}

// userTopics returns the topics that are not internal, sorted.
func (x *exchange) userTopics() ([]*client.Topic, error) {
	all, err := x.kafka.Topics(x.ctx)
	slices.SortFunc(all, func(a, b *client.Topic) int { return strings.Compare(a.Name, b.Name) })
	return slices.DeleteFunc(all, func(t *client.Topic) bool { return t.Internal }), err
}

func (x *exchange) listTopics() (any, error) {
	all, err := x.userTopics()
	names := []string{}
	for _, t := range all {
		names = append(names, t.Name)
	}
	return names, err
}

// configs returns the properties of a topic.
func (x *exchange) configs(topic string) ([]kmsg.DescribeConfigsResponseResourceConfig, error) {
	resp, err := client.Call[*kmsg.DescribeConfigsResponse](x.ctx, x.kafka, &kmsg.DescribeConfigsRequest{Version: 4, IncludeSynonyms: true,
		Resources: []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic}}})
	if err != nil {
		return nil, err
	}
	r := resp.Resources[0] // a response has each resource of its request
	return r.Configs, loopback.CodeError("topic "+topic, r.ErrorCode, r.ErrorMessage)
}

func (x *exchange) getTopic() (any, error) {
	t, err := x.topic(false)
	if err != nil {
		return nil, err
	}
	all, err := x.configs(t.Name)
	values := map[string]*string{}
	for _, c := range all {
		values[c.Name] = c.Value
	}
	return map[string]any{"name": t.Name, "configs": values, "partitions": partitionsOf(t.Partitions)}, err
}

type partitionInfo struct {
	Partition int32         `json:"partition"`
	Leader    int32         `json:"leader"`
	Replicas  []replicaInfo `json:"replicas"`
}

type replicaInfo struct {
	Broker int32 `json:"broker"`
	Leader bool  `json:"leader"`
	InSync bool  `json:"in_sync"`
}

func partitionsOf(partitions []kmsg.MetadataResponseTopicPartition) []partitionInfo {
	all := make([]partitionInfo, len(partitions))
	for i, p := range partitions {
		all[i] = partitionInfo{p.Partition, p.Leader, []replicaInfo{}}
		for _, node := range p.Replicas {
			all[i].Replicas = append(all[i].Replicas, replicaInfo{node, node == p.Leader, slices.Contains(p.ISR, node)})
		}
	}
	return all
}

func (x *exchange) listPartitions() (any, error) {
	t, err := x.topic(false)
	if err != nil {
		return nil, err
	}
	return partitionsOf(t.Partitions), nil
}

func (x *exchange) getPartition() (any, error) {
	at, err := x.pathPartition()
	if err != nil {
		return nil, err
	}
	return partitionsOf(at.Topic.Partitions[at.Partition:][:1])[0], nil
}

func (x *exchange) getOffsets() (any, error) {
	at, err := x.pathPartition()
	if err != nil {
		return nil, err
	}
	if err := x.kafka.Seek(x.ctx, []*client.PartitionPosition{at}, client.Beginning, false); err != nil {
		return nil, err
	}
	beginning := at.Offset
	err = x.kafka.Seek(x.ctx, []*client.PartitionPosition{at}, client.End, false)
	return map[string]int64{"beginning_offset": beginning, "end_offset": at.Offset}, err
}
