package kafka

import (
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator/group"
	"tidewater/internal/topicconfig"
)

// changesPolicy reports whether a request names a property of a topic's policy. The broker then
// compiles the topic's rules, for one topic at a time. That can take seconds, so each client has
// only one such request in the queue (limits.policies).
func changesPolicy(msg kmsg.Request) bool {
	switch m := msg.(type) {
	case *kmsg.CreateTopicsRequest:
		return slices.ContainsFunc(m.Topics, func(r kmsg.CreateTopicsRequestTopic) bool {
			return slices.ContainsFunc(r.Configs, func(c kmsg.CreateTopicsRequestTopicConfig) bool { return topicconfig.IsPolicy(c.Name) })
		})
	case *kmsg.AlterConfigsRequest:
		return slices.ContainsFunc(m.Resources, func(r kmsg.AlterConfigsRequestResource) bool {
			return slices.ContainsFunc(r.Configs, func(c kmsg.AlterConfigsRequestResourceConfig) bool { return topicconfig.IsPolicy(c.Name) })
		})
	case *kmsg.IncrementalAlterConfigsRequest:
		return slices.ContainsFunc(m.Resources, func(r kmsg.IncrementalAlterConfigsRequestResource) bool {
			return slices.ContainsFunc(r.Configs, func(c kmsg.IncrementalAlterConfigsRequestResourceConfig) bool { return topicconfig.IsPolicy(c.Name) })
		})
	}
	return false
}

func hasPolicy(t group.InternalTopic) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(t.Configs)), topicconfig.IsPolicy)
}
