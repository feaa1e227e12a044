package commit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidewater/catalog"
	"tidewater/iceberg/deviation"
	"tidewater/iceberg/history"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/snapshot"
)

// operator is the user of the jobs that operators start. No principal has this name.
const operator = " operator"

// maintenanceEvery is how often a table removes old snapshots and looks for orphans. The first
// search is at least maintenanceFirst after the start. The second is maintenanceSecond later, when
// the files that the first one found may be deleted. So a broker that restarts more often than
// every six hours still deletes them.
const (
	maintenanceEvery  = 6 * time.Hour
	maintenanceFirst  = 10 * time.Minute
	maintenanceSecond = maintain.UnusedFor + time.Minute
)

// upkeepSchedule says when a table is expired and cleaned next.
type upkeepSchedule struct {
	due    time.Time
	pause  time.Duration // after that
	queued bool
}

func newMaintenanceTimer(now time.Time, spread time.Duration, random uint64) upkeepSchedule {
	spread = min(max(spread, maintenanceFirst), maintenanceEvery)
	return upkeepSchedule{due: now.Add(maintenanceFirst + time.Duration(random%uint64(spread))), pause: maintenanceSecond}
}

// runUpkeep is the job that removes old snapshots and deletes orphans.
func (l *Loop) runUpkeep() {
	var cleaned maintain.Report
	err := l.guarded(func() error {
		l.c.reload(l.ctx)
		_, err := l.c.Maintain(l.ctx, maintain.Job{Kind: maintain.JobExpire}) // an idle table has no commits that do it
		if err == nil {
			cleaned, err = l.c.Maintain(l.ctx, maintain.Job{Kind: maintain.JobClean})
		}
		return err
	})
	// A table that is not ready has no files yet, or its rounds have logged why they fail.
	notReady := errors.Is(err, ErrNotReady)
	if err != nil && !notReady && l.ctx.Err() == nil {
		l.cfg.Log.Warn("failed to delete orphan files of a table", "table", l.c.cfg.Ident.String(), "error", err)
	}
	l.publish()
	l.limitLoaded()
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case notReady, errors.Is(err, catalog.ErrUnavailable):
		l.upkeep = upkeepSchedule{due: l.c.cfg.Now().Add(maintenanceFirst), pause: l.upkeep.pause}
	case cleaned.More, cleaned.Waiting > int64(l.c.maintainer.UnusedFiles()): // not all orphans have a note
		l.upkeep = upkeepSchedule{due: l.c.cfg.Now().Add(maintenanceSecond), pause: maintenanceSecond}
	case err == nil && cleaned.Waiting == 0: // a second search would have nothing to delete
		l.upkeep = upkeepSchedule{due: l.c.cfg.Now().Add(maintenanceEvery), pause: maintenanceEvery}
	default:
		l.upkeep = upkeepSchedule{due: l.c.cfg.Now().Add(l.upkeep.pause), pause: maintenanceEvery}
	}
}

// expirePostponed removes the snapshots that rounds have left because readers waited. It follows
// each round, when the readers have their answers.
func (l *Loop) expirePostponed() {
	c := l.c
	if c.postponed == 0 || !c.ready || c.pending != nil || c.unloaded != "" || l.queued.Load() > 0 {
		return
	}
	if err := l.guarded(func() error { return c.expire(l.ctx) }); err != nil {
		c.ready = false // the next round loads the tables, tries again, and reports the error
		return
	}
	l.publish()
}

// Resolve carries out a person's choice for a stopped table; snapshot.ErrNoResolution if there is
// none to make. It looks at the table first: without new records nobody has since it was
// changed.
func (l *Loop) Resolve(ctx context.Context, choice snapshot.Resolution) error {
	return l.do(ctx, operator, func(ctx context.Context) error {
		l.c.reload(ctx)
		l.c.ready = false
		l.c.upserter.repeatDroppedStop()
		reported, _ := l.c.tables.Main.Divergence() // the round reports the error
		edits := deviation.Unaccepted(l.c.tables)
		_, why := l.round(ctx)
		var stopped *snapshot.StoppedError
		if why != nil && !errors.As(why, &stopped) {
			return why
		}
		switch {
		case stopped == nil && choice.ForRunningTable(), choice == snapshot.AcceptEdits:
		case stopped == nil || len(stopped.Choices) == 0 && !choice.ForRunningTable():
			return fmt.Errorf("%w: table %s is not stopped for one", snapshot.ErrNoResolution, l.c.cfg.Ident)
		case !slices.Contains(stopped.Choices, choice):
			return fmt.Errorf("%w: %q; %w", snapshot.ErrNoResolution, choice, why)
		}
		if now, _ := l.c.tables.Main.Divergence(); now.Exceeds(reported) {
			return history.Unreported(why)
		}
		if now := deviation.Unaccepted(l.c.tables); choice == snapshot.AcceptEdits && now > edits {
			return fmt.Errorf("nothing was accepted, because an engine has edited more rows of table %s than it had reported: %d instead of %d; "+
				"check them with 'tidewater verify', and repeat the command to accept them", l.c.cfg.Ident, now, edits)
		}
		if err := l.c.Resolve(ctx, choice); err != nil {
			return err
		}
		_, err := l.round(ctx)
		return err
	})
}

// Maintain does a job between two rounds: see Committer.Maintain. If ctx ends first, an operator's
// job that has been queued is still done.
func (l *Loop) Maintain(ctx context.Context, job maintain.Job) (maintain.Report, error) {
	if job.Kind == maintain.JobRebuild || job.Kind == maintain.JobCancelRebuild {
		return l.requestRebuild(ctx, job)
	}
	result := make(chan maintain.Report, 1) // the task may end after the caller has left
	err := l.do(ctx, cmp.Or(job.User, operator), func(ctx context.Context) error {
		l.c.reload(ctx)
		// The last round may have failed for a passing reason, and the next one may be far away.
		if !l.c.ready || l.configured.Load() != nil {
			if _, err := l.round(ctx); err != nil {
				l.c.maintainer.FailOptimization(err)
				if job.Kind != maintain.JobProgress {
					return fmt.Errorf("%w: %w", ErrNotReady, err)
				}
			}
		}
		report, err := l.c.Maintain(ctx, job)
		if report.Running {
			l.planMerge(ctx)
		}
		l.publish()
		result <- report
		return err
	})
	if err != nil {
		return maintain.Report{}, err
	}
	return <-result, nil
}
