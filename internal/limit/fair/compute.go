package fair

import (
	"context"
	"runtime"
	"sync"
	"time"

	"tidewater/internal/loop"
)

// Turns leave no processor idle. But Go has no priorities: next to one user's long computations,
// every other goroutine waits for a whole round each time that it wakes. One transaction wakes
// hundreds of goroutines on three brokers. So slow rounds also limit the time for which each user
// computes, and the busiest users pause.
const (
	// A round is slow if a runnable goroutine waits for slowRound. That takes about six long
	// computations for each processor, or fewer if other processes share it.
	slowRound = 60 * time.Millisecond
	// These bound a user's time, as a part of the time of all processors. Waiting for a processor
	// counts, too, so the first halvings only shorten the queue.
	computeShareMin, computeShareMax = 1.0 / 32, 4
	// computePauseMax bounds the pause before one step. With computeBurst, a modest user does not pause
	// because one of its short steps was preempted.
	computePauseMax, computeBurst = 5 * time.Second, 4 * time.Second
)

// computeTime belongs to the process, as Go's scheduler does.
var computeTime = newComputeLimit()

// computeLimit is the throttle for the time that users compute.
type computeLimit struct {
	throttle Throttle

	mu sync.Mutex // a leaf
	// last is the client of the newest computation, at lastAt. sharedAt is when one has last followed
	// that of another client within CalmAfter.
	last             Owner
	lastAt, sharedAt time.Time
}

func newComputeLimit() *computeLimit {
	return &computeLimit{throttle: Throttle{RateMin: computeShareMin, RateMax: computeShareMax, Burst: computeBurst, DebtMax: computePauseMax}}
}

// pause returns how long a client must wait before its next step. It never waits while no other
// client computes, because it would only leave the processors idle.
func (l *computeLimit) pause(c Client) time.Duration {
	if !l.throttle.On() {
		return 0
	}
	now := time.Now()
	pause := l.throttle.Take(now, c.Owner(), 0)
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Sub(l.sharedAt) > CalmAfter {
		return 0
	}
	return pause
}

func (l *computeLimit) await(ctx context.Context, c Client) {
	if pause := l.pause(c); pause > 0 {
		_ = loop.Sleep(ctx, pause)
	}
}

func (l *computeLimit) count(c Client, took time.Duration) {
	// Batches without a client are the broker's own. They count as no further client.
	if !l.throttle.On() || c.Owner() == (Owner{}) {
		return
	}
	now := time.Now()
	l.throttle.Take(now, c.Owner(), took.Seconds()/float64(runtime.GOMAXPROCS(0)))
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.last != c.Owner() && now.Sub(l.lastAt) <= CalmAfter {
		l.sharedAt = now
	}
	l.last, l.lastAt = c.Owner(), now
}

// Compute runs fn, and counts its time for the client. fn must wait for nothing. While the
// processors are slow, a client that has computed much pauses in Processors.Admit.
func Compute(c Client, fn func()) {
	if !computeTime.throttle.On() {
		fn()
		return
	}
	began := time.Now()
	fn()
	computeTime.count(c, time.Since(began))
}

// Compute is Do for an fn that waits for nothing. Its time counts as with the function Compute.
func (c *Capped) Compute(ctx context.Context, client Client, fn func()) bool {
	r := c.Open(client)
	defer r.Release()
	if n, _ := r.own.Take(ctx, 1, 1); n == 0 {
		return false
	}
	// A thousand calls may have passed Admit before the first one was counted. So they pause here, too,
	// while they hold nothing that other clients need.
	computeTime.await(ctx, client)
	if n, _ := r.all.Take(ctx, 1, 1); n == 0 {
		return false
	}
	Compute(client, fn)
	return true
}
