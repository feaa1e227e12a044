package worker

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/limit/turns"
)

func TestIsolatedTurnEndsOnlyIfOthersWait(t *testing.T) {
	for _, c := range []struct {
		holder, waiter taskKind
		after, want    time.Duration // when the waiter comes, and when the turn ends
	}{
		{taskMerge, taskTranslate, time.Hour, time.Hour},
		{taskMerge, taskTranslate, 0, mergeTurnMax},
		{taskMerge, taskMerge, 0, isolatedTurnMax},
		{taskTranslate, taskTranslate, 0, isolatedTurnMax},
	} {
		synctest.Test(t, func(t *testing.T) {
			p, began := &Pool{alone: turns.NewPool(0)}, time.Now()
			awaitTurn := func(kind taskKind) *turns.Job {
				ctx := p.alone.WithJob(t.Context(), func() string { return "user" })
				_ = p.awaitTurn(ctx, new(turns.Reservation), kind) // the second call ends with the test
				return turns.JobOf(ctx)
			}
			ctx, stop := p.limitTurn(t.Context(), awaitTurn(c.holder), c.holder)
			defer stop()
			time.AfterFunc(c.after, func() { awaitTurn(c.waiter) })
			<-ctx.Done()
			if took := time.Since(began); context.Cause(ctx) != errLongTurn || took < c.want || took > c.want+time.Second {
				t.Errorf("%+v: after %v: %v", c, took, context.Cause(ctx))
			}
		})
	}
}
