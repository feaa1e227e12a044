package commit

import (
	"context"
	"time"

	"tidewater/iceberg/maintain"
	"tidewater/internal/guard"
	"tidewater/internal/limit/scheduler"
)

// rebuildSchedule says when a rebuild is planned next.
type rebuildSchedule struct {
	due    time.Time
	queued bool // a plan or its work waits or runs
}

// queueRebuild queues the next plan of a rebuild if one is due. It needs mu.
func (l *Loop) queueRebuild(now time.Time) {
	if s := &l.rebuild; l.status.Rebuild.Running && !s.queued && !now.Before(s.due) {
		s.queued = true
		l.serial.Submit(scheduler.Commit, operator, l.planRebuild)
	}
}

// planRebuild is the job that queues the next work of a rebuild, or makes the switch.
func (l *Loop) planRebuild() {
	collect := func(err error) {
		pause := backoffMax
		l.inspect(func() { pause = l.c.rebuilder.collect(err) })
		l.endRebuildStep(pause)
	}
	var b *tableBuild
	err := l.guarded(func() (err error) {
		b, err = l.c.rebuilder.plan(l.ctx)
		return err
	})
	switch {
	case err != nil:
		// A switch that has failed leaves the committer unprepared, and an idle table has no round soon.
		if _, last := l.Status(); last == nil && !l.c.ready {
			_, _ = l.round(l.ctx)
		}
		collect(err)
	case b == nil:
		_, _ = l.round(l.ctx) // it completes a switch; the schedule has its result
		l.limitLoaded()
		l.endRebuildStep(0)
	default:
		// The class bounds the rebuilds that work at once, and takes no worker from commits.
		l.rebuilds.Submit(scheduler.Upkeep, operator, func() {
			err := guard.Call(func() error { return b.work(l.cfg.Memory.WithJob(l.ctx, l.user)) })
			l.serial.Submit(scheduler.Commit, operator, func() { collect(err) })
		})
	}
}

func (l *Loop) endRebuildStep(pause time.Duration) {
	l.publish()
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.c.cfg.Now()
	l.rebuild = rebuildSchedule{due: now.Add(pause)}
	l.queueRebuild(now)
}

// requestRebuild does a job about a rebuild. Unlike other jobs, it works on a stopped table.
func (l *Loop) requestRebuild(ctx context.Context, job maintain.Job) (maintain.Report, error) {
	result := make(chan maintain.Rebuild, 1) // the task may end after the caller has left
	err := l.do(ctx, operator, func(ctx context.Context) error {
		// The rebuild should begin with the newest properties and records.
		if job.Kind == maintain.JobRebuild && !job.DryRun {
			_, _ = l.round(ctx)
		}
		report, err := l.c.rebuilder.request(ctx, job)
		if result <- report; !job.DryRun {
			l.publish()
			l.mu.Lock()
			defer l.mu.Unlock()
			l.rebuild.due = time.Time{}
		}
		return err
	})
	if err != nil {
		return maintain.Report{}, err
	}
	return maintain.Report{Rebuild: new(<-result)}, nil
}
