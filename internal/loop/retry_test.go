package loop

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

var errOutage = errors.New("the bucket does not answer")

func isOutage(err error) bool { return errors.Is(err, errOutage) }

// A loop steps at its pace, slower while its step fails,
// reports failures, and ends with its context.
func TestLoopPacesItsStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		var steps, failed atomic.Int32
		var fail atomic.Bool
		l := Retry{Every: time.Second, Outage: isOutage, Failed: func(error, time.Duration) { failed.Add(1) }, Step: func(context.Context) error {
			steps.Add(1)
			if fail.Load() {
				return errOutage
			}
			return nil
		}}
		done := make(chan error, 1)
		go func() { done <- l.Run(ctx) }()
		time.Sleep(10*time.Second + time.Millisecond)
		synctest.Wait()
		if steps.Load() != 11 {
			t.Errorf("%d steps in ten seconds, want 11", steps.Load())
		}
		fail.Store(true)
		time.Sleep(time.Minute)
		synctest.Wait()
		if steps.Load() > 20 || failed.Load() == 0 {
			t.Errorf("%d steps in a failing minute, failed %d times", steps.Load()-11, failed.Load())
		}
		cancel()
		if err := <-done; err != nil {
			t.Errorf("ended with %v", err)
		}
	})
}

// A step that fails for one partition's sake goes on at nearly its pace: the
// others must not wait for the bucket's long pauses.
func TestLoopDoesNotWaitLongForOnePartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		var steps atomic.Int32
		l := Retry{Every: time.Second, Outage: isOutage, Failed: func(error, time.Duration) {}, Step: func(context.Context) error {
			steps.Add(1)
			return errors.New("one partition's segment is rotten")
		}}
		done := make(chan error, 1)
		go func() { done <- l.Run(ctx) }()
		time.Sleep(time.Minute)
		synctest.Wait()
		if steps.Load() < 30 {
			t.Errorf("%d steps in a minute, want one every two seconds", steps.Load())
		}
		cancel()
		<-done
	})
}

// Wake ends the pause after a success. A store that fails is not asked more often because of it.
func TestWakeEndsOnlyThePauseAfterASuccess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var steps atomic.Int32
		wake := make(chan struct{}, 1)
		l := Retry{Every: time.Second, Wake: wake, Outage: isOutage, Failed: func(error, time.Duration) {}, Step: func(context.Context) error {
			if steps.Add(1) > 2 {
				return errOutage
			}
			return nil
		}}
		go func() { _ = l.Run(ctx) }()
		for _, want := range []int32{1, 2, 3, 3, 3} {
			if synctest.Wait(); steps.Load() != want {
				t.Fatalf("%d steps, want %d", steps.Load(), want)
			}
			Wake(wake)
		}
	})
}
