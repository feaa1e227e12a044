package sim

import (
	"context"
	"time"

	"tidewater/broker/bucket"
	"tidewater/broker/log/partition"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/compact"
	"tidewater/tiering/manifest"
)

// manifestAgeMax is how long a broker reads a compacted topic by one manifest. It is short, so that
// tombstones are removed within a history.
const manifestAgeMax = 200 * time.Millisecond

// stepsPerTurn bounds one turn of a bucketCompactor.
const stepsPerTurn = 8

// bucketCompactor compacts the tiered, compacted topic in the bucket while its process leads it.
type bucketCompactor struct {
	proc      *process
	archive   *archive.Partition // changes when the replica moves
	compactor *compact.Compactor
	counters  compact.Counters
}

func (c *bucketCompactor) turn(ctx context.Context) error {
	w := c.proc.w
	for _, h := range c.proc.tier.set.List() {
		if h.Archive.Dir().ID.Topic == w.ids.register && h.Archive != c.archive {
			c.open(h)
		}
	}
	if c.compactor == nil {
		return nil
	}
	defer func() { w.stats.CompactedInBucket += int(c.counters.Segments.Swap(0)) }()
	for range stepsPerTurn {
		if status, err := c.compactor.Step(ctx); err != nil || status != compact.Working {
			return err
		}
	}
	return nil
}

func (c *bucketCompactor) open(h archive.HostedPartition) {
	proc := c.proc
	limits := proc.newCompaction()
	limits.Settled = func(_ context.Context, p *partition.Partition) record.Offset {
		return proc.lowest(p.ID(), (*partition.Partition).Trimmed)
	}
	cfg := bucket.CompactorConfig(h.Source.(bucket.Source).Partition, h.Archive, limits)
	cfg.Store, cfg.Now, cfg.ReadersLag = proc.bucket, proc.node.clock, manifestAgeMax
	cfg.Counters, cfg.Fault = &c.counters, proc.w.cfg.Tiered
	c.archive, c.compactor = h.Archive, compact.New(cfg)
}

// auditCompacted checks that no key occurs twice in the part of the bucket that counts as
// compacted: its tombstones are about to go. keys has the offsets of the keys in the batches before
// b.
func (w *world) auditCompacted(t *model, m *manifest.Manifest, b record.Batch, keys map[string]record.Offset) {
	if b.Control() || b.BaseOffset() >= m.Compaction.CleanTo {
		return
	}
	var r record.Reader
	for one := range r.Records(b) {
		if one.Offset < m.LogStart || one.Offset >= m.Compaction.CleanTo {
			continue
		}
		if before, ok := keys[string(one.Key)]; ok && !w.failed() {
			w.violate(revived, "%d: the bucket is compacted up to %d, and has %q at %d and at %d", t.slot, m.Compaction.CleanTo, one.Key, before, one.Offset)
		}
		keys[string(one.Key)] = one.Offset
	}
}
