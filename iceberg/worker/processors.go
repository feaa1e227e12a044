package worker

import (
	"context"
	"math"
	"runtime"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/turns"
)

// Go gives each goroutine the same time. Next to 50 busy tasks of one user, each call of another
// user's task would wait for 50 time slices. So the tasks of a user take turns between their calls,
// and at most one for each processor computes.
//
// processorLease ends a turn without a call, because the task may wait for the memory of another.
const processorLease = time.Second

func newProcessors() *fair.Capped { return fair.NewTurns(math.MaxInt32, int64(runtime.GOMAXPROCS(0))) }

// processorTurn is a task's use of its user's processors. It has one caller at a time.
type processorTurn struct {
	processors *fair.Capped
	ctx        context.Context // has the task's turns.Job
	release    func()          // nil without a turn
}

// take waits for a turn, or until the task is abandoned. A task with the turn for large memory does
// not wait, because other users wait for it.
func (p *processorTurn) take() {
	p.pass()
	job := turns.JobOf(p.ctx)
	if job.HasTurn() {
		return
	}
	if turn := p.processors.Reserve(p.ctx, fair.Client{User: job.User()}, 1); turn != nil {
		p.release = turn.ReleaseAfter(processorLease)
	}
}

// pass ends the turn, if there is one.
func (p *processorTurn) pass() {
	if p.release != nil {
		p.release()
		p.release = nil
	}
}
