package rate

import (
	"testing"
	"time"
)

func TestDebtFollowsWhatWasTakenWithinItsBounds(t *testing.T) {
	var b Bucket
	now, limit := time.Unix(1000, 0), Limit{PerSecond: 100, Burst: time.Second, DebtMax: 5 * time.Second}
	for _, step := range []struct {
		what  string
		after time.Duration
		n     float64
		want  time.Duration
	}{
		{"a new bucket is full", 0, 100, 0},
		{"more than the burst is a debt", 0, 300, 3 * time.Second},
		{"time pays", time.Second, 0, 2 * time.Second},
		{"a negative amount pays", 0, -50, 1500 * time.Millisecond},
		{"the debt has a bound", 0, 1e30, 5 * time.Second},
		{"a long pause saves only the burst", time.Hour, 200, time.Second},
	} {
		now = now.Add(step.after)
		if got := b.Take(now, step.n, limit); got != step.want || b.Debt(now) != step.want {
			t.Errorf("%s: Take returns %v and Debt %v, want %v", step.what, got, b.Debt(now), step.want)
		}
	}
}
