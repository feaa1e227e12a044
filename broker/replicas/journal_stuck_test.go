package replicas

import (
	"testing"
	"time"
)

func TestOnlyALastingFullJournalIsAProblem(t *testing.T) {
	var s diskSpace
	now := time.Now()
	for i, full := range []bool{true, false, true, true, false} {
		now = now.Add(time.Minute)
		if s.look(now, 1<<40, 1<<40, full); s.journalStuck(now) != (i == 3) {
			t.Errorf("look %d: stuck is %v", i, s.journalStuck(now))
		}
	}
}
