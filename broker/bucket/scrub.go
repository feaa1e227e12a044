package bucket

import (
	"context"
	"hash/crc32"
	"slices"
	"sync"
	"time"

	"tidewater/internal/limit/scheduler"
	"tidewater/internal/loop"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
)

const (
	// scrubEvery is how often each partition's objects are compared with its manifest. It does not
	// divide a day, so a broker that runs at the same hours of each day gets to all partitions.
	scrubEvery = 349 * time.Minute
	// scrubStep is the pause between two looks for due partitions. The sum of both is below 6 hours.
	scrubStep = 10 * time.Minute
)

// scrubsAtOnce is how many partitions one job scrubs. The list of each takes up to 20 MB.
const scrubsAtOnce = 4

// scrubber compares the objects in the bucket with the manifests.
type scrubber struct {
	cfg      *Config
	archives *archive.Set
}

// scrubPeriod numbers the periods of a partition, each of which begins with a scrub. They depend
// only on the wall clock and the id, so they continue across restarts and changes of the leader.
func scrubPeriod(id record.PartitionID, at time.Time) int64 {
	return (at.Unix() + int64(crc32.ChecksumIEEE([]byte(id.String())))) / int64(scrubEvery/time.Second)
}

// run scrubs the partitions whose next period has begun, a few in each job.
func (s scrubber) run(ctx context.Context) error {
	looked := time.Now()
	return loop.Every(ctx, scrubStep, func() {
		now := time.Now()
		var due []archive.HostedPartition
		for _, h := range s.archives.List() {
			if id := h.Archive.Dir().ID; scrubPeriod(id, now) > scrubPeriod(id, looked) {
				due = append(due, h)
			}
		}
		looked = now
		for some := range slices.Chunk(due, scrubsAtOnce) {
			job := func() {
				var all sync.WaitGroup
				for _, led := range some {
					all.Go(func() { s.scrub(ctx, led) })
				}
				all.Wait()
			}
			if s.cfg.Scheduler.Do(ctx, scheduler.Scrub, "", job) != nil {
				return
			}
		}
	})
}

// scrub deletes the orphans of a partition that this broker leads, and reports the objects
// that are missing.
func (s scrubber) scrub(ctx context.Context, led archive.HostedPartition) {
	// Marks may be those of a leader that was replaced, and only the leader deletes orphans.
	if !led.Source.Marks().Leading || !led.Archive.Settled() || confirmWithin(ctx, led.Source) != nil {
		return
	}
	dir := led.Archive.Dir()
	report, err := archive.Scrub(ctx, s.cfg.Store, dir, archive.OrphanGrace, true)
	if err != nil {
		s.cfg.Log.Warn("failed to check a partition's objects in the bucket", "topic", dir.Topic, "partition", dir.ID.Partition, "error", err)
		return
	}
	for _, key := range report.Missing {
		s.cfg.Log.Error("object is missing from the bucket; uploading it again if the log still has its records",
			"topic", dir.Topic, "partition", dir.ID.Partition, "object", key)
	}
	if len(report.Missing) > 0 {
		led.Archive.RepairObjects()
	}
}

// confirmWithin asks whether this broker leads a partition, for a bounded time.
func confirmWithin(ctx context.Context, s archive.Source) error {
	ctx, stop := context.WithTimeout(ctx, askTimeout)
	defer stop()
	return s.Confirm(ctx)
}
