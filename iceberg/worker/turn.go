package worker

import (
	"context"
	"errors"
	"sync"
	"time"

	"tidewater/internal/limit/turns"
	"tidewater/internal/loop"
)

// The isolated worker may take the memory of all workers. The tasks of other tables then die, and
// wait for it, too. So a turn there ends if others wait for too long.

const (
	// longTurnMax is how long a task may keep the isolated worker while others wait.
	longTurnMax = 20 * time.Second
	// readersWaitMax is how long readers wait for one turn. A load fails after that time.
	readersWaitMax = 10 * time.Second
	// shortTurnMax applies to a merge while other kinds of tasks wait. It also applies while readers
	// wait, if they have waited for a long turn recently.
	shortTurnMax = 2 * time.Second
	// After readers have waited for a long turn, turns stay short for shortTurnsFactor times as long.
	shortTurnsFactor = 3
)

var errLongTurn = errors.New("the task took too long in the isolated table worker, for which other tables wait; the broker tries again")

// isolatedTurns decides which task has the isolated worker, and for how long.
type isolatedTurns struct {
	pool *turns.Pool // has no bytes to share, only its turn

	waiting sync.Map // its keys are of type *job
	// shortUntil is when readers may have to wait for a long turn again. The turn guards it.
	shortUntil time.Time
}

// await waits for the isolated worker. ctx has a job of t.pool.
func (t *isolatedTurns) await(ctx context.Context, turn *turns.Reservation, j *job) error {
	t.waiting.Store(j, nil)
	defer t.waiting.Delete(j)
	return turn.Grow(ctx, MemoryBytesMin)
}

// waiters reports whether a task other than a merge waits, and whether a reader waits for it.
func (t *isolatedTurns) waiters() (round, reader bool) {
	for key := range t.waiting.Range {
		j := key.(*job)
		round, reader = round || j.Kind != taskMerge, reader || j.urgent()
	}
	return round, reader
}

// limit ends the returned context with errLongTurn if others wait too long for the turn. The caller
// calls stop before it releases the turn.
func (t *isolatedTurns) limit(ctx context.Context, holder *turns.Job, kind taskKind) (_ context.Context, stop func()) {
	const step = shortTurnMax / 4
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		var readersWaited time.Duration
		for loop.Sleep(ctx, step) == nil {
			round, reader := t.waiters()
			if reader {
				readersWaited += step
			}
			limit := longTurnMax
			if round && kind == taskMerge || readersWaited >= readersWaitMax || reader && time.Now().Before(t.shortUntil) {
				limit = shortTurnMax
			}
			if holder.Overdue(limit) {
				cancel(errLongTurn)
			}
		}
		// Long turns must come back, or a table with a slow record would never pass it.
		if readersWaited > shortTurnMax+step {
			t.shortUntil = time.Now().Add(shortTurnsFactor * readersWaited)
		}
	})
	return ctx, func() {
		cancel(nil)
		watcher.Wait()
	}
}
