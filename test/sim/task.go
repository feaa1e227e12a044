package sim

import (
	"context"
	"errors"
	"iter"
	"time"

	"tidewater/internal/objstore"
)

// task runs a long blocking call, such as a bucket move, as a coroutine. Unlike an actor, it leaves
// the stack while it waits, so it holds up no other event. The event that resumes a task waits
// until the task sleeps again: the two never run at the same time.
type task struct {
	w *world
	// proc runs the task, which is paused and dies with it. It is nil for a command.
	proc  *process
	yield func(time.Duration) bool
	stop  func()
	fuse  int // bucket calls left until a command dies; 0 means never
	ended bool
}

// errKilled is the panic value that unwinds a task.
var errKilled = errors.New("the task was killed")

// startTask schedules run as a task of proc, which may be nil.
func (w *world) startTask(proc *process, run func(*task)) *task {
	t := &task{w: w, proc: proc}
	var next func() (time.Duration, bool)
	next, t.stop = iter.Pull(func(yield func(time.Duration) bool) {
		defer func() {
			t.ended = true
			if r := recover(); r != nil && r != errKilled {
				panic(r)
			}
		}()
		t.yield = yield
		run(t)
	})
	var resume func()
	resume = func() {
		if d, sleeps := next(); sleeps {
			w.add(d, event{process: proc, front: true, run: resume})
		}
	}
	w.add(0, event{process: proc, front: true, run: resume})
	w.tasks = append(w.tasks, t)
	return t
}

// running reports whether the task will continue. t may be nil.
func (t *task) running() bool { return t != nil && !t.ended && (t.proc == nil || !t.proc.dead) }

// pass lets d of virtual time go by.
func (t *task) pass(d time.Duration) {
	if !t.yield(d) {
		panic(errKilled)
	}
}

// passQuickly is pass for the bucket calls of a command that makes many requests at a time. A task
// makes one at a time, so each takes a fraction of its time.
func (t *task) passQuickly(d time.Duration) {
	if d /= 16; d > 300*time.Microsecond {
		t.pass(d)
	}
}

// sleep is pass for the code under test.
func (t *task) sleep(_ context.Context, d time.Duration) error {
	t.pass(d)
	return nil
}

// touch runs before and after each bucket call of the task, and may kill it there.
func (t *task) touch(c objstore.Call, after bool) {
	if t.proc != nil {
		t.proc.burn(c.Write() || !after)
	} else if t.fuse--; t.fuse == 0 {
		t.w.say("a command dies at %s %s", c.Op, c.Key)
		panic(errKilled)
	}
}

// stopTasks unwinds the tasks that still sleep when a history ends.
func (w *world) stopTasks() {
	for _, t := range w.tasks {
		t.stop()
	}
}
