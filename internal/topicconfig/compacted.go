package topicconfig

import (
	"math"
	"time"
)

// A tiered topic is compacted in the bucket, and only where its records have left the local disk.
// So local retention is also the time until a record can be compacted.

// compactedLocalDefault is what local.retention.ms=-2 means for such a topic. Its retention.ms has
// no effect unless the policy includes delete, and is usually far too long to wait for compaction.
const compactedLocalDefault = time.Hour

// CompactedInBucket reports whether the topic's segments in the bucket are compacted. A topic whose
// table has a row for each record keeps all records, even if a changed default of the cluster gives
// it the policy compact.
func (s *Settings) CompactedInBucket() bool {
	return s.Tiered && s.CleanupCompact && (!s.Iceberg.On() || s.Iceberg.UpsertName() != "")
}

// compactedLocalRetention returns the local retention of a compacted, tiered topic.
func compactedLocalRetention(s *Settings) time.Duration {
	local := s.LocalRetention
	if local == sameAsTotal {
		if local = compactedLocalDefault; s.CleanupDelete && s.Retention != Unlimited {
			local = min(local, s.Retention)
		}
	}
	if s.MaxCompactionLag != math.MaxInt64 && (local == Unlimited || local > s.MaxCompactionLag) {
		return s.MaxCompactionLag
	}
	return local
}

// checkTieredCompaction refuses settings with which no record would ever be compacted.
func checkTieredCompaction(s *Settings, add func(name, reason, allowed string)) {
	resolved := *s
	resolveLocal(&resolved)
	if resolved.LocalRetention == Unlimited && resolved.LocalRetentionBytes == Unlimited {
		add("local.retention.ms", "a tiered topic is compacted only where it has left the local disks, so it would never be compacted",
			"-2 or a time, or -1 with local.retention.bytes")
	}
}
