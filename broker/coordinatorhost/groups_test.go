package coordinatorhost

import (
	"testing"
	"time"

	"tidewater/internal/record"
)

// The brokers' Kafka properties hold for groups: how many members a streams group has, when offsets
// of a group without members expire, and how long sessions may be.
func TestPropertiesHoldForGroups(t *testing.T) {
	c := Coordinators{cfg: Config{Past: func(string) func(int32) record.Offset { return nil }, Properties: map[string]string{
		"offsets.retention.minutes": "3", "offsets.retention.check.interval.ms": "100", "group.streams.max.size": "2",
		"group.min.session.timeout.ms": "1000", "group.max.session.timeout.ms": "2000"}}}
	got := c.groupConfig()
	if got.OffsetsRetention != 3*time.Minute || got.ExpireEvery != 100*time.Millisecond || got.InitialDelay != -1 ||
		got.SessionMin != time.Second || got.SessionMax != 2*time.Second || got.StreamsMembersMax != 2 {
		t.Errorf("the coordinator is told %+v", got)
	}
}
