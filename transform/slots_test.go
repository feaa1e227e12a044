package transform

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// A user with many transforms that wait delays another user, and an own call, by one turn.
func TestSlotsAreFairToUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSlots(10)
		_, release, _ := s.acquire(t.Context(), waiter{user: "first"}, 10)
		var order []waiter
		for _, user := range []waiter{{user: "many"}, {user: "many"}, {user: "many"}, {user: "one"}, {"many", true}} {
			go func() {
				_, release, _ := s.acquire(t.Context(), user, 6)
				order = append(order, user)
				release()
			}()
			synctest.Wait()
		}
		<-s.wanted
		release()
		synctest.Wait()
		if fmt.Sprint(order) != "[{many false} {one false} {many true} {many false} {many false}]" || len(s.places) > 0 || s.used() > 0 {
			t.Errorf("the order is %v, and %d places and %d slots are left", order, len(s.places), s.used())
		}
	})
}

// One user keeps the whole pool, and is the first in line. Only another gets the spare process.
func TestAnotherUserGetsTheSpareProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSlots(9)
		acquire := func(who waiter, bytes int64) func() {
			ctx, stop := context.WithTimeout(t.Context(), 2*spareAfter)
			defer stop()
			_, release, _ := s.acquire(ctx, who, bytes)
			return release
		}
		eve, bob := waiter{user: "eve"}, waiter{user: "bob"}
		releaseAll := acquire(eve, 9)
		if acquire(eve, 1) != nil || acquire(bob, 7) != nil {
			t.Fatal("the spare process went to the same user, or is too large")
		}
		go acquire(eve, 9)
		synctest.Wait()
		releaseSpare := acquire(bob, 6)
		if releaseSpare == nil || acquire(waiter{user: "third"}, 1) != nil || s.reservedBytes() != 15 {
			t.Fatalf("want one spare process; %d bytes are reserved", s.reservedBytes())
		}
		if releaseAll(); acquire(bob, 9) != nil || s.spare != nil {
			t.Error("one user has the spare process and the pool")
		}
		if releaseSpare(); s.used() != 0 || acquire(bob, 9) == nil {
			t.Errorf("%d processes are left", s.used())
		}
	})
}

// In exhausted memory there is no spare process. One user keeps the pool, and has both of its
// places in the line.
func TestAnotherUserEvictsAProcessInExhaustedMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSlots(9)
		s.exhausted = func() bool { return true }
		for _, eve := range []waiter{{user: "eve"}, {user: "eve"}, {"eve", true}} {
			go func() {
				ctx, release, _ := s.acquire(t.Context(), eve, 9)
				defer release()
				if <-ctx.Done(); !errors.Is(whyEnded(ctx, ctx.Err()), errEvicted) {
					t.Errorf("a process ends with: %v", context.Cause(ctx))
				}
			}()
			synctest.Wait()
		}
		<-time.After(time.Minute)
		if len(s.places) != 2 || s.evictions.Load() != 0 {
			t.Error("a user has evicted its own process")
		}
		ctx, stop := context.WithTimeout(t.Context(), spareAfter+2*(evictAfter+turnMin)+turnMin)
		defer stop()
		_, release, err := s.acquire(ctx, waiter{user: "bob"}, 4)
		if err != nil || s.reservedBytes() != 4 {
			t.Fatalf("another user gets %v, and %d bytes are reserved", err, s.reservedBytes())
		}
		if release(); len(s.holders) != 0 || s.evictions.Load() != 3 {
			t.Errorf("%d processes are left after %d evictions", len(s.holders), s.evictions.Load())
		}
	})
}

func TestEvictorOvertakesAWaiterThatNeedsTheWholePool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSlots(9)
		s.exhausted = func() bool { return true }
		for _, bytes := range []int64{3, 3, 3, 9} {
			go func() {
				if ctx, release, err := s.acquire(t.Context(), waiter{user: "eve"}, bytes); err == nil {
					defer release()
					<-ctx.Done()
				}
			}()
			synctest.Wait()
		}
		_, release, err := s.acquire(t.Context(), waiter{user: "bob"}, 3)
		if err != nil || s.evictions.Load() != 1 {
			t.Fatalf("another user gets %v after %d evictions", err, s.evictions.Load())
		}
		if release(); s.reservedBytes() != 6 {
			t.Errorf("%d bytes stay reserved", s.reservedBytes())
		}
	})
}
