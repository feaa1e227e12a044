package scheduler

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// order queues jobs while the only processor is taken, and returns their names as they ran.
func order(t *testing.T, fill func(submit func(class Class, name string, jobs int))) (ran string) {
	synctest.Test(t, func(*testing.T) {
		s, begin := New(Config{}), make(chan struct{})
		s.Serial().Submit(Commit, "", func() { <-begin })
		fill(func(class Class, name string, jobs int) {
			for range jobs {
				s.Serial().Submit(class, name, func() { ran += name })
			}
		})
		close(begin)
		synctest.Wait()
	})
	return ran
}

func TestUsersTakeTurns(t *testing.T) {
	got := order(t, func(submit func(Class, string, int)) {
		submit(Reader, "a", 5)
		submit(Reader, "b", 2)
	})
	if got != "ababaaa" {
		t.Errorf("the order is %s", got)
	}
}

func TestReadersGoFirstAndNoClassStarves(t *testing.T) {
	got := order(t, func(submit func(Class, string, int)) {
		submit(Upkeep, "u", 1)
		submit(Commit, "c", 1)
		submit(Reader, "r", passedMax+2)
	})
	if want := strings.Repeat("r", passedMax) + "ucrr"; got != want {
		t.Errorf("the order is %s, want %s", got, want)
	}
}

// Jobs that wait for the bucket start one Slice apart, until their class has no worker left.
// Another class still has its own.
func TestSlowJobsOverlapUpToTheirWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, end := New(Config{Processors: 2}), make(chan struct{})
		defer close(end)
		var started atomic.Int32
		hang := func() { started.Add(1); <-end }
		after := func(d time.Duration, want int) {
			t.Helper()
			time.Sleep(d)
			if synctest.Wait(); int(started.Load()) != want {
				t.Errorf("%d jobs run, want %d", started.Load(), want)
			}
		}
		for range 1000 {
			s.Serial().Submit(Commit, "", hang)
		}
		after(0, 2)
		after(Slice, 4)
		most := workersMax[Commit] + workersMax[Commit]/spareShare/2
		after(time.Hour, most)
		s.Serial().Submit(Reader, "", hang)
		after(0, most+1)
	})
}

// The jobs that wait for their Serial hold no worker. Close waits for the one that runs, and drops
// the others.
func TestSerialRunsOneJobAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, began := New(Config{}), time.Now()
		busy := s.Serial()
		var ran, others atomic.Int32
		for range 100 {
			busy.Submit(Reader, "", func() { ran.Add(1); time.Sleep(time.Minute) })
		}
		s.Serial().Submit(Reader, "", func() { others.Add(1) })
		if time.Sleep(90 * time.Second); others.Load() != 1 {
			t.Error("the job of another Serial has not run")
		}
		busy.Close()
		if took := time.Since(began); took != 2*time.Minute || ran.Load() != 2 || s.queues[Reader].waiting != 0 {
			t.Errorf("closed after %v and %d jobs, and %d wait", took, ran.Load(), s.queues[Reader].waiting)
		}
	})
}

// A job that waits for another one leaves it the only worker, and continues when that is free.
func TestYieldFreesTheWorker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, began := New(Config{}), time.Now()
		first, answered := s.Serial(), make(chan struct{})
		first.Submit(Merge, "", func() { first.Yield(func() { <-answered }) })
		s.Serial().Submit(Merge, "", func() { close(answered); time.Sleep(time.Minute) })
		if first.Close(); time.Since(began) != Slice+time.Minute {
			t.Errorf("the first job ended after %v", time.Since(began))
		}
	})
}

// Do waits for a job that has begun, and a job never begins after Do has returned.
func TestDoEndsWithItsJobOrBeforeIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(Config{})
		ctx, cancel := context.WithTimeout(t.Context(), Slice/2)
		defer cancel()
		var first, second atomic.Bool
		done := make(chan error)
		go func() { done <- s.Do(ctx, Merge, "", func() { time.Sleep(time.Hour); first.Store(true) }) }()
		synctest.Wait()
		if err := s.Do(ctx, Merge, "", func() { second.Store(true) }); err == nil {
			t.Error("a job that did not run has no error")
		}
		err := <-done
		if synctest.Wait(); err != nil || !first.Load() || second.Load() {
			t.Errorf("the first job has ended: %v, with %v; the second has run: %v", first.Load(), err, second.Load())
		}
	})
}

// Slow jobs of one user delay neither another user, nor a Serial of the same user that is quick.
func TestSlowJobsLeaveSpareWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, end := New(Config{}), make(chan struct{})
		defer close(end)
		ranAtOnce := func(user string) bool {
			time.Sleep(time.Minute)
			ctx, cancel := context.WithTimeout(t.Context(), Slice)
			defer cancel()
			return s.Do(ctx, Reader, user, func() {}) == nil
		}
		for range 100 {
			slow := s.Serial()
			slow.Submit(Commit, "eve", func() { time.Sleep(slowAfter); slow.Submit(Reader, "eve", func() { <-end }) })
		}
		if !ranAtOnce("eve") {
			t.Error("a quick Serial waits for slow ones")
		}
		for range 100 {
			s.Serial().Submit(Reader, "eve", func() { <-end })
		}
		if !ranAtOnce("bob") {
			t.Error("one user has all workers")
		}
	})
}

// A user can keep all its workers busy for hours, and close one Serial after the other meanwhile.
func TestCloseDropsJobsThatGetNoWorker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, end := New(Config{}), make(chan struct{})
		defer close(end)
		s.Serial().Submit(Merge, "a", func() { <-end })
		closed, ran := s.Serial(), false
		closed.Submit(Merge, "a", func() { t.Error("a closed job runs") })
		s.Serial().Submit(Merge, "a", func() { ran = true })
		closed.Submit(Merge, "b", func() { t.Error("a closed job runs") })
		closed.Close()
		closed.Submit(Merge, "a", func() { t.Error("a late job runs") })
		if q := &s.queues[Merge]; q.waiting != 1 || q.turns.Len() != 1 {
			t.Errorf("%d jobs of %d users wait", q.waiting, q.turns.Len())
		}
		end <- struct{}{}
		if synctest.Wait(); !ran {
			t.Error("the job of another Serial was dropped")
		}
	})
}
