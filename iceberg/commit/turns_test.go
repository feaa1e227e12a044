package commit

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/iceberg/icebergtest"
	"tidewater/internal/limit/scheduler"
	"tidewater/internal/limit/turns"
)

// A table with one row per key does not wait for memory that other tables have.
func TestUpsertRoundShrinksInAFullPool(t *testing.T) {
	const fits = turns.SmallBytes / roundRecordBytes
	w, pool := newKeyed(t, 1, 2), turns.NewPool(64<<20)
	ctx := pool.WithJob(t.Context(), func() string { return "" })
	w.parts[0].Append(slices.Repeat([]icebergtest.Rec{{Key: []byte("a")}}, 3*fits)...)
	others := make([]turns.Reservation, 5)
	for i := range others {
		others[i].UpTo(ctx, 1<<30)
	}
	c := w.committer()
	if r, err := c.RunOnce(ctx); err != nil || !r.Behind || r.Done[0].To != fits {
		t.Fatalf("in a full pool: %+v, %v", r, err)
	}
	for i := range others {
		others[i].Release()
	}
	if r, err := c.RunOnce(ctx); err != nil || r.Done[0].To != 3*fits || pool.Used() != 0 {
		t.Errorf("in an empty pool: %+v, %v; %d bytes stay reserved", r, err, pool.Used())
	}
}

// A job that waits for the turn must not get the worker of the job that has it.
func TestJobWithTheTurnKeepsItsWorker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jobs, pool, ended := scheduler.New(scheduler.Config{}), turns.NewPool(0), make(chan error)
		for range 2 {
			l := &Loop{serial: jobs.Serial()}
			l.ctx = pool.WithJob(context.Background(), l.user)
			l.serial.Submit(scheduler.Merge, "", func() { // this class has one worker
				var memory turns.Reservation
				defer memory.Release()
				err := memory.Grow(l.ctx, 1<<30)
				l.yield(func() { time.Sleep(time.Second) })
				ended <- err
			})
		}
		for range 2 {
			if err := <-ended; err != nil {
				t.Error(err)
			}
		}
	})
}
