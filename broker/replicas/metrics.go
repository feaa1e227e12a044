package replicas

import (
	"slices"
	"sync/atomic"
	"time"

	"tidewater/broker/log/partition"
	"tidewater/internal/observe/metrics"
)

// Metrics returns this package's metrics, and those of the journals, Raft groups and segments.
func (ps *Set) Metrics() metrics.Collector {
	r := ps.dirs.Stats
	c := metrics.Collector{
		metrics.Gauge("raft_groups", "Running Raft groups.", func() float64 { return float64(r().Groups) }),
		metrics.Counter("journal_flushes_total", "Flushes of the journal.", func() float64 { return float64(r().Flushes) }),
		metrics.Counter("journal_bytes_total", "Bytes of entries written to the journal.", func() float64 { return float64(r().Bytes) }),
		metrics.Gauge("journal_full", "1 while the journal is full and rejects entries.", func() float64 { return metrics.Flag(r().Full) }),
		metrics.Gauge("disk_direct_io", "1 if all data directories use direct I/O.", func() float64 { return metrics.Flag(ps.dirs.DirectIO()) }),
		metrics.Gauge("log_pending_bytes", "Bytes of batches that are not in a segment yet.", func() float64 { p, _ := ps.Budget.Use(); return float64(p) }),
		metrics.Gauge("log_cached_bytes", "Bytes of batches cached in memory for reads.", func() float64 { _, c := ps.Budget.Use(); return float64(c) }),
	}
	rot := func() *partition.Corruption { return &ps.Corruption }
	c = append(c,
		metrics.Gauge("segments_corrupt", "Corrupt segments that are not repaired yet.", sum(ps, func(r *Replica) int { return len(r.Damaged()) })),
		metrics.Counter("segments_corrupt_total", "Corrupt segments found.", func() float64 { return float64(rot().Found.Load()) }),
		metrics.Counter("segments_repaired_total", "Corrupt segments repaired from another replica or the bucket.",
			func() float64 { return float64(rot().Repaired.Load()) }),
		metrics.Counter("segments_corrupt_removed_total", "Corrupt local segments removed because the bucket has a copy.",
			func() float64 { return float64(rot().Removed.Load()) }),
		metrics.Counter("scrub_bytes_total", "Bytes of segments read to find corruption.", func() float64 { return float64(rot().Checked.Load()) }),
	)
	done := func(n *atomic.Int64) func() float64 { return func() float64 { return float64(n.Load()) } }
	c = append(c,
		metrics.Counter("compaction_segments_total", "Segments rewritten by log compaction.", done(&ps.Compaction.Segments)),
		metrics.Counter("compaction_joined_segments_total", "Small segments merged into larger ones by log compaction.", done(&ps.Compaction.Joined)),
		metrics.Counter("compaction_read_bytes_total", "Bytes of batches read by log compaction.", done(&ps.Compaction.Read)),
		metrics.Counter("compaction_written_bytes_total", "Bytes of batches written by log compaction.", done(&ps.Compaction.Written)),
		metrics.Counter("compaction_removed_bytes_total", "Bytes of batches removed by log compaction.", done(&ps.Compaction.Removed)),
	)
	c = append(c,
		metrics.Gauge("partitions_hosted", "Partitions that have a replica on this broker.", func() float64 { return float64(len(ps.All())) }),
		metrics.Gauge("partitions_led", "Partitions that this broker leads.", sum(ps, func(r *Replica) int { return int(metrics.Flag(r.Leadership().Ready)) })),
	)
	return slices.Concat(c, ps.dirs.metrics(ps.checkedBytes), ps.queueMetrics())
}

// metrics returns the metrics that exist for each data directory.
func (ds *Dirs) metrics(checkedBytes func(*Dir) int64) metrics.Collector {
	each := func(read func(*Dir) float64) func() []metrics.Sample {
		return func() []metrics.Sample {
			out := make([]metrics.Sample, len(ds.all))
			for i, d := range ds.all {
				out[i] = metrics.Of(read(d), d.Path)
			}
			return out
		}
	}
	dir := []string{"dir"}
	return metrics.Collector{
		metrics.Gauges("data_dir_free_bytes", "Free bytes of a data directory's file system; -1 if they are not known.",
			dir, each(func(d *Dir) float64 { return float64(d.Free()) })),
		metrics.Gauges("data_dir_total_bytes", "Size of a data directory's file system.", dir, each(func(d *Dir) float64 { return float64(d.Total()) })),
		metrics.Gauges("data_dir_full", "1 while a data directory's disk is full, so that other brokers lead its partitions.",
			dir, each(func(d *Dir) float64 { return metrics.Flag(d.Full()) })),
		metrics.Counters("data_dir_freed_bytes_total", "Bytes of segments that were removed from a data directory because its disk ran short "+
			"of space and the bucket has them.", dir[0], each(func(d *Dir) float64 { return float64(d.Freed()) })),
		metrics.Gauges("data_dir_checked_bytes", "Bytes of segments that a data directory can free in an outage, "+
			"because the bucket had them at a recent check.", dir, each(func(d *Dir) float64 { return float64(checkedBytes(d)) })),
		metrics.Gauges("data_dir_shared_bytes", "Bytes of large batches that a data directory keeps in shared files, where they were first written.",
			dir, each(func(d *Dir) float64 { needed, _ := d.sweeper.Bytes(); return float64(needed) })),
		metrics.Gauges("data_dir_shared_unneeded_bytes", "Bytes in a data directory's shared files that no segment needs, and that wait to be freed.",
			dir, each(func(d *Dir) float64 { _, unneeded := d.sweeper.Bytes(); return float64(unneeded) })),
		metrics.Gauges("data_dir_producer_limit_bytes",
			"Bytes per second that producers may write to the partitions led in a data directory whose disk is nearly full; 0 if there is no limit.",
			dir, each(func(d *Dir) float64 { return float64(d.producerThrottle.limit.Load()) })),
		metrics.Counters("data_dir_producer_delay_seconds_total", "Time during which producers had to wait because a data directory's disk was nearly full.",
			dir[0], each(func(d *Dir) float64 { return time.Duration(d.producerThrottle.delayed.Load()).Seconds() })),
		metrics.Gauges("data_dir_replicas", "Replicas of partitions in a data directory.", dir, each(func(d *Dir) float64 { return float64(ds.Replicas(d)) })),
		metrics.Gauges("data_dir_direct_io", "1 if a data directory is used without the page cache.",
			dir, each(func(d *Dir) float64 { return metrics.Flag(d.Disk.Direct()) })),
		metrics.Gauges("data_dir_journal_full", "1 while the journal of a data directory refuses entries.",
			dir, each(func(d *Dir) float64 { return metrics.Flag(d.Host.Stats().Full) })),
		metrics.Counters("data_dir_journal_flushes_total", "Flushes of the journal of a data directory.",
			dir[0], each(func(d *Dir) float64 { return float64(d.Host.Stats().Flushes) })),
		metrics.Counters("data_dir_journal_bytes_total", "Bytes of entries written to the journal of a data directory.",
			dir[0], each(func(d *Dir) float64 { return float64(d.Host.Stats().Bytes) })),
		metrics.Counters("data_dir_acked_in_memory_entries_total",
			"Entries that leaders acked when a majority of the replicas had them in memory, before the flush (write.caching).",
			dir[0], each(func(d *Dir) float64 { return float64(d.Host.Stats().HeldTold) })),
	}
}

// sum adds up what count returns for each replica.
func sum(ps *Set, count func(*Replica) int) func() float64 {
	return func() float64 {
		n := 0
		for _, r := range ps.All() {
			n += count(r)
		}
		return float64(n)
	}
}

// DirectIO reports whether all data directories are used without the page cache.
func (ds *Dirs) DirectIO() bool {
	return !slices.ContainsFunc(ds.all, func(d *Dir) bool { return !d.Disk.Direct() })
}
