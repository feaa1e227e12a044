package bucket

import (
	"fmt"

	"tidewater/broker/cluster"
	"tidewater/internal/kafkaconfig"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/observe/problem"
	"tidewater/tiering/archive"
)

// limits returns the limits of this broker's uploads. As in Kafka, a dynamic property of the broker
// overrides the default of all brokers, which overrides what the broker started with.
func (b *Bucket) limits() archive.Limits {
	v := b.cfg.Controller().View()
	paused, rate := kafkaconfig.UploadLimits(b.cfg.Properties, v.BrokerConfigs(cluster.ClusterDefault), v.BrokerConfigs(b.cfg.Node))
	return archive.Limits{Paused: paused, BytesPerSecond: rate}
}

// archiveWorkers returns how many partitions upload at a time. Each segment needs ten
// requests in a row. A low rate limit allows fewer workers, because objects that begin
// together pass the limit together.
func archiveWorkers(l archive.Limits) int {
	const workersMin, workersMax, bytesPerSecondEach = 4, 16, 16 << 20
	return int(min(max(l.BytesPerSecond/bytesPerSecondEach, workersMin), workersMax))
}

// pausedProblems reports that uploads are paused. The remedy names the place where that was set.
func (b *Bucket) pausedProblems() []problem.Problem {
	if !b.limits().Paused {
		return nil
	}
	const name = kafkaconfig.UploadPaused
	v := b.cfg.Controller().View()
	remedy := "remove " + name + " from kafka-properties, and restart the broker"
	const command = "run: kafka-configs.sh --bootstrap-server HOST:PORT --alter --entity-type brokers %s --delete-config " + name
	if _, set := v.BrokerConfigs(b.cfg.Node)[name]; set {
		remedy = fmt.Sprintf(command, fmt.Sprint("--entity-name ", b.cfg.Node))
	} else if _, set := v.BrokerConfigs(cluster.ClusterDefault)[name]; set {
		remedy = fmt.Sprintf(command, "--entity-default")
	}
	return []problem.Problem{{
		Cause:  "uploads to the bucket are paused (" + name + "): restores, read replicas and tables lack new records, and local disks fill up",
		Remedy: "to resume, " + remedy,
	}}
}

func (b *Bucket) limitMetrics() metrics.Collector {
	return metrics.Collector{
		metrics.Gauge("bucket_upload_paused", "1 while this broker's uploads are paused by tidewater.upload.paused.",
			func() float64 { return metrics.Flag(b.limits().Paused) }),
	}
}
