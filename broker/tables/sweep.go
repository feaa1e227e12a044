package tables

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"tidewater/internal/loop"
)

// The pause between two sweeps ends when the next round is due, within these bounds.
const sweepPauseMin, sweepPauseMax = 50 * time.Millisecond, 500 * time.Millisecond

// Run does the periodic work of all tables until ctx ends.
func (t *Tables) Run(ctx context.Context) error {
	var loops errgroup.Group
	loops.Go(func() error { return loop.Every(ctx, watchEvery, t.watch) })
	if t.cfg.Network != nil {
		loops.Go(func() error { return t.leaders.run(ctx) })
		loops.Go(func() error { return loop.Every(ctx, standInCheckEvery, t.checkStandIns) })
	}
	for loop.Sleep(ctx, t.sweep(time.Now())) == nil {
	}
	return loops.Wait()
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
