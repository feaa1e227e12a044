package bucket

import (
	"maps"
	"slices"

	"tidewater/internal/logio"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/record"
)

// TieredSizes returns where the bytes are of each tiered partition that this broker leads. It asks
// the bucket nothing.
func (b *Bucket) TieredSizes() map[record.PartitionID]logio.TieredSize {
	sizes := map[record.PartitionID]logio.TieredSize{}
	for _, a := range b.hosted() {
		if _, leading := a.p.Marks(); leading {
			u := a.p.Usage()
			size := logio.TieredSize{BucketBytes: -1, WaitingBytes: u.WaitingBytes}
			if end := b.End(a.p.ID()); end > u.Archived {
				size.TailBytes = max(u.WaitingBytes-a.p.BytesFrom(end), 0)
			}
			sizes[a.p.ID()] = size
		}
	}
	for _, led := range b.archives.List() {
		id := led.Archive.Dir().ID
		if size, ok := sizes[id]; ok {
			size.BucketBytes = led.Archive.Bytes()
			sizes[id] = size
		}
	}
	return sizes
}

// hosted returns the partitions that belong in the bucket, in no order.
func (b *Bucket) hosted() []tieredPartition {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Collect(maps.Values(b.parts))
}

// sizeMetrics returns the sizes of tiered topics.
func (b *Bucket) sizeMetrics() metrics.Collector {
	byTopic := func(size func(tieredPartition) int64) []metrics.Sample {
		sums := map[string]int64{}
		for _, a := range b.hosted() {
			sums[a.topic] += size(a)
		}
		var out []metrics.Sample
		for topic, sum := range sums { // a scrape sorts them
			out = append(out, metrics.Of(float64(sum), topic))
		}
		return out
	}
	ofLed := func(size func(logio.TieredSize) int64) func() []metrics.Sample {
		return func() []metrics.Sample {
			sizes := b.TieredSizes()
			return byTopic(func(a tieredPartition) int64 { return size(sizes[a.p.ID()]) })
		}
	}
	topic := []string{"topic"}
	return metrics.Collector{
		metrics.Gauges("topic_local_bytes", "Bytes of a tiered topic on this broker's disks, those of followers included.", topic,
			func() []metrics.Sample { return byTopic(func(a tieredPartition) int64 { return a.p.LocalBytes() }) }),
		metrics.Gauges("topic_bucket_bytes",
			"Bytes of a tiered topic in the bucket, in segments or tail objects, in the partitions that this broker leads.", topic,
			ofLed(logio.TieredSize.StoredBytes)),
		metrics.Gauges("topic_upload_waiting_bytes",
			"Bytes of a tiered topic that are in no segment of the bucket yet and so cannot leave the disk, in the partitions that this broker leads.", topic,
			ofLed(func(s logio.TieredSize) int64 { return s.WaitingBytes })),
	}
}
