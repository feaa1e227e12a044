// Package rate has a token bucket that allows a debt: the caller takes what it has used, however
// much that is, and learns how long to wait. golang.org/x/time/rate refuses an amount above the
// burst, so it does not fit.
//
// The package reads no clock and takes no lock.
package rate

import (
	"math"
	"time"
)

// Limit describes a rate.
type Limit struct {
	PerSecond float64 // above 0
	// Burst is how much unused time counts for later.
	Burst time.Duration
	// DebtMax is the longest debt. What is taken beyond it is not counted. 0 is no bound.
	DebtMax time.Duration
}

// Bucket is the state of one rate. Its debt is a time, so a new Limit applies only to what is
// taken afterwards. The zero value is full.
type Bucket struct {
	paid time.Time // what was taken so far uses up the rate until then
}

// Take counts n, and returns the debt afterwards. A negative n returns some.
func (b *Bucket) Take(now time.Time, n float64, l Limit) time.Duration {
	// The bound keeps the sum from overflowing.
	cost := time.Duration(math.Round(min(n/l.PerSecond*float64(time.Second), math.MaxInt64/4)))
	debt := max(b.paid.Sub(now), -l.Burst) + cost
	if l.DebtMax > 0 {
		debt = min(debt, l.DebtMax)
	}
	b.paid = now.Add(debt)
	return max(debt, 0)
}

// Debt returns how long it takes until all that was taken is within the rate.
func (b Bucket) Debt(now time.Time) time.Duration { return max(b.paid.Sub(now), 0) }

// Fuller reports whether b is out of debt before o.
func (b Bucket) Fuller(o Bucket) bool { return b.paid.Before(o.paid) }
