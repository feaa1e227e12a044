package commit

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"tidewater/iceberg/deviation"
	"tidewater/iceberg/maintain"
)

// ErrNotReady reports that the table does not exist yet, or that its last round failed.
var ErrNotReady = errors.New("the table is not ready for maintenance")

// Maintain does a job. JobOptimize only starts the work: PlanMerge and CommitMerge do it.
func (c *Committer) Maintain(ctx context.Context, job maintain.Job) (maintain.Report, error) {
	if err := job.Validate(); err != nil {
		return maintain.Report{}, err
	}
	if job.Kind == maintain.JobProgress {
		return c.maintainer.Progress()
	}
	// No snapshot refers to the files of a pending round yet, so they would look like orphans.
	if !c.ready || c.pending != nil {
		return maintain.Report{}, fmt.Errorf("%w: %s does not exist yet, or its last commit failed", ErrNotReady, c.cfg.Ident)
	}
	// An engine may have changed the tables since the last commit, for example by adding a tag.
	for _, t := range c.tables.All() {
		if err := t.Load(ctx); err != nil {
			return maintain.Report{}, err
		}
		// After a rollback the operator may still need the snapshots and files that main has lost.
		if err := t.CheckAncestry(); err != nil {
			return maintain.Report{}, err
		}
		if err := deviation.StoreCheck(ctx, t); err != nil {
			c.ready = false
			return maintain.Report{}, err
		}
	}
	if c.ready = c.tables.Main.Meta.TableUUID() == c.prepared; !c.ready {
		return maintain.Report{}, fmt.Errorf("%w: %s has just been replaced; try again", ErrNotReady, c.cfg.Ident)
	}
	if job.Kind != maintain.JobReplay {
		return c.maintainer.Run(ctx, job)
	}
	if c.tables.Dead == nil {
		return maintain.Report{}, nil
	}
	if !c.tables.Main.Truncatable() || !c.tables.Dead.Truncatable() {
		return maintain.Report{}, fmt.Errorf("%w: table %s or its dead letters have format version 1; upgrade them to version 2",
			maintain.ErrInvalidJob, c.cfg.Ident)
	}
	report, err := c.replay.run(ctx, job)
	if err == nil && !report.Running {
		err = c.deviations.Refresh(ctx, c.upserter.keys)
	}
	if err != nil {
		c.ready = false // the next round loads the tables, and finishes the step
	}
	return report, err
}

// postponedMax is how many rounds in a row may leave the expiry of snapshots to a later job.
// Readers come before that job, and those of a busy table may never pause.
const postponedMax = 10

// expireAfterRound removes old snapshots, unless a reader would wait for that.
func (c *Committer) expireAfterRound(ctx context.Context) error {
	if c.hurried != nil && c.hurried() && c.postponed < postponedMax {
		c.postponed++
		return nil
	}
	return c.expire(ctx)
}

// expire removes old snapshots. After a failure the next round does it, and reports the error.
func (c *Committer) expire(ctx context.Context) error {
	c.postponed = postponedMax
	if err := c.upserter.checkEdits(ctx); err != nil {
		return err
	}
	err := c.maintainer.Expire(ctx)
	if err == nil {
		c.postponed = 0
	}
	return err
}

// PlanMerge returns the next merge, or nil if none is due or the tables are not ready for one.
func (c *Committer) PlanMerge(ctx context.Context) (*maintain.Merge, error) {
	if !c.ready || c.pending != nil || c.unloaded != "" {
		return nil, nil
	}
	m, err := c.maintainer.PlanMerge(ctx, c.cfg.Topic.KeepFiles)
	if m != nil {
		m.MergeFiles = c.cfg.Topic.executor().Merge
		c.dispatcher.assignMerge(m)
	}
	return m, err
}

// CommitMerge replaces the sources of a written merge by its files. After an error the merge is
// dropped, and its files may be orphans.
func (c *Committer) CommitMerge(ctx context.Context, m *maintain.Merge) error {
	if m.Written(); m.Replaces() == 0 {
		return nil // the files have different columns; the next plan knows
	}
	// The table may have been loaded again, or be another one, since the merge was planned.
	if !c.ready || c.pending != nil || !slices.Contains(c.tables.All(), m.Table()) {
		return fmt.Errorf("replace small files of table %s: a round has failed meanwhile", m.Table().Ident)
	}
	if err := c.maintainer.CommitMerge(c.newBatch().Context(ctx), m); err != nil {
		c.ready = false // as after a round that failed
		return err
	}
	// Merges add snapshots, too, and an idle topic has no rounds that would remove them.
	return c.expire(ctx)
}

// MergeSmallFiles merges until there are no more files to merge, and returns how many files it
// replaced.
func (c *Committer) MergeSmallFiles(ctx context.Context) (replaced int, err error) {
	for {
		m, err := c.PlanMerge(ctx)
		if err != nil || m == nil {
			return replaced, err
		}
		if err := m.Write(ctx); err != nil {
			m.Failed(err)
			return replaced, err
		}
		if err := c.CommitMerge(ctx, m); err != nil {
			return replaced, err
		}
		replaced += m.Replaces()
	}
}
