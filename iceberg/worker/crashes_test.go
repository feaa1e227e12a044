package worker

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/limit/turns"
)

func TestIsolatedTurnEndsOnlyIfOthersWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &Pool{alone: turns.NewPool(0)}
		awaitTurn := func() *turns.Job {
			ctx := p.alone.WithJob(t.Context(), func() string { return "user" })
			_ = new(turns.Reservation).Grow(ctx, MemoryBytesMin) // the second call ends with the test
			return turns.JobOf(ctx)
		}
		ctx, stop := p.limitTurn(t.Context(), awaitTurn())
		defer stop()
		if time.Sleep(2 * isolatedTurnMax); ctx.Err() != nil {
			t.Fatal("the turn has ended, although nobody waits")
		}
		go awaitTurn()
		if time.Sleep(2 * time.Second); context.Cause(ctx) != errLongTurn {
			t.Errorf("got %v", context.Cause(ctx))
		}
	})
}
