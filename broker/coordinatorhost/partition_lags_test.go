package coordinatorhost

import (
	"fmt"
	"testing"
	"time"

	"tidewater/internal/record"
)

// A group with many partitions displaces no other group, and memory is bounded while lags are
// collected.
func TestFollowedPartitionsAreBounded(t *testing.T) {
	var found topLags
	add := func(group string, partition int, lag record.Offset) {
		if found.add(lagSample{of: groupPartition{groupTopic{group, "t"}, int32(partition)}, end: lag}); len(found) > 4*followedMax {
			t.Fatalf("%d marks are in memory", len(found))
		}
	}
	for i := range 10 * followedMax {
		add("wide", i, record.Offset(1e6+i))
		add(fmt.Sprint(i), 0, record.Offset(i))
	}
	trails, wide := extend(nil, found), 0
	for of, trail := range trails {
		if of.group == "wide" {
			wide++
		} else if lag := trail.lag().Records; lag < 9*followedMax {
			t.Errorf("a lag of %d is followed, which is not among the highest", lag)
		}
	}
	if len(trails) != followedMax || wide != followedPerGroupMax {
		t.Errorf("%d partitions are followed, %d of one group", len(trails), wide)
	}
}

func TestTrailHasRatesAndStandstill(t *testing.T) {
	var trails map[groupPartition]lagHistory
	m := lagSample{at: time.Unix(1e9, 0), end: 1000}
	step := func(times int, read, written record.Offset) PartitionLag {
		for range times {
			m.at, m.committed, m.end = m.at.Add(LagsEvery), m.committed+read, m.end+written
			trails = extend(trails, topLags{m})
		}
		return trails[m.of].lag()
	}
	if l := step(20, 50, 200); l.Read != 5 || l.Written != 20 || l.Still != 0 || l.Window != time.Minute {
		t.Errorf("a slow group: %+v", l)
	}
	if l := step(9, 0, 200); l.Read != 0 || l.Still != 90*time.Second {
		t.Errorf("a group that has stopped: %+v", l)
	}
	if l := step(1, -500, 0); l.Read != 0 || l.Still != 0 || l.Window != 0 {
		t.Errorf("after a reset: %+v", l)
	}
}
