package commit

import (
	"context"
	"errors"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/limit/scheduler"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// The jobs of readers that have given up leave the queue, except for one.
func TestReadersThatGiveUpLeaveLittleBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, false)
		c := w.committer()
		c.cfg.Now, c.cfg.BucketEnd = time.Now, func(record.PartitionID) record.Offset { return 0 }
		l := newLoop(t, c, LoopConfig{TargetLag: time.Hour, Goal: func(context.Context, string) (Goal, error) {
			goal := Goal{}
			for p := range int32(5000) {
				goal[record.PartitionID{Partition: p}] = logio.Offsets{}
			}
			return goal, nil
		}})
		busy := make(chan struct{})
		l.serial.Submit(scheduler.Reader, "a", func() { <-busy })
		heap := func() int64 {
			var m runtime.MemStats
			runtime.GC()
			runtime.ReadMemStats(&m)
			return int64(m.HeapAlloc)
		}
		before := heap()
		for range 100 {
			if err := freshen(t, l, Demand{}); !errors.Is(err, context.DeadlineExceeded) {
				t.Error(err)
			}
		}
		if kept := heap() - before; kept > 30<<20 || l.queued.Load() != 1 {
			t.Errorf("%d jobs keep %d bytes", l.queued.Load(), kept)
		}
		close(busy)
		time.Sleep(time.Minute)
		l.Close()
		if l.demand.begun == 0 {
			t.Error("the table has had no round")
		}
	})
}
