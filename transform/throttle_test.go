package transform

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/security/auth"
	"tidewater/transform/api"
)

func neverYield() error { return nil }

// However many endless loops a user has, they get about a tenth of a core. Another user's loop
// gets its own tenth.
func TestLoopsOfOneUserShareATenthOfACore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const step, loops = 10 * time.Millisecond, 31
		var throttle throttle
		var many, one atomic.Int64
		var all sync.WaitGroup
		end := time.Now().Add(100 * time.Second)
		spin := func(user auth.Principal, cpu *atomic.Int64) {
			for time.Now().Before(end) {
				time.Sleep(step)
				cpu.Add(int64(step))
				_ = throttle.pause(t.Context(), user, step, neverYield)
			}
		}
		for range loops {
			all.Go(func() { spin("many", &many) })
		}
		all.Go(func() { spin("one", &one) })
		all.Wait()
		for _, cpu := range []time.Duration{time.Duration(many.Load()), time.Duration(one.Load())} {
			if cpu < 10*time.Second || cpu > 12*time.Second {
				t.Errorf("a user got %v of CPU time in 100 s", cpu)
			}
		}
	})
}

// Endless loops have all processes. They stay throttled, and one of them ends for a transform that
// waits. While other transforms take turns, none ends.
func TestThrottledCodeYieldsOnlyToATransformThatStarves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Service{slots: newSlots(3)}
		var yielded atomic.Int64
		var all sync.WaitGroup
		for range 2 {
			_, release, _ := s.slots.acquire(t.Context(), waiter{user: "loops"}, 1)
			all.Go(func() {
				defer release()
				if err := s.throttle.pause(t.Context(), "loops", time.Minute, func() error { return s.slots.yield(&preemptionState{}) }); errors.Is(err,
					errYielded) {
					yielded.Add(1)
				}
			})
		}
		var turns sync.WaitGroup
		for range 10 {
			turns.Go(func() {
				_, release, _ := s.slots.acquire(t.Context(), waiter{user: "quick"}, 1)
				time.Sleep(roundMax)
				release()
			})
		}
		if turns.Wait(); yielded.Load() != 0 {
			t.Fatal("slow code was ended although the line moved")
		}
		began := time.Now()
		_, release, _ := s.slots.acquire(t.Context(), waiter{user: "large"}, 2)
		if waited := time.Since(began); yielded.Load() != 1 || waited > starveAfter+yieldLookEvery {
			t.Errorf("%d loops ended, and the transform waited %v", yielded.Load(), waited)
		}
		release()
		all.Wait()
	})
}

// Slow transforms share one process, and each starves the others. All of them finish.
func TestSlowRecordsFinishAlthoughTheyYield(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Service{slots: newSlots(1)}
		var all sync.WaitGroup
		for range 3 {
			all.Go(func() {
				var own preemptionState
				for range 5 {
					_, release, _ := s.slots.acquire(t.Context(), waiter{user: "slow"}, 1)
					_ = s.throttle.pause(t.Context(), "slow", 2*time.Second, func() error { return s.slots.yield(&own) })
					yielded := s.slots.endRound(&own)
					if release(); !yielded {
						return
					}
				}
				t.Error("a record did not finish in five attempts")
			})
		}
		all.Wait()
	})
}

func TestProtectedCodeDoesNotPauseWhileAnotherStarves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, own, began := &Service{slots: newSlots(1)}, preemptionState{lostWork: true}, time.Now()
		s.slots.setStarvesAt(began.Add(starveAfter))
		for range 10 {
			if err := s.throttle.pause(t.Context(), "slow", time.Second, func() error { return s.slots.yield(&own) }); err != nil {
				t.Fatal(err)
			}
		}
		if paused := time.Since(began); paused != starveAfter {
			t.Errorf("the code has paused for %v", paused)
		}
	})
}

// A person waits for a test, so its endless loop ends after some seconds. A deploy has no throttle.
func TestThrottleEndsATest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &caller{client: &client{s: &Service{}}, req: api.Request{Verb: api.Test}}
		throttle, began := c.throttle(), time.Now()
		var err error
		for i := 0; i < 300 && err == nil; i++ {
			err = throttle(t.Context(), 10*time.Millisecond)
		}
		if took := time.Since(began); err == nil || took < testPausesMax || took > testPausesMax+yieldLookEvery {
			t.Errorf("after %v, the error is %v", took, err)
		}
		if c.req.Verb = api.Deploy; c.throttle() != nil {
			t.Error("a deploy is throttled")
		}
	})
}
