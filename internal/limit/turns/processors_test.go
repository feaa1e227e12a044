package turns

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/limit/fair"
)

func TestBusyJobsOfAUserShareProcessors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(0)
		p.processors = fair.NewTurns(100, 1)
		busy := func(user string) context.Context {
			ctx := job(t, p, user)
			JobOf(ctx).computation.spent = freeTime
			return ctx
		}
		waits := func(name string, ctx context.Context, want time.Duration) {
			began := time.Now()
			if err := JobOf(ctx).Compute(ctx); err != nil || time.Since(began) != want {
				t.Errorf("%s waits for %s, want %s: %v", name, time.Since(began), want, err)
			}
		}
		fresh, large, second := job(t, p, "a"), busy("a"), busy("a")
		defer reserve(large, t, 10*mib).Release()
		waits("the first job", busy("a"), 0)
		waits("another user", busy("b"), 0)
		waits("a new job", fresh, 0)
		waits("the job with the turn", large, 0)
		waits("the second job", second, leaseTime)
		waits("the new job after its free time", fresh, leaseTime)
		JobOf(fresh).Idle()
		waits("a job after an idle one", second, 0)
		JobOf(fresh).Step()()
		waits("a job in its next step", fresh, 0)
	})
}

func TestFewJobsOfAUserDoLongWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, end, began := NewPool(0), make(chan struct{}), make(chan bool, 100)
		var all sync.WaitGroup
		start := func(ctx context.Context) {
			all.Go(func() { _ = JobOf(ctx).Long(ctx, func() error { began <- true; <-end; return nil }) })
			synctest.Wait()
		}
		for range 60 {
			start(job(t, p, "a"))
		}
		large := job(t, p, "a")
		defer reserve(large, t, 10*mib).Release()
		start(large)
		start(job(t, p, "b"))
		atOnce := len(began)
		close(end)
		if all.Wait(); atOnce != longMax+2 || len(began) != 62 {
			t.Errorf("%d jobs run at once, and %d in all", atOnce, len(began))
		}
	})
}
