package coordinatorhost

import (
	"testing"
	"time"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/record"
)

func TestOnlyRareMarkersTakeSeveralSteps(t *testing.T) {
	var times markerTimes
	now := time.Unix(1e9, 0)
	for _, c := range []struct {
		what      string
		after     time.Duration
		partition int32
		want      int
	}{
		{"the first marker", 0, 0, 8},
		{"that of the next transaction of Kafka Streams", 100 * time.Millisecond, 0, 1},
		{"the first one of another partition", 0, 1, 8},
		{"one after a long pause", 2 * markerTimesLast, 0, 8},
	} {
		now = now.Add(c.after)
		if got := multiraft.ProposalSteps(0, times.pause(record.PartitionID{Partition: c.partition}, now)); got != c.want {
			t.Errorf("%s takes %d steps, want %d", c.what, got, c.want)
		}
	}
	if len(times.last) != 1 {
		t.Errorf("%d partitions are remembered, want 1", len(times.last))
	}
}
