package kafka

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// changesPolicy reports whether a request names a property of a topic's policy. The broker then
// compiles the topic's rules, for one topic at a time. That can take seconds, so each client has
// only one such request in the queue (limits.policies).
func changesPolicy(msg kmsg.Request) bool {
	switch m := msg.(type) {
	case *kmsg.CreateTopicsRequest:
		return slices.ContainsFunc(m.Topics, func(r kmsg.CreateTopicsRequestTopic) bool {
			return slices.ContainsFunc(r.Configs, func(c kmsg.CreateTopicsRequestTopicConfig) bool { return isPolicyProperty(c.Name) })
		})
	case *kmsg.AlterConfigsRequest:
		return slices.ContainsFunc(m.Resources, func(r kmsg.AlterConfigsRequestResource) bool {
			return slices.ContainsFunc(r.Configs, func(c kmsg.AlterConfigsRequestResourceConfig) bool { return isPolicyProperty(c.Name) })
		})
	case *kmsg.IncrementalAlterConfigsRequest:
		return slices.ContainsFunc(m.Resources, func(r kmsg.IncrementalAlterConfigsRequestResource) bool {
			return slices.ContainsFunc(r.Configs, func(c kmsg.IncrementalAlterConfigsRequestResourceConfig) bool { return isPolicyProperty(c.Name) })
		})
	}
	return false
}

func isPolicyProperty(name string) bool {
	return strings.HasPrefix(name, "tidewater.policy.") || strings.HasPrefix(name, "confluent.")
}
