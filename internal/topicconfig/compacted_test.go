package topicconfig

import (
	"maps"
	"testing"
	"time"
)

// A compacted, tiered topic leaves the disk soon enough to be compacted in the bucket.
func TestLocalRetentionOfCompactedTopics(t *testing.T) {
	for _, c := range []struct {
		props map[string]string
		want  time.Duration
	}{
		{nil, time.Hour},
		{map[string]string{"retention.ms": "1000"}, time.Hour},
		{map[string]string{"retention.ms": "1000", "cleanup.policy": "compact,delete"}, time.Second},
		{map[string]string{"local.retention.ms": "7200000"}, 2 * time.Hour},
		{map[string]string{"local.retention.ms": "7200000", "max.compaction.lag.ms": "60000"}, time.Minute},
		{map[string]string{"retention.ms": "-1", "local.retention.ms": "-1", "local.retention.bytes": "1"}, Unlimited},
		{map[string]string{"remote.storage.enable": "false"}, 7 * 24 * time.Hour},
	} {
		props := map[string]string{"remote.storage.enable": "true", "cleanup.policy": "compact"}
		maps.Copy(props, c.props)
		if s, faults := Parse(props); len(faults) > 0 || s.LocalRetention != c.want {
			t.Errorf("%v: local retention is %v, want %v; faults: %v", c.props, s.LocalRetention, c.want, faults)
		}
	}
}
