package worker

import (
	"context"
	"errors"
	"sync"
	"time"

	"tidewater/internal/confine"
	"tidewater/internal/loop"
)

// The background worker delays no request, but gets nearly no CPU time on a busy machine. A process
// without privileges cannot raise a priority again. So a task that starves there starts again in
// the prompt worker.

const (
	// A task of up to smallBytesMax computes for some milliseconds. That is not worth a second process
	// or the risk of starving, so it runs in the prompt worker.
	smallBytesMax = 2 << 20

	starvationCheckEvery = 25 * time.Millisecond
	// A worker starves if it runs for less than 1/starvedShare of starvedAfter, while the broker waits
	// for it. That is longer than a burst of uploads, because a task that moves loses its work. A task
	// for which a reader waits has stricter limits.
	starvedAfter, starvedShare             = 3 * time.Second, 5
	urgentStarvedAfter, urgentStarvedShare = 100 * time.Millisecond, 2
	// busyFor is how long tasks then avoid the background worker.
	busyFor = 30 * time.Second
)

var errStarved = errors.New("the task gets too little CPU time")

// busy reports whether the background worker has starved recently.
func (p *Pool) busy() bool {
	at := p.starvedAt.Load()
	return at != nil && time.Since(*at) < busyFor
}

// runShared runs a job in a worker that also has other tasks.
func (p *Pool) runShared(ctx context.Context, j *job) (*host, error) {
	if j.bytes > smallBytesMax && !j.urgent() && !p.busy() {
		if h, err := p.attempt(ctx, &p.background, j); err != errStarved {
			return h, err
		}
		p.starved.Add(1)
	}
	return p.attempt(ctx, &p.prompt, j)
}

// watchStarvation returns errStarved if the task of h starves in w before ctx ends.
func (p *Pool) watchStarvation(ctx context.Context, w *process, h *host) error {
	var forReader cpuMeter
	for loop.Sleep(ctx, starvationCheckEvery) == nil {
		// The time in which the broker reads the log or waits for the bucket does not count.
		if !h.conn.waiting.Load() {
			continue
		}
		// All tasks share this meter, so it also finds many short tasks that are each delayed.
		if w.meter.starves(w.pid(), starvedAfter, starvedShare) {
			p.starvedAt.Store(new(time.Now()))
		}
		if p.busy() || h.urgent() && forReader.starves(w.pid(), urgentStarvedAfter, urgentStarvedShare) {
			return errStarved
		}
	}
	return nil
}

// cpuMeter compares the time for which the broker waits for a worker with the worker's CPU time.
type cpuMeter struct {
	mu        sync.Mutex
	countedAt time.Time
	// waited is the length of the current window, and before the CPU time at its beginning.
	waited, before time.Duration
}

// starves counts one check that has found the broker waiting. At the end of each window it reports
// whether the worker has run for less than 1/share of it.
func (m *cpuMeter) starves(pid int, window, share time.Duration) bool {
	used, measured := confine.CPUTime(pid)
	m.mu.Lock()
	defer m.mu.Unlock()
	if !measured || time.Since(m.countedAt) < starvationCheckEvery { // another task has counted this time
		return false
	}
	if m.countedAt = time.Now(); m.waited == 0 {
		m.before = used
	}
	if m.waited += starvationCheckEvery; m.waited <= window {
		return false
	}
	m.waited = 0
	return used-m.before < window/share
}
