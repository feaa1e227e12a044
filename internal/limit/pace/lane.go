package pace

import (
	"context"
	"math"
	"sync"
	"time"
)

const (
	// averageOver is about how far back a Lane's average speed looks. It spans several bursts.
	averageOver = 5 * time.Second
	// pauseMin is the shortest pause. Shorter ones add up first, since each costs a wake-up.
	pauseMin = 2 * time.Millisecond
)

// Lane is one kind of background work. All goroutines that do it share the Lane's limit.
type Lane struct {
	pacer *Pacer
	cfg   LaneConfig

	mu   sync.Mutex
	last time.Time // of the last step
	// recent is the bytes of all steps, each weighted down by its age.
	recent float64
	// due is when the steps so far would end if they ran exactly at the limit.
	due time.Time
	// pausedUntil is the end of the latest pause. budget is for how long the Lane may pause after it.
	pausedUntil time.Time
	budget      time.Duration
}

// LaneConfig says how long the work of a Lane may be delayed.
type LaneConfig struct {
	// Speedup is the lowest limit, as a multiple of the Lane's average speed; more than 1. Regular
	// bursts then take their period divided by Speedup.
	Speedup float64
	// Allowed is the speed that never causes a pause, in bytes per second; more than 0.
	Allowed float64
	// Budget is for how long the Lane may pause after it has been idle. Each second adds 1/Speedup
	// seconds, up to Budget. So one burst pauses for at most Budget plus that part of its duration.
	Budget time.Duration
}

// Lane returns a new Lane.
func (p *Pacer) Lane(cfg LaneConfig) *Lane { return &Lane{pacer: p, cfg: cfg, budget: cfg.Budget} }

// Step reports that the caller has processed some bytes, and pauses if the Lane is ahead of its
// limit. Steps should take about a millisecond or less. The only error is that of ctx.
func (l *Lane) Step(ctx context.Context, bytes int) error {
	pause := l.pause(time.Now(), bytes)
	if pause <= 0 {
		return nil
	}
	timer := time.NewTimer(pause)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// pause counts a step that ends now, and returns how long its goroutine has to pause.
func (l *Lane) pause(now time.Time, bytes int) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	// Goroutines read the clock before they lock, so their times may be out of order.
	now = later(now, l.last)
	elapsed := min(now.Sub(l.last), time.Hour)
	l.last = now
	l.recent = l.recent*math.Exp(-elapsed.Seconds()/averageOver.Seconds()) + float64(bytes)
	l.budget = min(l.cfg.Budget, l.budget+time.Duration(float64(elapsed)/l.cfg.Speedup))

	ease := l.pacer.ease.Load()
	if ease == 0 {
		return 0
	}
	limit := max(l.cfg.Allowed, float64(ease)*l.cfg.Speedup*l.recent/averageOver.Seconds())
	// The time that the step took counts toward its share, so work that waits for a slow store does
	// not pause. Idle time is not saved up: that would allow the next burst.
	share := time.Duration(float64(bytes) / limit * float64(time.Second))
	l.due = later(l.due.Add(share), now.Add(-pauseMin))
	if l.due.Sub(now) < pauseMin {
		return 0
	}
	// Several goroutines may pause at once. The budget pays for that time only once.
	added := l.due.Sub(later(l.pausedUntil, now))
	if added > l.budget {
		l.due = later(l.pausedUntil, now)
		return 0
	}
	l.budget -= added
	l.pausedUntil = l.due
	l.pacer.paused.Add(int64(added))
	return l.due.Sub(now)
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
