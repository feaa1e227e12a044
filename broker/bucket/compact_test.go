package bucket

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/tiering/compact"
)

// A partition whose next pass is always due finishes its long pass, and then lets others compact.
func TestTurnOfCompactionEndsWithItsPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const stepsOfPass = 5
		steps := 0
		err := runTurn(t.Context(), func(context.Context) (compact.Status, error) {
			if steps++; steps > 100 {
				return compact.Idle, nil
			}
			time.Sleep(compactTurn / 2)
			return compact.Working, nil
		}, func() bool { return steps%stepsOfPass != 0 })
		if steps != stepsOfPass || err != nil {
			t.Errorf("the turn had %d steps, want %d: %v", steps, stepsOfPass, err)
		}
	})
}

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
