package tables

import (
	"testing"
	"time"

	"tidewater/internal/record"
)

// A broker stands in only after a while, and stops as soon as partition 0 has a leader.
func TestStandInWaitsForAnElection(t *testing.T) {
	var s standIns
	now, id := time.Unix(0, 0), record.TopicID{1}
	for i, step := range []struct{ needed, changed, active bool }{
		{needed: true}, {}, {needed: true}, {true, true, true}, {true, false, true}, {changed: true},
	} {
		var needed []record.TopicID
		if step.needed {
			needed = append(needed, id)
		}
		now = now.Add(standInAfter)
		if changed := s.observe(now, needed); changed != step.changed || s.topics()[id] != step.active {
			t.Errorf("step %d: changed is %v, and the topics are %v", i, changed, s.topics())
		}
	}
}
