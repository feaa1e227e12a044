package turns

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

const mib = 1 << 20

func job(t *testing.T, p *Pool, user string) context.Context {
	return p.WithJob(t.Context(), func() string { return user })
}

func reserve(ctx context.Context, t *testing.T, bytes int64) *Reservation {
	r := new(Reservation)
	if err := r.Grow(ctx, bytes); err != nil {
		t.Error(err)
	}
	return r
}

// Jobs that grow several reservations all end, and only one of them exceeds the pool.
func TestGrowingJobsEndWithinTheBound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(64 * mib)
		var all sync.WaitGroup
		for i := range 100 {
			all.Go(func() {
				ctx, random := job(t, p, string(rune('a'+i%3))), rand.New(rand.NewPCG(uint64(i), 0))
				var held [2]Reservation
				for step := range int64(20) {
					if err := held[step%2].Grow(ctx, random.Int64N((step+1)*2*mib)); err != nil || p.Used() > (64+2*40)*mib {
						t.Errorf("%d bytes are in use: %v", p.Used(), err)
					}
					time.Sleep(time.Duration(random.IntN(10)))
				}
				held[0].Release()
				held[1].Release()
			})
		}
		if all.Wait(); p.Used() != 0 || len(p.turns) > 0 {
			t.Errorf("%d bytes are left", p.Used())
		}
	})
}

func TestUsersRotateAndSmallRequestsGoFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(0)
		first := reserve(job(t, p, "e"), t, 3*mib)
		var order []string
		for name := range strings.FieldsSeq("e9 e8 e3 e7 b9 b8") {
			go func() {
				defer reserve(job(t, p, name[:1]), t, int64(name[1]-'0')*mib).Release()
				order = append(order, name)
			}()
			synctest.Wait()
		}
		first.Release()
		if synctest.Wait(); strings.Join(order, " ") != "b8 e3 b9 e7 e8 e9" {
			t.Errorf("the order is %v", order)
		}
	})
}

// While the turn is taken, smaller work continues, and a wait ends with its context.
func TestSmallerWorkNeedsNoTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(64 * mib)
		reserve(job(t, p, "e"), t, 100*mib)
		reserve(job(t, p, "e"), t, 32*mib)
		ctx, cancel := context.WithTimeout(job(t, p, "e"), time.Second)
		defer cancel()
		if err := new(Reservation).Grow(ctx, 32*mib); !errors.Is(err, context.DeadlineExceeded) || len(p.waiting) > 0 {
			t.Errorf("a request for all that is free: %v", err)
		}
		reserve(job(t, p, "b"), t, 16*mib)
		for _, want := range []int64{8 * mib, 4 * mib, SmallBytes, SmallBytes} {
			if got := new(Reservation).UpTo(job(t, p, "b"), 100*mib); got != want {
				t.Errorf("got %d bytes, want %d", got, want)
			}
		}
	})
}

// One user's long jobs have the turn and all the shared memory that they can get.
func TestOneUserLeavesRoomForOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(128 * mib)
		reserve(job(t, p, "e"), t, 200*mib)
		held := make([]Reservation, 10)
		for i := range held {
			held[i].UpTo(job(t, p, "e"), 200*mib)
		}
		ctx, cancel := context.WithTimeout(job(t, p, "b"), time.Second)
		defer cancel()
		reserve(ctx, t, 16*mib).Release()
		for i := range held {
			held[i].Release()
		}
		if got := held[0].UpTo(job(t, p, "e"), 200*mib); got != 64*mib {
			t.Errorf("after its releases, the user gets %d bytes", got)
		}
	})
}

// Ordinary rounds must go on while memory is nearly full.
func TestOnlyLargeReservationsNeedRoom(t *testing.T) {
	p := NewPool(64 * mib)
	p.HasRoom = func(bytes int64) bool { return bytes <= 20*mib }
	ctx := job(t, p, "a")
	r := reserve(ctx, t, 30*mib)
	if err := r.Grow(ctx, 50*mib); err != nil {
		t.Errorf("only the growth needs room: %v", err)
	}
	for range 2 {
		if err := r.Grow(ctx, 71*mib); !errors.Is(err, ErrOverloaded) || p.Used() != 50*mib {
			t.Errorf("%d bytes are in use: %v", p.Used(), err)
		}
	}
	if r.Release(); p.Used() != 0 || JobOf(ctx).HasTurn() {
		t.Errorf("%d bytes or the turn stay after the refusal", p.Used())
	}
}

// A job that never ends its turn delays the large work of other users only for some seconds.
func TestLongTurnDelaysOnlyItsOwnUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, began := NewPool(0), time.Now()
		p.HasRoom = func(int64) bool { return true }
		reserve(job(t, p, "e"), t, 100*mib)
		waits := func(user string) bool {
			ctx, cancel := context.WithTimeout(job(t, p, user), time.Hour)
			defer cancel()
			return new(Reservation).Grow(ctx, 30*mib) != nil
		}
		for range 3 {
			reserve(job(t, p, "b"), t, 30*mib).Release()
		}
		if took := time.Since(began); took != patience {
			t.Errorf("three turns of another user took %s", took)
		}
		if !waits("e") {
			t.Error("a user has got two turns")
		}
		// These users keep their turns, too. Each waits for the patience of the one before it.
		began = time.Now()
		var all sync.WaitGroup
		for _, user := range []string{"b", "c", "d"} {
			all.Go(func() { reserve(job(t, p, user), t, 30*mib) })
		}
		if all.Wait(); time.Since(began) != 2*patience || !waits("f") {
			t.Errorf("%d jobs have turns after %s", len(p.turns), time.Since(began))
		}
	})
}

func TestFurtherTurnNeedsRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(0)
		p.HasRoom = func(int64) bool { return p.Used() <= 100*mib }
		reserve(job(t, p, "e"), t, 100*mib)
		if err := new(Reservation).Grow(job(t, p, "b"), 30*mib); !errors.Is(err, ErrOverloaded) || len(p.turns) != 1 || p.Used() != 100*mib {
			t.Errorf("%d turns have %d bytes: %v", len(p.turns), p.Used(), err)
		}
	})
}
