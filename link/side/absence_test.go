package side

import (
	"testing"
	"time"
)

func TestTopicIsDeletedOnlyIfItStaysUnknown(t *testing.T) {
	a, now := absences{}, time.Unix(1, 0)
	for i, answer := range []struct{ unknown, deleted bool }{{true, false}, {false, false}, {true, false}, {true, false}, {true, true}, {false, false}} {
		now = now.Add(deletedAfter / 2)
		if a.note("t", answer.unknown, now); a.deleted("t", now) != answer.deleted {
			t.Errorf("answer %d: want deleted=%v", i, answer.deleted)
		}
	}
}
