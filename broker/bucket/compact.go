package bucket

import (
	"context"
	"errors"
	"slices"
	"time"

	"tidewater/broker/log/partition"
	"tidewater/internal/limit/pace"
	"tidewater/internal/loop"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/compact"
	"tidewater/tiering/remote"
)

const (
	// compactWaitMax is how long a pass of compaction waits for the archive or for the upload
	// limit. Then it gives its memory to the next partition.
	compactWaitMax = time.Minute
	// compactTurn is the time after which a partition begins no further pass until the others had their
	// turn. While a long pass runs, new records can always make the next one due.
	compactTurn = time.Minute
	// After a failure, a partition pauses for compactRetryMin, and twice as long after each further
	// one. A pass may read the whole log before it fails.
	compactRetryMin, compactRetryMax = 5 * time.Second, time.Hour
)

// compactPacing lets compaction yield for longer than uploads, since nothing waits for it.
var compactPacing = pace.LaneConfig{Speedup: 2, Budget: 2 * time.Second}

// compaction is the state of compaction in the bucket. Its partitions belong to the caller of
// Compact.
type compaction struct {
	counters compact.Counters
	lane     *pace.Lane
	parts    map[*archive.Partition]*compactedPartition
}

// compactedPartition is a partition of a compacted topic.
type compactedPartition struct {
	*compact.Compactor
	failure error // of the last try
	pause   time.Duration
	retryAt time.Time
}

// CompactorConfig returns the part of a compactor's configuration that comes from its partition and
// from the limits of compaction. limits.Settled must return where all replicas are Trimmed.
func CompactorConfig(p *partition.Partition, a *archive.Partition, limits *partition.Compaction) compact.Config {
	return compact.Config{
		Archive: a, DecidedBefore: partition.DecidedBefore, ReadersLag: remote.ManifestAgeMax,
		Log:          p.ForTieredCompaction,
		Trimmed:      func(ctx context.Context) record.Offset { return limits.Settled(ctx, p) },
		KeysBytesMax: limits.KeysBytesMax, Salt: limits.Salt, Pace: limits.Pace,
	}
}

// Compact compacts a partition in the bucket for one turn, if this broker leads it. It has one
// caller. See CompactorConfig for limits.
func (b *Bucket) Compact(ctx context.Context, p *partition.Partition, limits *partition.Compaction) error {
	c := b.compactorOf(p, limits)
	if c == nil {
		return nil
	}
	defer c.Abandon() // the next partition needs the memory of the keys
	return c.withBackoff(b.cfg.Now, func() error { return runTurn(ctx, c.Step, c.InPass) })
}

// withBackoff calls run. During the pause after a failure, it returns that failure instead.
func (c *compactedPartition) withBackoff(now func() time.Time, run func() error) error {
	if now().Before(c.retryAt) {
		return c.failure
	}
	if c.failure = run(); c.failure == nil {
		c.pause = 0
		return nil
	}
	c.pause = min(max(2*c.pause, compactRetryMin), compactRetryMax)
	c.retryAt = now().Add(c.pause)
	return c.failure
}

// compactorOf returns the compactor of a partition, or nil if this broker does not compact it.
func (b *Bucket) compactorOf(p *partition.Partition, limits *partition.Compaction) *compactedPartition {
	if _, leading := p.Marks(); !leading || !p.Compacted() {
		return nil
	}
	list, parts := b.archives.List(), b.compaction.parts
	i, found := slices.BinarySearchFunc(list, p.ID(), func(h archive.HostedPartition, id record.PartitionID) int { return h.Archive.Dir().ID.Compare(id) })
	if !found || list[i].Source != (Source{p}) {
		return nil
	}
	a := list[i].Archive
	if c := parts[a]; c != nil {
		return c
	}
	// Forget the partitions that were dropped, so that the map is no larger than the broker needs.
	b.compaction.parts = map[*archive.Partition]*compactedPartition{}
	for _, h := range list {
		if c := parts[h.Archive]; c != nil {
			b.compaction.parts[h.Archive] = c
		}
	}
	cfg := CompactorConfig(p, a, limits)
	cfg.Store, cfg.Now, cfg.Counters = b.cfg.Store, b.cfg.Now, &b.compaction.counters
	cfg.Pace = func(ctx context.Context, bytes int64) error {
		return errors.Join(limits.Pace(ctx, bytes), b.compaction.lane.Step(ctx, int(bytes)))
	}
	b.compaction.parts[a] = &compactedPartition{Compactor: compact.New(cfg)}
	return b.compaction.parts[a]
}

// runTurn steps a compactor until it is idle, or until a pass ends after compactTurn.
func runTurn(ctx context.Context, step func(context.Context) (compact.Status, error), inPass func() bool) error {
	began := time.Now()
	for waited := time.Duration(0); waited < compactWaitMax; {
		status, err := step(ctx)
		if err != nil || status == compact.Idle || !inPass() && time.Since(began) > compactTurn {
			return err
		}
		if status == compact.Working {
			waited = 0
			continue
		}
		const pause = archiveEvery / 4
		if err := loop.Sleep(ctx, pause); err != nil {
			return err
		}
		waited += pause
	}
	return nil
}

func (c *compaction) metrics() metrics.Collector {
	counter := func(name, help string, n interface{ Load() int64 }) metrics.Collector {
		return metrics.Collector{metrics.Counter("bucket_compaction_"+name+"_total", help, func() float64 { return float64(n.Load()) })}
	}
	return slices.Concat(
		counter("passes", "Complete passes of log compaction over partitions in the bucket.", &c.counters.Passes),
		counter("segments", "Segments in the bucket that log compaction has replaced.", &c.counters.Segments),
		counter("read_bytes", "Bytes of batches that log compaction has read from the bucket.", &c.counters.Read),
		counter("written_bytes", "Bytes of batches that log compaction has written to the bucket.", &c.counters.Written),
		counter("removed_bytes", "Bytes of batches that log compaction has removed from the bucket.", &c.counters.Removed),
	)
}
