package multiraft

import (
	"maps"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/rate"
)

const (
	// Each client may take between rateMin and rateMax steps a second. Above that there is no limit.
	rateMin, rateMax = 250, 64_000
	// The rate halves at most once in halveEvery, and doubles in doublesIn without congestion.
	halveEvery, doublesIn = 100 * time.Millisecond, 2 * time.Second
	// A client may be ahead of its rate by throttleBurst.
	throttleBurst = 50 * time.Millisecond
	// A period of delays ends after calmAfter without one.
	calmAfter = 10 * time.Second
)

// clientThrottle protects a loop whose capacity is not known. All clients have the same limit for
// their steps per second, which falls while the loop is congested. So only the busiest ones wait.
// The zero value is ready, and safe for concurrent use.
type clientThrottle struct {
	on atomic.Bool

	mu     sync.Mutex // a leaf
	rate   float64    // at the time halved
	halved time.Time
	steps  map[fair.Owner]rate.Bucket
	// firstDelay and lastDelay bound the newest period of delays.
	firstDelay, lastDelay time.Time
}

// congested lowers the rate, and takes back its growth since the congestion began. It returns
// false if the rate was lowered only a moment ago.
func (t *clientThrottle) congested(since, now time.Time) (lowered bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.on.Swap(true) {
		t.rate, t.halved, t.steps = rateMax/2, now, map[fair.Owner]rate.Bucket{}
		return true
	}
	if now.Sub(t.halved) >= halveEvery {
		t.rate, t.halved = max(t.rateAt(since)/2, rateMin), now
		maps.DeleteFunc(t.steps, func(_ fair.Owner, b rate.Bucket) bool { return b.Debt(now.Add(-throttleBurst)) == 0 })
		return true
	}
	return false
}

func (t *clientThrottle) rateAt(now time.Time) float64 {
	return min(t.rate*math.Exp2(float64(max(now.Sub(t.halved), 0))/float64(doublesIn)), rateMax)
}

// take counts a step, and returns how long it must wait: at most 4 ms for each waiting step of that
// client.
func (t *clientThrottle) take(now time.Time, o fair.Owner) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	limit := rate.Limit{PerSecond: t.rateAt(now), Burst: throttleBurst}
	if limit.PerSecond >= rateMax || t.steps == nil {
		t.on.Store(false)
		t.steps = nil
		return 0
	}
	b := t.steps[o]
	delay := b.Take(now, 1, limit)
	t.steps[o] = b
	if delay > 0 {
		if now.Sub(t.lastDelay) > calmAfter {
			t.firstDelay = now
		}
		t.lastDelay = now
	}
	return delay
}

// slowedFor returns the length of the present period of delays, or 0.
func (t *clientThrottle) slowedFor(now time.Time) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if now.Sub(t.lastDelay) > calmAfter {
		return 0
	}
	return t.lastDelay.Sub(t.firstDelay)
}
