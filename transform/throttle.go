package transform

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"tidewater/internal/loop"
	"tidewater/security/auth"
)

const (
	// throttleFactor is the time on the clock that pays for one unit of throttled CPU time.
	throttleFactor = 10
	// yieldLookEvery is how often paused code checks whether it has to end.
	yieldLookEvery = 100 * time.Millisecond
)

// errYielded ends slow code whose process another transform has waited for too long.
var errYielded = errors.New("the code is slow, and other transforms needed its process: look for an endless loop, or raise transform-memory")

// throttle limits all slow code of one user to a tenth of a core (guest.Host.Throttle). Many
// endless loops then cost as little as one, and do not delay the slow records of other users.
type throttle struct {
	mu sync.Mutex
	// paidAt is when a user has paid for the CPU time so far. Times in the past are removed.
	paidAt map[auth.Principal]time.Time
}

// pause waits until the user has paid for CPU time that was just used. It ends early with the error
// of yield.
func (t *throttle) pause(ctx context.Context, user auth.Principal, used time.Duration, yield func() error) error {
	until := t.charge(user, used, time.Now())
	for left := time.Until(until); left > 0; left = time.Until(until) {
		if err := yield(); err != nil {
			return err
		}
		if err := loop.Sleep(ctx, min(left, yieldLookEvery)); err != nil {
			return err
		}
	}
	return nil
}

// charge returns when the user has paid for all CPU time, including this.
func (t *throttle) charge(user auth.Principal, used time.Duration, now time.Time) time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	// The time in which the code ran counts toward its price, unless earlier work was paid with it.
	at := later(t.paidAt[user], now.Add(-used)).Add(throttleFactor * used)
	maps.DeleteFunc(t.paidAt, func(_ auth.Principal, at time.Time) bool { return at.Before(now) })
	if t.paidAt == nil {
		t.paidAt = map[auth.Principal]time.Time{}
	}
	t.paidAt[user] = at
	return at
}
