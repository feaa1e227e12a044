package server

import (
	"context"

	"tidewater/internal/loop"
	"tidewater/internal/objstore"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/observe/traffic"
	"tidewater/internal/record"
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

// metered returns the broker's settings with a meter around each client of a bucket.
func metered(b *Broker) Config {
	cfg := b.cfg
	cfg.store = func(s objstore.Store) objstore.Store {
		if b.cfg.store != nil {
			s = b.cfg.store(s)
		}
		return b.meter.Around(s)
	}
	return cfg
}

// storeMetrics returns the metrics of the calls to the store.
func storeMetrics(b *Broker) metrics.Collector {
	return b.meter.Metrics(b.prices, func() (bytes int64) {
		for _, size := range b.bucket.TieredSizes() {
			bytes += max(size.BucketBytes, 0)
		}
		return bytes
	})
}
