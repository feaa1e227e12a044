package bucket

import (
	"errors"
	"testing"
	"time"
)

// A compaction that fails for days is tried once an hour. A success resets the pause.
func TestFailingCompactionIsTriedEachHour(t *testing.T) {
	var c compactedPartition
	now, broken := time.Unix(1_000_000, 0), errors.New("broken")
	triesIn := func(d time.Duration, result error) (tries int) {
		for end := now.Add(d); now.Before(end); now = now.Add(time.Second) {
			err := c.withBackoff(func() time.Time { return now }, func() error { tries++; return result })
			if result != nil && !errors.Is(err, result) {
				t.Fatalf("the pause hides the failure: %v", err)
			}
		}
		return tries
	}
	triesIn(48*time.Hour, broken)
	if n := triesIn(24*time.Hour, broken); n != 24 {
		t.Errorf("%d tries on the third day", n)
	}
	triesIn(time.Hour, nil)
	if n := triesIn(2*compactRetryMin, broken); n != 2 {
		t.Errorf("%d tries soon after a success, want 2", n)
	}
}
