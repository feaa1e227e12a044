package kafka

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
)

// An answer can be a million times as long as the names in its request, and a request can repeat a
// name a million times. So each name is answered once.

// once removes repeated names from a list. Elements without a name stay.
func once[T any](list *[]T, name func(T) string) {
	seen := map[string]bool{}
	*list = slices.DeleteFunc(*list, func(one T) bool {
		id := name(one)
		again := seen[id]
		seen[id] = id != ""
		return again
	})
}

// namedTopic is a topic in a request, together with the group if the request has several.
type namedTopic struct {
	group, topic string
	id           record.TopicID
}

// namedPartitions does the same for partitions: the metadata of an offset can be a thousand times
// as long as the partition's number.
type namedPartitions map[namedTopic]map[int32]bool

func (n namedPartitions) once(t namedTopic, partitions *[]int32) {
	seen := n[t]
	if seen == nil {
		seen = map[int32]bool{}
		n[t] = seen
	}
	*partitions = slices.DeleteFunc(*partitions, func(p int32) bool {
		again := seen[p]
		seen[p] = true
		return again
	})
}

// onceInGroups removes repeated groups and partitions from requests with long answers.
func onceInGroups(req kmsg.Request) {
	same := func(id string) string { return id }
	switch m := req.(type) {
	case *kmsg.OffsetFetchRequest:
		onceOffsets(m)
	case *kmsg.DescribeGroupsRequest:
		once(&m.Groups, same)
	case *kmsg.ConsumerGroupDescribeRequest:
		once(&m.Groups, same)
	case *kmsg.StreamsGroupDescribeRequest:
		once(&m.Groups, same)
	case *kmsg.ShareGroupDescribeRequest:
		once(&m.GroupIDs, same)
	case *kmsg.DescribeShareGroupOffsetsRequest:
		once(&m.Groups, func(g kmsg.DescribeShareGroupOffsetsRequestGroup) string {
			if g.Topics != nil {
				return "" // checked by partition
			}
			return g.GroupID
		})
		named := namedPartitions{} // the lag of each takes a pass over its state
		for _, g := range m.Groups {
			for i := range g.Topics {
				named.once(namedTopic{group: g.GroupID, topic: g.Topics[i].Topic}, &g.Topics[i].Partitions)
			}
		}
	}
}

// onceOffsets does this for both forms of OffsetFetch.
func onceOffsets(m *kmsg.OffsetFetchRequest) {
	once(&m.Groups, func(g kmsg.OffsetFetchRequestGroup) string {
		if g.Topics != nil {
			return "" // checked by partition
		}
		return g.Group
	})
	named := namedPartitions{}
	for i := range m.Topics {
		t := &m.Topics[i]
		named.once(namedTopic{topic: t.Topic}, &t.Partitions)
	}
	for _, g := range m.Groups {
		for i := range g.Topics {
			t := &g.Topics[i]
			named.once(namedTopic{g.Group, t.Topic, t.TopicID}, &t.Partitions)
		}
	}
}
