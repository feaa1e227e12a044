package replicas

import (
	"errors"
	"strings"
	"testing"
	"time"
)

// The status reports sweeps that keep failing, but not a short series of failures or an old one.
func TestStuckSweepsAreAProblem(t *testing.T) {
	d := &Dir{Path: "data"}
	d.space.look(time.Time{}, 1<<40, 1<<40, false)
	ds, now := &Dirs{all: []*Dir{d}}, time.Now()
	failFor := func(long time.Duration) {
		for end := now.Add(long); now.Before(end); now = now.Add(10 * time.Second) {
			d.sweepFailures.add(now, errors.New("operation not supported"))
		}
	}
	failFor(sweepsStuckAfter / 2)
	if found := ds.Problems(now); len(found) > 0 {
		t.Errorf("after a few failures: %v", found)
	}
	failFor(sweepsStuckAfter)
	if found := ds.Problems(now); len(found) != 1 || !strings.Contains(found[0].Cause, "operation not supported") {
		t.Errorf("after a minute of failures: %v", found)
	}
	if found := ds.Problems(now.Add(failurePause)); len(found) > 0 {
		t.Errorf("after the failures have ended: %v", found)
	}
}
