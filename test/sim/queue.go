package sim

import (
	"container/heap"
	"time"
)

// event is a function that runs at a given virtual time.
type event struct {
	at  time.Time
	seq uint64 // orders events with the same time by creation
	// process owns the event, which is dropped if the process dies. It is nil for events of the
	// world or of a client.
	process *process
	// front marks an event that may always run inside world.during.
	front bool
	// task marks a background task of a process. It may also run inside world.during while an actor
	// of the same process waits for it (process.yields).
	task bool
	run  func()
}

// queue is a heap of events, ordered by (at, seq).
type queue []*event

func (q queue) Len() int { return len(q) }
func (q queue) Less(i, j int) bool {
	if !q[i].at.Equal(q[j].at) {
		return q[i].at.Before(q[j].at)
	}
	return q[i].seq < q[j].seq
}
func (q queue) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *queue) Push(x any)   { *q = append(*q, x.(*event)) }
func (q *queue) Pop() any {
	last := len(*q) - 1
	e := (*q)[last]
	(*q)[last] = nil
	*q = (*q)[:last]
	return e
}

// add schedules e to run after d.
func (w *world) add(d time.Duration, e event) {
	w.seq++
	e.at, e.seq = w.now.Add(d), w.seq
	heap.Push(&w.queue, &e)
}

// after schedules an event of the world or of a client. It never runs inside world.during.
func (w *world) after(d time.Duration, run func()) { w.add(d, event{run: run}) }

// runUntil runs all events up to and including the time end, or until a rule is violated.
func (w *world) runUntil(end time.Time) {
	for len(w.queue) > 0 && !w.queue[0].at.After(end) && !w.failed() {
		w.exec(heap.Pop(&w.queue).(*event))
	}
	w.now = later(w.now, end)
}

// during simulates a blocking call of proc, which may be nil. It runs other events on top of the
// caller's stack, until the time end or until done returns true. If proc crashes meanwhile, during
// panics, so the blocked call never returns.
func (w *world) during(proc *process, end time.Time, done func() bool) {
	// At the nesting limit, and during an audit, only the clock advances.
	if w.depth >= depthMax || w.still {
		w.now = later(w.now, end)
		return
	}
	w.depth++
	var aside []*event
	defer func() {
		w.depth--
		for _, e := range aside {
			heap.Push(&w.queue, e)
		}
	}()
	for len(w.queue) > 0 && !w.queue[0].at.After(end) && !w.failed() && (done == nil || !done()) {
		e := heap.Pop(&w.queue).(*event)
		// Front events always run, and so does a task that an actor waits for. Other events need a
		// process with no turn in progress, and fewer than turnsMax turns on the stack. The rest
		// goes back into the queue when during returns.
		if !e.front && !(e.task && e.process.yields) && (e.process == nil || e.process.working > 0 || w.turns >= turnsMax) {
			aside = append(aside, e)
			continue
		}
		w.exec(e)
		if proc != nil && proc.dead {
			panic(crash{proc})
		}
	}
	if done == nil || !done() {
		w.now = later(w.now, end)
	}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

const (
	// depthMax limits the nested calls of during.
	depthMax = 6
	// turnsMax limits the actor turns on the stack. A turn cannot return before the turns above it,
	// so without a limit the lowest one would starve.
	turnsMax = 2
)

// exec runs one event and handles a crash of its process. An event of a paused process is postponed
// until the pause ends.
func (w *world) exec(e *event) {
	if e.process != nil && e.process.dead {
		return
	}
	w.now = later(w.now, e.at)
	if e.process != nil && e.process.node.paused() {
		w.add(e.process.node.stopped.Sub(w.now), *e)
		return
	}
	w.events++
	w.guard(e.process, !e.front, e.run)
}
