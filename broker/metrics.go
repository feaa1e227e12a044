package broker

import (
	"context"

	"tidewater/internal/loop"
	"tidewater/internal/record"
	"tidewater/internal/traffic"
)

// topicNames returns the names of the cluster's topics, as labels of metrics.
func topicNames(b *Broker) traffic.Names {
	return func() func(record.TopicID) string {
		v := b.controller.View()
		return func(id record.TopicID) string {
			if t := v.Topic(id); t != nil {
				return t.Name
			}
			return ""
		}
	}
}

// rankTopics returns the loop that finds the busiest topics.
func rankTopics(b *Broker) func(context.Context) error {
	return func(ctx context.Context) error {
		return loop.Every(ctx, traffic.UpdateEvery, func() { b.traffic.Update(topicNames(b)) })
	}
}
