package server

import (
	"context"
	"time"

	"tidewater/broker/bucket/checker"
	"tidewater/internal/loop"
	"tidewater/internal/observe/metrics"
	"tidewater/tiering/check"
)

// checkBucket runs the background check of the bucket.
func checkBucket(b *Broker) {
	if b.cfg.BucketCheckRequestsPerHour == 0 {
		return
	}
	cfg := checker.Config{
		Audit:           check.Config{Store: b.bucket.Store(), ClusterID: b.identity.ClusterID, Topics: auditTopics},
		RequestsPerHour: b.cfg.BucketCheckRequestsPerHour, Sleep: loop.Sleep, Now: time.Now, Log: b.log,
		Leading: func() bool { return b.controller.Leadership().Leading && b.bucket.Connected() && !b.bucket.Fenced() },
	}
	if b.cfg.checkSleep != nil {
		cfg.Sleep = b.cfg.checkSleep
	}
	b.run("bucket check", func(ctx context.Context) error { return b.checker.Run(ctx, cfg) })
}

// deleteMetrics returns the metrics of deletes that the store refuses.
func deleteMetrics(b *Broker) metrics.Collector {
	return metrics.Collector{
		metrics.Counter("bucket_deletes_refused_total",
			"Deletes that the store refused, or that were not sent because it had refused one within the hour. One delete can name many objects.",
			func() float64 { return float64(b.deletes.Refused()) }),
	}
}
