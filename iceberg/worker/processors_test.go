package worker

import (
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/limit/turns"
)

func TestTasksOfOneUserTakeTurnsAtTheProcessors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		processors, memory := newProcessors(), turns.NewPool(0)
		take := func(user string, wantWait time.Duration) *processorTurn {
			t.Helper()
			p := &processorTurn{processors: processors, ctx: memory.WithJob(t.Context(), func() string { return user })}
			began := time.Now()
			if p.take(); time.Since(began) != wantWait {
				t.Errorf("a task of %s waits %v, want %v", user, time.Since(began), wantWait)
			}
			return p
		}
		var last *processorTurn
		for range runtime.GOMAXPROCS(0) {
			last = take("eve", 0)
		}
		take("bob", 0).pass()
		last.pass()
		last = take("eve", 0)
		take("eve", processorLease).pass()
		synctest.Wait()
		if last.pass(); processors.Used() != 0 {
			t.Errorf("%d turns are left", processors.Used())
		}
	})
}
