package turns

import (
	"context"
	"sync"
	"time"

	"tidewater/internal/limit/fair"
)

// A small file can take minutes to decode, and a large table may need hours. So such work has no
// time limit. Instead, the jobs of each user share half of the processors. The job with the Pool's
// turn never waits here, because other users wait for that job.

const (
	// A job computes for freeTime in each Step without a processor. Ordinary rounds need less.
	freeTime = 250 * time.Millisecond
	// After timeSlice, a job passes its processor on. It loses the processor after leaseTime without a
	// call, so a job that waits for anything else causes no deadlock.
	timeSlice, leaseTime = 2 * time.Millisecond, 250 * time.Millisecond
	// longMax is how many jobs of one user can be in Long.
	longMax = 8
)

// computation is a job's use of processors.
type computation struct {
	mu      sync.Mutex    // held while the job waits for a processor; after Job.mu, before Pool.mu
	since   time.Time     // the start of the present slice; zero while the job is idle
	spent   time.Duration // in the earlier slices of this Step
	release func()        // nil without a processor
}

// endSlice needs mu.
func (c *computation) endSlice() {
	if !c.since.IsZero() {
		c.spent += time.Since(c.since)
	}
	if c.release != nil {
		c.release()
	}
	c.since, c.release = time.Time{}, nil
}

func (c *computation) endStep() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.endSlice()
	c.spent = 0
}

// Compute precedes each small piece of a computation whose length a user decides. It may wait for
// the user's other jobs. Its error is that of ctx.
func (j *Job) Compute(ctx context.Context) error {
	if j == nil {
		return ctx.Err()
	}
	c := &j.computation
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.since.IsZero() && time.Since(c.since) < timeSlice {
		return ctx.Err()
	}
	if c.endSlice(); c.spent >= freeTime && !j.HasTurn() {
		processor := j.pool.processors.Reserve(ctx, fair.Client{User: j.User()}, 1)
		if processor == nil {
			return ctx.Err()
		}
		c.release = processor.ReleaseAfter(leaseTime)
	}
	c.since = time.Now()
	return ctx.Err()
}

// Idle passes the processor of Compute on, before the job waits or when its computation ends.
func (j *Job) Idle() {
	if j == nil {
		return
	}
	j.computation.mu.Lock()
	defer j.computation.mu.Unlock()
	j.computation.endSlice()
}

// Long runs work that keeps several small reservations for a long time. Only a few jobs of each
// user do that at once. Calls must not nest. The error is that of work or of ctx.
func (j *Job) Long(ctx context.Context, work func() error) (err error) {
	defer j.Idle()
	if j == nil || j.HasTurn() {
		return work()
	}
	j.Idle()
	if !j.pool.long.Do(ctx, fair.Client{User: j.User()}, func() { err = work() }) {
		return ctx.Err()
	}
	return err
}
