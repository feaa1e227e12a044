package topicconfig

import (
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"tidewater/internal/record"
)

const maxLong = "9223372036854775807"

// definitions is the whole table, sorted by name; shared, so read only.
func definitions() []Definition { return table() }

// table is made at first use and never changes.
var table = sync.OnceValue(func() []Definition {
	all := slices.Concat(cleanupProperties(), compressionProperties(), timeProperties(), sizeProperties(),
		retentionProperties(), copyProperties(), ignoredProperties(), tidewaterProperties(), policyProperties())
	slices.SortFunc(all, func(a, b Definition) int { return strings.Compare(a.Name, b.Name) })
	return all
})

func cleanupProperties() []Definition {
	return []Definition{
		list([]string{"compact", "delete"}, func(s *Settings, v []string) {
			s.CleanupDelete, s.CleanupCompact = slices.Contains(v, "delete"), slices.Contains(v, "compact")
		}).named("cleanup.policy", "delete", Medium,
			"What happens to old records. delete: they are deleted by retention time and size. compact: only the newest "+
				"record of each key is kept. Both can be combined. An empty list keeps everything.", same("log.cleanup.policy")),
		millis(0, func(s *Settings, d time.Duration) { s.DeleteRetention = d }).named("delete.retention.ms", "86400000", Medium,
			"How long the tombstone of a deleted key stays in a compacted topic, so that slow readers see it.",
			same("log.cleaner.delete.retention.ms")),
		millis(1, func(s *Settings, d time.Duration) { s.MaxCompactionLag = d }).named("max.compaction.lag.ms", maxLong, Medium,
			"The longest time that a record of a compacted topic waits for compaction.", same("log.cleaner.max.compaction.lag.ms")),
		millis(0, func(s *Settings, d time.Duration) { s.MinCompactionLag = d }).named("min.compaction.lag.ms", "0", Medium,
			"The shortest time that a record stays uncompacted.", same("log.cleaner.min.compaction.lag.ms")),
		ratio(func(s *Settings, f float64) { s.MinCleanableDirtyRatio = f }).named("min.cleanable.dirty.ratio", "0.5", Medium,
			"A log is compacted when this share of its bytes is new since the last compaction.", same("log.cleaner.min.cleanable.ratio")),
		ignored(long(0, nil)).named("file.delete.delay.ms", "60000", Medium,
			"Accepted without effect: a segment file is removed at once.", same("log.segment.delete.delay.ms")),
	}
}

func compressionProperties() []Definition {
	codecs := map[string]record.Codec{"uncompressed": record.None, "gzip": record.Gzip, "snappy": record.Snappy,
		"lz4": record.LZ4, "zstd": record.Zstd}
	const level = "Accepted without effect: with compression.type, the broker compresses at the codec's own level."
	gzip := ignored(number(Int, -1, 9, nil))
	gzip.Allowed = "-1, 1 to 9"
	valid := gzip.check
	gzip.check = func(v string) bool { return valid(v) && strings.TrimSpace(v) != "0" }
	return []Definition{
		oneOf([]string{"producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"}, func(s *Settings, v string) {
			s.CompressionProducer, s.Compression = v == "producer", codecs[v]
		}).named("compression.type", "producer", Medium,
			"The codec of stored batches. producer keeps them as they arrive. With any other value, the broker compresses them again before it stores them.",
			same("compression.type")),
		gzip.named("compression.gzip.level", "-1", Medium, level, same("compression.gzip.level")),
		ignored(number(Int, 1, 17, nil)).named("compression.lz4.level", "9", Medium, level, same("compression.lz4.level")),
		ignored(number(Int, -131072, 22, nil)).named("compression.zstd.level", "3", Medium, level, same("compression.zstd.level")),
	}
}

func timeProperties() []Definition {
	return []Definition{
		oneOf([]string{"CreateTime", "LogAppendTime"}, func(s *Settings, v string) { s.LogAppendTime = v == "LogAppendTime" }).
			named("message.timestamp.type", "CreateTime", Medium,
				"Whether a record keeps its producer's timestamp, or gets the time at which the broker stores it.", same("log.message.timestamp.type")),
		millis(0, func(s *Settings, d time.Duration) { s.TimestampBeforeMax = d }).named("message.timestamp.before.max.ms", maxLong, Medium,
			"With CreateTime: how far a record's timestamp may be behind the broker's clock. Older records are rejected.",
			same("log.message.timestamp.before.max.ms")),
		millis(0, func(s *Settings, d time.Duration) { s.TimestampAfterMax = d }).named("message.timestamp.after.max.ms", "3600000", Medium,
			"With CreateTime: how far a record's timestamp may be ahead of the broker's clock. Later records are rejected.",
			same("log.message.timestamp.after.max.ms")),
	}
}

func sizeProperties() []Definition {
	return []Definition{
		ignored(integer(0, nil)).named("index.interval.bytes", "4096", Medium,
			"Accepted without effect: the segment format defines how dense the index is.", same("log.index.interval.bytes")),
		integer(0, func(s *Settings, n int64) { s.MaxMessageBytes = int(n) }).named("max.message.bytes", "1048588", Medium,
			"The largest record batch that the broker accepts, in bytes after compression.", same("message.max.bytes")),
		integer(1, func(s *Settings, n int64) { s.MinInsyncReplicas = int(n) }).named("min.insync.replicas", "1", Medium,
			"How many replicas must be reachable so that produce with acks=all succeeds. A majority is always required.",
			same("min.insync.replicas")),
		integer(segmentBytesMin, func(s *Settings, n int64) { s.SegmentBytes = n }).named("segment.bytes", "1073741824", Medium,
			"A segment is sealed when it reaches this size. Tiered topics upload sealed segments.", same("log.segment.bytes")),
		millis(1, func(s *Settings, d time.Duration) { s.SegmentAge = d }).named("segment.ms", "604800000", Medium,
			"A segment is sealed at this age, even if it is not full.",
			same("log.roll.ms"), Synonym{"log.roll.hours", 3600_000}),
		ignored(long(0, nil)).named("segment.jitter.ms", "0", Medium,
			"Accepted without effect: segments are always written and uploaded a few at a time.",
			same("log.roll.jitter.ms"), Synonym{"log.roll.jitter.hours", 3600_000}),
		ignored(boolean(nil)).named("unclean.leader.election.enable", "false", Medium,
			"Accepted without effect: a replica that lacks acked records never becomes leader. "+
				"Use 'tidewater partition unsafe-recover' for a partition that lost its majority.", same("unclean.leader.election.enable")),
	}
}

// segmentBytesMin is Kafka's since 4.0: smaller segments cost more in files and
// objects than they hold.
const segmentBytesMin = 1 << 20

func retentionProperties() []Definition {
	return []Definition{
		millis(-1, func(s *Settings, d time.Duration) { s.Retention = d }).named("retention.ms", "604800000", Medium,
			"How long records are kept; -1 keeps them forever.",
			same("log.retention.ms"), Synonym{"log.retention.minutes", 60_000}, Synonym{"log.retention.hours", 3600_000}),
		long(-1, func(s *Settings, n int64) { s.RetentionBytes = n }).named("retention.bytes", "-1", Medium,
			"How many bytes a partition keeps; -1 means no limit.", same("log.retention.bytes")),
		millis(-2, func(s *Settings, d time.Duration) { s.LocalRetention = d }).named("local.retention.ms", "-2", Medium,
			"How long records of a tiered topic stay on the local disk after their upload; -2 means retention.ms. "+
				"A compacted topic is compacted only where it has left the disk; there -2 means one hour, and max.compaction.lag.ms is the limit.",
			same("log.local.retention.ms")),
		long(-2, func(s *Settings, n int64) { s.LocalRetentionBytes = n }).named("local.retention.bytes", "-2", Medium,
			"How many uploaded bytes per partition of a tiered topic stay on the local disk; -2 means retention.bytes.",
			same("log.local.retention.bytes")),
		boolean(func(s *Settings, b bool) { s.Tiered = b }).named("remote.storage.enable", "false", Medium,
			"In a cluster with a bucket, a new topic gets true unless it sets this. "+
				"Whether segments are uploaded to the bucket, and read from there when they are no longer on the local disk.").
			alias("redpanda.remote.write", "redpanda.remote.read"),
		boolean(func(s *Settings, b bool) { s.RemoteDeleteOnDisable = b }).named("remote.log.delete.on.disable", "false", Medium,
			"Allows you to set remote.storage.enable to false, which deletes the topic's records from the bucket."),
		boolean(func(s *Settings, b bool) { s.TakesDeadLetters = b }).named(TakesDeadLetters, "false", Low,
			"Whether share groups may name this topic for their dead letters."),
	}
}

// ignoredProperties are accepted because tools set them, and change nothing.
func ignoredProperties() []Definition {
	const throttle = "Accepted without effect: only a few replicas are copied at a time."
	return []Definition{
		ignored(long(1, nil)).named("flush.messages", maxLong, Medium,
			"Accepted without effect: a record is on stable storage before it is acked with acks=all.", same("log.flush.interval.messages")),
		ignored(long(0, nil)).named("flush.ms", maxLong, Medium,
			"Accepted without effect: a record is on stable storage before it is acked with acks=all.", same("log.flush.interval.ms")),
		ignored(list(nil, nil)).named("follower.replication.throttled.replicas", "", Medium, throttle),
		ignored(list(nil, nil)).named("leader.replication.throttled.replicas", "", Medium, throttle),
		ignored(boolean(nil)).named("preallocate", "false", Medium,
			"Accepted without effect: the journal is always preallocated, and segments never are.", same("log.preallocate")),
		ignored(number(Int, 4, math.MaxInt32, nil)).named("segment.index.bytes", "10485760", Medium,
			"Accepted without effect: a segment's index is as large as it needs to be.", same("log.index.size.max.bytes")),
	}
}
