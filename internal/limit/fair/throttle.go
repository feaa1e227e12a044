package fair

import (
	"maps"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/internal/limit/rate"
)

const (
	// The rate halves at most once in halveEvery, and doubles in doublesIn without congestion.
	halveEvery, doublesIn = 100 * time.Millisecond, 2 * time.Second
	// CalmAfter is the time without a delay after which a period of delays ends.
	CalmAfter = 10 * time.Second
)

// Throttle protects a resource whose capacity is not known. All clients have the same limit for
// their use per second, which falls while the resource is congested. So only the busiest ones wait.
// A Throttle is safe for concurrent use. Its exported fields must not change after the first call.
type Throttle struct {
	// The limit lies between RateMin and RateMax, both above 0. Once it reaches RateMax, there is none.
	RateMin, RateMax float64
	Burst            time.Duration // how far a client may be ahead of its rate
	DebtMax          time.Duration // the longest delay; 0 is no bound

	on atomic.Bool

	mu     sync.Mutex // a leaf
	rate   float64    // at the time halved
	halved time.Time
	used   map[Owner]rate.Bucket
	// firstDelay and lastDelay bound the newest period of delays.
	firstDelay, lastDelay time.Time
}

// On reports whether there may be a limit. It takes no lock.
func (t *Throttle) On() bool { return t.on.Load() }

// Congested lowers the rate, and takes back its growth since the congestion began. It returns
// false if the rate was lowered only a moment ago.
func (t *Throttle) Congested(since, now time.Time) (lowered bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.on.Swap(true) {
		t.rate, t.halved, t.used = t.RateMax/2, now, map[Owner]rate.Bucket{}
		return true
	}
	if now.Sub(t.halved) >= halveEvery {
		t.rate, t.halved = max(t.rateAt(since)/2, t.RateMin), now
		maps.DeleteFunc(t.used, func(_ Owner, b rate.Bucket) bool { return b.Debt(now.Add(-t.Burst)) == 0 })
		return true
	}
	return false
}

func (t *Throttle) rateAt(now time.Time) float64 {
	return min(t.rate*math.Exp2(float64(max(now.Sub(t.halved), 0))/float64(doublesIn)), t.RateMax)
}

// Take counts an amount, and returns how long the client must wait until it is within its rate
// again. With an amount of 0, it only returns that time.
func (t *Throttle) Take(now time.Time, o Owner, amount float64) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	limit := rate.Limit{PerSecond: t.rateAt(now), Burst: t.Burst, DebtMax: t.DebtMax}
	if limit.PerSecond >= t.RateMax || t.used == nil {
		t.on.Store(false)
		t.used = nil
		return 0
	}
	b := t.used[o]
	delay := b.Take(now, amount, limit)
	if amount > 0 {
		t.used[o] = b
	}
	if delay > 0 {
		if now.Sub(t.lastDelay) > CalmAfter {
			t.firstDelay = now
		}
		t.lastDelay = now
	}
	return delay
}

// Below reports whether the limit is below a rate.
func (t *Throttle) Below(perSecond float64, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.on.Load() && t.rateAt(now) < perSecond
}

// SlowedFor returns the length of the present period of delays, or 0.
func (t *Throttle) SlowedFor(now time.Time) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if now.Sub(t.lastDelay) > CalmAfter {
		return 0
	}
	return t.lastDelay.Sub(t.firstDelay)
}
