package replicas

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"tidewater/internal/guard"
	"tidewater/internal/loop"
	"tidewater/internal/observe/loglimit"
)

// Job is a loop that runs until its context ends. An error stops the broker.
type Job struct {
	Name string
	Run  func(context.Context) error
}

// Jobs returns the loops that maintain the replicas. The caller runs each on its own goroutine,
// after the first Sync.
//
// Each job visits the partitions in turn, so none needs a goroutine or a timer per
// partition. A job that waits for the bucket or for other brokers has its own loop, so that no
// write waits with it.
func (ps *Set) Jobs() []Job {
	var jobs []Job
	for _, d := range ps.dirs.all {
		// One loop for each disk: a slow disk must not delay the others.
		jobs = append(jobs, Job{"segments", func(ctx context.Context) error { return ps.runSegmentWriter(ctx, d) }},
			Job{"shared files", sharedFiles{ps, d}.run})
	}
	jobs = append(jobs,
		Job{"disk space", ps.watchSpace},
		Job{"large users", ps.watchLargeUsers},
		Job{"writers", ps.keepWriters},
		Job{"retention", ps.retain},
		Job{"repair", (&repairer{ps: ps}).run},
		Job{"moves", ps.Moves.run},
		Job{"compaction", ps.runCompaction},
		Job{"bucket compaction", ps.runBucketCompaction},
	)
	if ps.cfg.Network != nil {
		jobs = append(jobs, Job{"followers", ps.watchFollowers}, Job{"full disks", ps.watchFullDisks})
	}
	return jobs
}

const (
	// retainEvery is Kafka's log.retention.check.interval.ms divided by 300: a step costs little,
	// and topics with short retention stay short.
	retainEvery = time.Second
	// retainRound is how many partitions one step visits.
	retainRound = 1000
	// retainWorkers share these partitions. A tiered one reads its manifest after a change of leaders
	// and after each upload. That also prepares its first cold read.
	retainWorkers = 32
	// retainTimeout limits how long one step waits for the bucket. The rest of the step then does
	// without it.
	retainTimeout = 5 * time.Second
)

// retain deletes segments that are older or larger than the topic's retention allows.
func (ps *Set) retain(ctx context.Context) error {
	next := 0
	return loop.Every(ctx, retainEvery, func() {
		round, stop := context.WithTimeout(ctx, retainTimeout)
		defer stop()
		all := ps.All()
		if next >= len(all) {
			next = 0
		}
		end := min(next+retainRound, len(all))
		var workers sync.WaitGroup
		for some := range slices.Chunk(all[next:end], (end-next)/retainWorkers+1) {
			workers.Go(func() {
				for _, h := range some {
					// A partition that has got only the rest of the step's time says nothing about the bucket.
					began := time.Now()
					if err := h.Retain(round); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) > retainTimeout/2 {
						ps.stepped(ctx, h, "retention", &h.retaining, err)
					}
				}
			})
		}
		workers.Wait()
		next = end
	})
}

// stepped logs the result of a job's step for one partition, if it is worth a line.
func (ps *Set) stepped(ctx context.Context, h *Replica, step string, t *loglimit.RepeatFilter, err error) {
	if ctx.Err() != nil {
		return
	}
	fault := (*guard.PanicError)(nil)
	switch worth := t.Worth(err, time.Now()); {
	case worth && errors.As(err, &fault):
		ps.cfg.Log.Error("partition maintenance failed; retrying", "step", step, "partition", h.Name(), "error", err, "stack", string(fault.Stack))
	case worth && err != nil:
		ps.cfg.Log.Error("partition maintenance failed; retrying", "step", step, "partition", h.Name(), "error", err)
	case worth:
		ps.cfg.Log.Info("partition maintenance recovered", "step", step, "partition", h.Name())
	}
}
