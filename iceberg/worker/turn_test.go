package worker

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/limit/turns"
)

// takeTurn has a task keep the isolated worker until it is ended, and returns how long that took.
// The waiter comes after some time.
func takeTurn(t *testing.T, alone *isolatedTurns, holder, waiter taskKind, reader bool, after time.Duration) time.Duration {
	ctx, cancel := context.WithCancel(t.Context())
	await := func(kind taskKind, turn *turns.Reservation) *turns.Job {
		j, ctx := &job{table: &Table{Urgent: func() bool { return reader }}}, alone.pool.WithJob(ctx, func() string { return "user" })
		j.Kind = kind
		_ = alone.await(ctx, turn, j) // the waiter's call is canceled
		return turns.JobOf(ctx)
	}
	var turn turns.Reservation
	began := time.Now()
	limited, stop := alone.limit(ctx, await(holder, &turn), holder)
	time.AfterFunc(after, func() { await(waiter, new(turns.Reservation)) })
	if <-limited.Done(); context.Cause(limited) != errLongTurn {
		t.Errorf("the turn ends with %v", context.Cause(limited))
	}
	cancel()
	stop()
	synctest.Wait()
	turn.Release()
	return time.Since(began)
}

func TestIsolatedTurnEndsOnlyIfOthersWait(t *testing.T) {
	for _, c := range []struct {
		holder, waiter taskKind
		after, want    time.Duration // when the waiter comes, and when the turn ends
	}{
		{taskMerge, taskTranslate, time.Hour, time.Hour},
		{taskMerge, taskTranslate, 0, shortTurnMax},
		{taskMerge, taskMerge, 0, longTurnMax},
		{taskTranslate, taskTranslate, 0, longTurnMax},
	} {
		synctest.Test(t, func(t *testing.T) {
			alone := &isolatedTurns{pool: turns.NewPool(0)}
			for range 2 {
				if took := takeTurn(t, alone, c.holder, c.waiter, false, c.after); took < c.want || took > c.want+time.Second {
					t.Errorf("%+v: the turn ends after %v", c, took)
				}
			}
		})
	}
}

// Slow tasks follow each other. Readers wait for long turns for a quarter of the time.
func TestReadersWaitForFewLongTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		alone := &isolatedTurns{pool: turns.NewPool(0)}
		var long []int
		for i := range 31 {
			if takeTurn(t, alone, taskTranslate, taskTranslate, true, 0) > shortTurnMax {
				long = append(long, i)
			}
		}
		if !slices.Equal(long, []int{0, 15, 30}) {
			t.Errorf("these turns are long: %v", long)
		}
	})
}
