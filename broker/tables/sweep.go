package tables

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"tidewater/catalog/server"
	"tidewater/internal/loop"
)

// The pause between two sweeps ends when the next round is due, within these bounds.
const sweepPauseMin, sweepPauseMax = 50 * time.Millisecond, 500 * time.Millisecond

// Run does the periodic work of all tables until ctx ends.
func (t *Tables) Run(ctx context.Context) error {
	var loops errgroup.Group
	loops.Go(func() error { return loop.Every(ctx, watchEvery, t.watch) })
	loops.Go(func() error { return t.prepareDelegation(ctx) })
	if t.cfg.Network != nil {
		loops.Go(func() error { return t.leaders.run(ctx) })
		loops.Go(func() error { return loop.Every(ctx, standInCheckEvery, t.checkStandIns) })
	}
	for loop.Sleep(ctx, t.sweep(time.Now())) == nil {
	}
	return loops.Wait()
}

// prepareDelegation keeps the catalog's reading of all folders recent, until ctx ends.
func (t *Tables) prepareDelegation(ctx context.Context) error {
	return loop.Retry{
		Every:  server.PrepareDelegationEvery,
		Step:   func(ctx context.Context) error { return t.Catalog().PrepareDelegation(ctx) },
		Outage: func(error) bool { return true }, // retry soon after any error
		Failed: func(err error, pause time.Duration) {
			t.cfg.Log.Warn("failed to read the folders of all tables; retrying", "wait", pause, "error", err)
		},
	}.Run(ctx)
}

// sweep lets each table queue the work that is due, and returns the pause until the next sweep.
func (t *Tables) sweep(now time.Time) time.Duration {
	t.compiled.resume()
	pause, waiting := sweepPauseMax, false
	for _, one := range t.all() {
		pause = min(pause, one.loop.Tick(now).Sub(now))
		t.external.publishIfDue(one, now)
		waiting = waiting || one.loop.RecordsWait()
	}
	// A load would translate these records, and must not also wait for a process to start.
	if waiting {
		t.cfg.Workers.Expect()
	}
	return max(pause, sweepPauseMin)
}
