package txn

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/limit/fair"
)

func TestRequestsWaitOnlyForTheirOwnClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &Coordinator{turns: fair.NewTurns(turnsMax, turnsPerClient)}
		c.cfg.fill()
		var answered atomic.Int32
		ask := func(ctx context.Context, from fair.Client) {
			if _, err := c.Do(ctx, from, kmsg.NewPtrDescribeTransactionsRequest()); err == nil {
				answered.Add(1)
			}
		}
		eve := fair.Client{User: "eve"}
		held := c.turns.Reserve(t.Context(), eve, turnsPerClient)
		var waiting sync.WaitGroup
		waiting.Go(func() { ask(t.Context(), eve) })
		waiting.Go(func() { ask(fair.WithClient(t.Context(), eve), fair.Client{}) })
		synctest.Wait()
		if ask(t.Context(), fair.Client{User: "bob"}); answered.Load() != 1 {
			t.Errorf("%d answers, want only that for bob", answered.Load())
		}
		held.Release()
		if waiting.Wait(); answered.Load() != 3 {
			t.Errorf("%d of 3 answers", answered.Load())
		}
	})
}
